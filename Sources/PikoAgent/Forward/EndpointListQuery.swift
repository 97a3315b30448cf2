// SPDX-License-Identifier: MIT
// The request of `piko forward list`. EndpointListPolicy answers it. Blocks the calling thread.

import PikoClient
import PikoCore
import PikoRuntime

public enum EndpointListQuery {
    /// Returns the server's JSON. An error's reason ends with a hint for the user.
    public static func fetchJSON(_ connect: ForwardConnectConfiguration, names: SettingNameFormatter)
        throws(HTTPClientError)
        -> String
    {
        func makeErrorWithHint(_ failure: DialFailure) -> HTTPClientError {
            let hint = ForwardHints(connect: connect, names: names).hint(for: failure)
            let error = failure.refusal == nil ? failure.summary : failure.description
            return HTTPClientError(reason: error + (hint.map { "; \($0)" } ?? ""))
        }

        var request = HTTPClientRequest(
            url: connect.url, target: EndpointList.path, timeout: TimeAmount(connect.timeout))
        request.tls = try BlockingHTTPClient.tlsIdentity(connect.tls, section: "connect.tls", for: connect.url)
        request.proxy = connect.proxyURL
        do throws(DialFailure) {
            let credential = try ServerDialSettings(connect, tls: nil).loadCredential()
            request.fields = connect.headers.fields(withToken: credential)
        } catch {
            throw makeErrorWithHint(error)
        }

        let reply: HTTPClientResponse
        do throws(HTTPClientError) {
            reply = try BlockingHTTPClient.fetchResponse(to: request, showsWait: true)
        } catch {
            throw error.dial.map(makeErrorWithHint) ?? error
        }

        if reply.status == 200 { return reply.text }
        if reply.status == 404, !reply.refusal.isForeign {
            throw HTTPClientError(
                reason: "no list of endpoints here; upgrade the server, or correct \(names["connect.url"])")
        }
        throw makeErrorWithHint(.refused(reply.refusal))
    }
}
