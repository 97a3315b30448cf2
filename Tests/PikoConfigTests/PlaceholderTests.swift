// SPDX-License-Identifier: MIT
// Texts that only stand for a secret, and what errors and logs show of secrets from files.

import Testing

@testable import PikoConfig
@testable import PikoCore

struct PlaceholderTests {
    private func error(_ text: String) -> String? {
        var server = ServerConfiguration()
        let file = ConfigurationNode(.scalar(text), line: 3)
        let tree = ["hmac_secret_key", "auth", "proxy"].reduce(file) { inner, name in
            ConfigurationNode(.mapping([.init(key: name, line: 3, value: inner)]), line: 3)
        }
        do throws(ConfigurationError) {
            try FileReader(ServerConfiguration.keys).read(tree, into: &server)
            return nil
        } catch {
            return error.line == 3 ? error.message : "no line"
        }
    }

    @Test(
        "secrets: what stands for a secret is none",
        arguments: [
            ("<your secret>", "a placeholder between"), ("<YOUR_SECRET>", "a placeholder between"),
            ("{{ secret }}", "an unrendered template"), ("{{ .Values.secret | quote }}\n", "an unrendered template"),
            ("${{ secrets.X }}", "an unrendered template"),
            ("$(cat /run/secrets/x)", "an unrendered template"), ("${PIKO_SECRET}", "the name of a variable"),
            ("${var.piko_secret}", "the name of a variable"),
            ("file:/run/secrets/x", "a reference to one"), ("/run/secrets/piko_key", "a reference to one"),
            ("vault:secret/data/piko#key", "a reference to one"), ("op://vault/piko/key", "a reference to one"),
            ("$ANSIBLE_VAULT;1.1;AES256\n3132", "an encrypted text"), ("ENC[AES256_GCM,data:x]", "an encrypted text"),
        ])
    func placeholders(text: String, reason: String) {
        let error = error(text)
        #expect(
            error?.hasPrefix("proxy.auth.hmac_secret_key: expected a secret, got \(reason)") == true, "\(error ?? "")")
    }

    @Test(
        "secrets: a password with any characters is a secret",
        arguments: [
            "<x8&s>", "{a}", "$1$salt$hash", "/etc+x/9=", "pa$$WORD", "$ecret", "file", "a>b", "{{x", "/", "//x/y",
            "${x",
            "9jT/run/secrets/x",
        ])
    func passwords(text: String) { #expect(error(text) == nil) }

    @Test("secrets: errors and logs show nothing that came from a file")
    func hidden() {
        var hidden = SecretMasker()
        hidden.registerSecret("7x\n")
        hidden.registerSecret("first-key, second-key")
        #expect(hidden.masked("7x") == "[redacted]")
        #expect(
            hidden.masked(#"a.timeout: expected a duration such as 17x, got "7x""#).hasSuffix(#"17x, got "[redacted]""#)
        )
        #expect(hidden.masked(#"got "second-key""#) == #"got "[redacted]""#)
        #expect(hidden.masked("http://first-key.example") == "http://[redacted].example")
        #expect(SecretMasker().masked("a") == "a")
        let long = String(repeating: "0123456789", count: 9)
        hidden.registerSecret(long)
        #expect(!hidden.masked(ConfigurationError.quoted(long)).contains("0123"))
    }
}
