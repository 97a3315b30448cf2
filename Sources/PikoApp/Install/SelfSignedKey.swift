// SPDX-License-Identifier: MIT
// The key and the certificate that `piko server init --address` writes. Main thread.

import PikoConfig
import PikoCore
import PikoEngine
import PikoRuntime
import PikoTokens

struct SelfSignedKey {
    let host: String
    let folder: String

    var paths: (certificate: String, key: String) { ("\(folder)/tls.crt", "\(folder)/tls.key") }

    /// Returns a message about each file. Tokens pin the key, so an existing one stays. Clients may trust the
    /// certificate itself, so that stays, too, if it is for this key and host.
    func writeFiles() throws -> [String] {
        let hasKey: Bool = InstalledService.exists(paths.key)
        if hasKey, (try? TLSContext.lender(certificate: paths.certificate, key: paths.key))?.covers(host) == true {
            return ["kept \(paths.key)", "kept \(paths.certificate)"]
        }
        if !hasKey, InstalledService.exists(paths.certificate) {
            throw CommandExit.failure("\(paths.certificate) exists without \(paths.key); add the key, or move it away")
        }

        let bytes: [UInt8] = FileSystem.contentsIfReadable(of: paths.key) ?? []
        let stored: String? = hasKey ? TextFileDecoding.decode(bytes) ?? String(decoding: bytes, as: UTF8.self) : nil
        let key: CertificateKey = stored.map(CertificateKey.init) ?? .random()
        // A CA bundle finds certificates by their subject, so those of two servers must differ.
        guard let certificate = key.makeCertificate(for: host, subject: "piko \(TokenID.random())") else {
            throw CommandExit.failure("\(paths.key): expected a P-256 private key in PEM form; or move it away")
        }
        if !hasKey { try DurableFile.write(Array(key.pem.utf8), to: paths.key) }
        try DurableFile.write(certificate, to: paths.certificate)
        return ["\(hasKey ? "kept" : "wrote") \(paths.key)", "wrote \(paths.certificate)"]
    }
}
