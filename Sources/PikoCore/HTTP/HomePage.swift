// SPDX-License-Identifier: MIT
// The page at the bare name of a server. Pure.

public enum HomePage {
    /// The whole page.
    public static func text(_ domain: String) -> String {
        HTML.page(
            domain,
            """
            <p>This is a piko server. Each service has its own host name here, such as
            my-app.\(domain).</p>
            """
        ).text
    }
}
