// SPDX-License-Identifier: MIT
// The rules of OpenID Connect Discovery 1.0 that single sign-on and workloads share. Any thread.

import PikoCore
import PikoEngine

package enum OIDCDiscovery {
    /// The URL of an issuer's metadata (section 4).
    package static func metadataURL(of issuer: String) -> String {
        "\(issuer.hasSuffix("/") ? issuer.dropLast() : issuer[...])/.well-known/openid-configuration"
    }

    /// Parses a URL from an issuer's metadata. It cannot name a file, and must be as well protected as the issuer's.
    package static func location(_ text: String, namedBy issuer: String, on machine: LocalMachine = .current)
        -> KeySetLocation?
    {
        guard case .page(let url, let target)? = KeySetLocation(text), let issuer = ConfiguredURL(issuer),
            url.scheme == .https || issuer.scheme != .https,
            !machine.sendsInClear(to: url, via: nil) || machine.sendsInClear(to: issuer, via: nil)
        else { return nil }
        return .page(url, target: target)
    }

    /// Finds the key set in an issuer's metadata. Issuers for workloads omit the fields that only logins need.
    static func keySet(inMetadata text: [UInt8], of issuer: String) throws(KeyFault) -> KeySetLocation {
        let metadata: JSONValue? = JSONValue(parsing: text)
        guard let reported = metadata?["issuer"]?.string, let url = metadata?["jwks_uri"]?.string else {
            throw KeyFault(expected: "OpenID Connect metadata with issuer and jwks_uri")
        }
        guard reported == issuer else {
            throw KeyFault(expected: "the issuer \(issuer) in its metadata, got \(ShownText.value(reported))")
        }
        guard let location = location(url, namedBy: issuer) else {
            throw KeyFault(expected: "an https URL in jwks_uri, got \(ShownText.value(url))")
        }
        return location
    }
}
