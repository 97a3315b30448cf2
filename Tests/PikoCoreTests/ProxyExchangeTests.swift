// SPDX-License-Identifier: MIT
// The decisions of one exchange: the usual cases and unusual orders of events. Events in, directives out; no sockets,
// no clock.

import Testing

@testable import PikoCore
@testable import TestSupport

@Suite struct ProxyExchangeTests {
    // MARK: The usual cases

    @Test("after a request without a body both connections can be reused")
    func plain() {
        var run = Run(get())
        #expect(run.log == [.startClock, .select])
        #expect(run.on(.upstreamOpened(confirmed: true, isLast: false)) == [.sendRequest])
        #expect(run.on(.responseHead(response())) == [.stopClock, .writeResponse(closes: false), .startDownload])
        #expect(run.on(.downloadEnded(.complete)) == [.releaseUpstream(reusable: true), .finish(.complete, .keep)])
    }

    @Test("a streamed body is sent after the head, and the timeout restarts at its end")
    func upload() {
        var run = Run(post(), .streamed)
        #expect(run.on(.upstreamOpened(confirmed: true, isLast: false)) == [.sendRequest, .startUpload])
        #expect(run.on(.uploadEnded(.complete)) == [.startClock])
        run.on(.responseHead(response()))
        #expect(run.on(.downloadEnded(.complete)) == [.releaseUpstream(reusable: true), .finish(.complete, .keep)])
    }

    @Test("no directives follow finish, whatever happens")
    func over() {
        var run = Run(get())
        run.on(.clientGone)
        for event in everyEvent { #expect(run.on(event) == []) }
    }

    @Test("the response says close if the client or the node does not keep the connection")
    func close() {
        for (request, mayKeep) in [(get(keepAlive: false), true), (get(), false)] {
            var run = Run(request, mayKeep: mayKeep)
            run.on(.upstreamOpened(confirmed: true, isLast: false))
            #expect(run.on(.responseHead(response())).contains(.writeResponse(closes: true)))
            #expect(run.on(.downloadEnded(.complete)).last == .finish(.complete, .close))
        }
    }

    @Test("a client that asked for the close is only told about it if there is another reason")
    func knownEnd() {
        for (framing, closes) in [(BodyFraming.length(1), false), (.untilClose, true)] {
            var exchange = HTTPExchange(get(keepAlive: false), body: .whole, mayKeepClient: true, clientKnowsEnd: true)
            var search = UpstreamSearch()
            _ = exchange.handle(.upstreamOpened(confirmed: true, isLast: false), search: &search)
            let said = Array(exchange.handle(.responseHead(response(framing)), search: &search))
            #expect(said.contains(.writeResponse(closes: closes)))
            let end = Array(exchange.handle(.downloadEnded(.complete), search: &search))
            #expect(end.last == .finish(.complete, .close))
        }
    }

    @Test("the client's connection stays open if the service closes its own")
    func serviceCloses() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.responseHead(response(keepAlive: false))).contains(.writeResponse(closes: false)))
        #expect(run.on(.downloadEnded(.complete)) == [.releaseUpstream(reusable: false), .finish(.complete, .keep)])
    }

    @Test("a body without a length, or chunks for HTTP/1.0, close the client's connection")
    func untilClose() {
        var old = get()
        old.version = .http10
        for (request, framing) in [(get(), BodyFraming.untilClose), (old, .chunked)] {
            var run = Run(request)
            run.on(.upstreamOpened(confirmed: true, isLast: false))
            #expect(run.on(.responseHead(response(framing))).contains(.writeResponse(closes: true)))
        }
    }

    // MARK: Interim heads

    @Test("interim heads are passed on, but not to HTTP/1.0 clients")
    func interim() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.responseHead(interimHead(103))) == [.writeInterim])
        #expect(run.on(.responseHead(interimHead(100))) == [.writeInterim])
        var old = get()
        old.version = .http10
        run = Run(old)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.responseHead(interimHead(103))) == [])
    }

    @Test("a request is not retried after an interim head, but the client can still get an error")
    func interimThenLost() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(interimHead(103)))
        #expect(run.on(.upstreamClosed) == [.abortUpstream, .respond(.lost, closes: false), .finish(.failed, .keep)])
    }

    // MARK: Retries

    @Test("retry: an upstream that closes before its response is replaced up to twice, then the client gets a 502")
    func retry() {
        var run = Run(get())
        for _ in 1..<UpstreamSearch.maxDeliveries {
            run.on(.upstreamOpened(confirmed: true, isLast: false))
            #expect(run.on(.upstreamClosed) == [.abortUpstream, .select])
        }
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.upstreamClosed) == [.abortUpstream, .respond(.lost, closes: false), .finish(.failed, .keep)])
    }

    @Test("retry: POST is retried only if no service can have seen it")
    func retryPost() {
        var run = Run(post(), .whole)
        run.on(.upstreamOpened(confirmed: false, isLast: false))
        #expect(run.on(.upstreamClosed) == [.abortUpstream, .select])
        run.on(.upstreamOpened(confirmed: false, isLast: false))
        run.on(.upstreamConfirmed)
        #expect(run.on(.upstreamClosed).contains(.respond(.lost, closes: false)))
    }

    @Test(
        "retry: a failed dial is retried for any method while candidates are left"
    )
    func dialFailed() {
        for (request, body) in [(get(), RequestBody.whole), (post(), .held), (post(), .streamed)] {
            var run = Run(request, body)
            for _ in 0..<9 { #expect(run.on(.dialFailed(.unreachable)) == [.select]) }
            #expect(run.on(.refused(.noUpstreams)).contains(.respond(.unreachable, closes: body != .whole)))
        }
        var run = Run(get())
        let final = ProxyError(.unreachable, source: .upstream, retry: .never)
        #expect(run.on(.dialFailed(final)).contains(.respond(final, closes: false)))
    }

    @Test("retry: a service that closes a pooled connection as it stops counts as refusing the request")
    func stoppedService() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.upstreamClosed)
        let refused = ProxyError(.unreachable, source: .upstream, cause: .refused)
        #expect(run.on(.dialFailed(refused)).contains(.respond(refused, closes: false)))
    }

    @Test("retry: a streamed body goes on after a refusal before its first byte")
    func untouchedBody() {
        var run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.uploadUntouched) == [.stopUpload])
        #expect(run.on(.upstreamDeclined(.dialTimeout)) == [.abortUpstream, .select])
        #expect(run.on(.upstreamOpened(confirmed: true, isLast: false)) == [.sendRequest, .startUpload])
    }

    @Test("retry: a request that a node declined goes to another upstream if its body is still buffered")
    func declined() {
        var run = Run(post(), .whole)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.upstreamDeclined(.declined)) == [.abortUpstream, .select])
        #expect(run.on(.refused(.noUpstreams)).contains(.respond(.declined, closes: false)))
        run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(
            run.on(.upstreamDeclined(.declined)) == [
                .stopUpload, .abortUpstream, .respond(.declined, closes: true), .finish(.failed, .close),
            ])
    }

    @Test("retry: a request that tunnels had not sent yet when they fell silent goes on, however many they are")
    func unsent() {
        var run = Run(post(), .whole)
        for _ in 0...UpstreamSearch.maxDeliveries {
            run.on(.upstreamOpened(confirmed: false, isLast: false))
            #expect(run.on(.upstreamDeclined(.noUpstreams)) == [.abortUpstream, .select])
        }
    }

    @Test("retry: once a service may have seen the request, later errors do not claim otherwise")
    func neverForgotten() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.upstreamClosed)
        run.on(.upstreamOpened(confirmed: false, isLast: false))
        run.on(.upstreamClosed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.upstreamDeclined(.declined))
        #expect(run.on(.refused(.noUpstreams)).contains(.respond(.lost, closes: false)))
        #expect(!ProxyError.lost.reachedNoService && ProxyError.declined.reachedNoService)
    }

    @Test("retry: a request lost on a new connection to the only service is not retried")
    func lastUpstream() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: true))
        #expect(run.on(.upstreamClosed).contains(.respond(.lost, closes: false)))
    }

    @Test("draining: the response to a request in progress says close")
    func draining() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.exchange.stopKeepingClient()
        #expect(run.on(.responseHead(response())).contains(.writeResponse(closes: true)))
        #expect(run.on(.downloadEnded(.complete)).last == .finish(.complete, .close))
    }

    @Test("too many interim heads are a bad response")
    func endlessInterim() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        for _ in 0..<HTTPExchange.maxHeads { #expect(run.on(.responseHead(interimHead(103))) == [.writeInterim]) }
        #expect(run.on(.responseHead(interimHead(103))).contains(.respond(.badResponse, closes: false)))
    }

    @Test("retry: a buffered body can be sent again, even half way through; a streamed one cannot")
    func retryBody() {
        var run = Run(put(), .held)
        #expect(run.on(.upstreamOpened(confirmed: true, isLast: false)) == [.sendRequest])
        #expect(run.on(.upstreamClosed) == [.abortUpstream, .select])
        #expect(run.on(.uploadEnded(.complete)) == [])
        #expect(run.on(.upstreamOpened(confirmed: true, isLast: false)) == [.sendRequest])
        run = Run(put(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(
            run.on(.upstreamClosed) == [
                .stopUpload, .abortUpstream, .respond(.lost, closes: true), .finish(.failed, .close),
            ])
    }

    @Test(
        "retry: a streamed body that was sent is not retried, and the client gets an error at once"
    )
    func retryStreamed() {
        var run = Run(put(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.uploadEnded(.complete)) == [.startClock])
        #expect(run.on(.upstreamClosed) == [.abortUpstream, .respond(.lost, closes: false), .finish(.failed, .keep)])
    }

    @Test("retry: if no other upstream is left, the client gets the error of the one that failed")
    func lastRefusal() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.upstreamClosed)
        #expect(run.on(.refused(.noUpstreams)).contains(.respond(.lost, closes: false)))
        run = Run(get())
        #expect(run.on(.refused(.noUpstreams)).contains(.respond(.noUpstreams, closes: false)))
    }

    @Test("retry: if the others are only busy, the client learns that it may come back")
    func busy() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: false, isLast: false))
        run.on(.upstreamDeclined(.refusedByAgent))
        #expect(run.on(.refused(.overloaded)).contains(.respond(.overloaded, closes: false)))
        run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.upstreamClosed)
        #expect(run.on(.refused(.overloaded)).contains(.respond(.lost, closes: false)))
    }

    @Test("retry: a request is never retried once its response has begun")
    func noRetryAfterHead() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(response()))
        #expect(run.on(.upstreamClosed) == [])
        #expect(run.on(.downloadEnded(.sourceBroke)) == [.abortUpstream, .finish(.truncated, .breakOff)])
    }

    // MARK: Silent upstreams

    @Test("silence: a GET is also sent another way, and whichever upstream responds first counts")
    func silent() {
        for returns in [true, false] {
            var run = Run(get())
            run.on(.upstreamOpened(confirmed: true, isLast: false))
            #expect(run.on(.upstreamSilent) == [.setAside, .select])
            run.on(.upstreamOpened(confirmed: true, isLast: false))
            if returns { #expect(run.on(.silentHeard) == [.abortUpstream, .takeBack]) }
            #expect(run.on(.responseHead(response())).contains(.startDownload) && !run.search.hasParkedUpstream)
        }
    }

    @Test("silence: without another way, the request goes on waiting")
    func silentAlone() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.upstreamSilent)
        #expect(run.on(.refused(.noUpstreams)) == [.cancelSelection, .takeBack, .reportSilence])
        #expect(run.on(.responseHead(response())).contains(.startDownload))
    }

    @Test("silence: a request that may change something stays where it is")
    func silentChange() {
        for request in [post(), put(), upgrade()] {
            var run = Run(request)
            run.on(.upstreamOpened(confirmed: true, isLast: false))
            #expect(run.on(.upstreamSilent) == [])
        }
    }

    @Test("silence of a peer: a GET is hedged, and an upgrade starts over unless a service may have its first bytes")
    func silentPeer() {
        let cases: [(request: RequestTraits, hasEarlyBytes: Bool, expected: [Directive])] = [
            (get(), false, [.setAside, .select]), (post(), false, []),
            (upgrade(), false, [.abortUpstream, .select]), (upgrade(), true, []),
        ]
        for (request, hasEarlyBytes, expected) in cases {
            var run = Run(request)
            run.on(.upstreamOpened(confirmed: true, isLast: false))
            if hasEarlyBytes { run.search.didSendEarlyBytes() }
            #expect(run.on(.peerSilent(isSessionOnly: false)) == expected)
        }
    }

    // MARK: Early responses

    @Test("early response: the client's connection is kept if the body is finished later")
    func earlyThenComplete() {
        var run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.responseHead(response())).contains(.writeResponse(closes: false)))
        #expect(run.on(.downloadEnded(.complete)) == [.startLinger])
        #expect(run.on(.linger(moving: true)) == [.startLinger])
        #expect(run.on(.uploadEnded(.complete)) == [.releaseUpstream(reusable: true), .finish(.complete, .keep)])
    }

    @Test(
        "early response: a stalled upload ends after 30 s if the service has accepted it, and otherwise after 1 s",
        arguments: [(202, 30), (307, 1), (413, 1)] as [(UInt16, Int)])
    func earlyThenStill(status: UInt16, seconds: Int) {
        var run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        var head: ResponseTraits = response()
        head.status = status
        run.on(.responseHead(head))
        run.on(.downloadEnded(.complete))
        for _ in 1..<seconds { run.on(.linger(moving: false)) }
        #expect(run.on(.linger(moving: true)) == [.startLinger])
        for _ in 1..<seconds { #expect(run.on(.linger(moving: false)) == [.startLinger]) }
        #expect(run.on(.linger(moving: false)) == [.stopUpload, .abortUpstream, .finish(.complete, .close)])
    }

    @Test(
        "early response: with Connection: close, the body is sent only after a success, until the service closes",
        arguments: [202, 413] as [UInt16])
    func earlyAndCloses(status: UInt16) {
        var run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        var head: ResponseTraits = response(keepAlive: false)
        head.status = status
        #expect(run.on(.responseHead(head)).contains(.writeResponse(closes: true)))
        if status == 202 { #expect(run.on(.downloadEnded(.complete)) == [.startLinger]) }

        let last: ExchangeEvent = status == 202 ? .upstreamClosed : .downloadEnded(.complete)
        #expect(run.on(last) == [.stopUpload, .abortUpstream, .finish(.complete, .close)])
    }

    @Test("early response: after the service's half-close, an accepted body goes on, also after a pause")
    func earlyAndHalfCloses() {
        var run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(response()))
        run.on(.downloadEnded(.complete))
        #expect(run.on(.serviceEnded).isEmpty)
        #expect(run.on(.linger(moving: false)) == [.startLinger])
        #expect(run.on(.uploadEnded(.complete)) == [.releaseUpstream(reusable: false), .finish(.complete, .keep)])
    }

    @Test("early response: the response is delivered even if the service stopped reading the body")
    func earlyAfterBreak() {
        var run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.uploadEnded(.sinkBroke)) == [])
        #expect(run.on(.responseHead(response())).contains(.writeResponse(closes: true)))
        #expect(run.on(.downloadEnded(.complete)) == [.abortUpstream, .finish(.complete, .close)])
    }

    @Test("100-continue: a final response instead of it closes the connection, since the body may never come")
    func expectRefused() {
        var request = post()
        request.expectsContinue = true
        var run = Run(request, .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.responseHead(response())).contains(.writeResponse(closes: true)))
        run = Run(request, .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(interimHead(100)))
        run.on(.uploadEnded(.complete))
        #expect(run.on(.responseHead(response())).contains(.writeResponse(closes: false)))
    }

    // MARK: Broken connections and bodies

    @Test("the upstream is aborted at once when the client disconnects, in every phase")
    func clientGone() {
        var run = Run(get())
        #expect(run.on(.clientGone) == [.cancelSelection, .finish(.clientGone, .abort)])
        run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.clientGone) == [.stopUpload, .abortUpstream, .finish(.cutShort, .abort)])
        run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(response(.chunked)))
        #expect(run.on(.clientGone) == [.abortUpstream, .stopDownload, .finish(.clientGone, .abort)])
    }

    @Test("a truncated request body aborts both sides, but is not a failure after the whole response")
    func bodyBroken() {
        var run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.uploadEnded(.sourceBroke)) == [.abortUpstream, .finish(.cutShort, .abort)])
        run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(response()))
        run.on(.downloadEnded(.complete))
        #expect(run.on(.uploadEnded(.sourceBroke)).last == .finish(.complete, .abort))
    }

    @Test("a malformed body gets a 400, or aborts the connection if the response has begun")
    func badBody() {
        var run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.uploadEnded(.malformed)) == [.abortUpstream, .respondBadBody, .finish(.badBody, .close)])
        run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(response(.chunked)))
        #expect(run.on(.uploadEnded(.malformed)) == [.abortUpstream, .stopDownload, .finish(.badBody, .abort)])
    }

    @Test("a truncated or malformed response never looks complete")
    func truncated() {
        for (end, outcome) in [(BodyEnd.sourceBroke, ExchangeOutcome.truncated), (.malformed, .badResponseBody)] {
            var run = Run(get())
            run.on(.upstreamOpened(confirmed: true, isLast: false))
            run.on(.responseHead(response(.chunked)))
            #expect(run.on(.downloadEnded(end)) == [.abortUpstream, .finish(outcome, .breakOff)])
        }
    }

    @Test("a malformed response gives a 502 without a retry")
    func badResponse() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(
            run.on(.badResponse) == [.abortUpstream, .respond(.badResponse, closes: false), .finish(.failed, .keep)])
    }

    // MARK: Timeouts

    @Test("timeout: the client gets a 504 if the service or the choice of an upstream takes too long")
    func timeout() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(
            run.on(.clockFired(stuck: false)) == [
                .abortUpstream, .respond(.timeout, closes: false), .finish(.failed, .keep),
            ])
        run = Run(get())
        #expect(
            run.on(.clockFired(stuck: false)) == [
                .cancelSelection, .respond(.timeout, closes: false), .finish(.failed, .keep),
            ])
    }

    @Test("timeout: a slow upload is allowed, a service that stops reading is not")
    func slowUpload() {
        var run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.clockFired(stuck: false)) == [.startClock])
        #expect(run.on(.clockFired(stuck: true)).contains(.respond(.timeout, closes: true)))
    }

    @Test("a stalled request body gets a 408, or aborts the connection if the response has begun")
    func stalledUpload() {
        var run = Run(post(), .streamed)
        #expect(run.log == [.startClock, .watchUpload, .select])
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.clockFired(stuck: false)) == [.startClock])
        #expect(run.on(.uploadWatched(moving: true)) == [.watchUpload])
        #expect(run.on(.uploadWatched(moving: false)).contains(.respond(.clientTimeout, closes: true)))
        run = Run(put(), .held)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(response(.chunked)))
        #expect(run.on(.uploadWatched(moving: true)) == [.watchUpload])
        #expect(run.on(.uploadWatched(moving: false)).last == .finish(.overdue, .abort))
    }

    @Test("a response after a complete request, and an upgraded connection, have no upload timeout")
    func nothingToWatch() {
        var run = Run(get())
        #expect(!run.log.contains(.watchUpload))
        run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.uploadEnded(.complete))
        #expect(run.on(.uploadWatched(moving: false)) == [])
        run = Run(upgrade())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(switching()))
        #expect(run.on(.uploadWatched(moving: false)) == [])
    }

    @Test("total timeout: the client gets a 408, or the connection is aborted if the response has begun")
    func overdue() {
        var run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.overdue).contains(.respond(.clientTimeout, closes: true)))
        run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(response(.chunked)))
        #expect(run.on(.overdue) == [.abortUpstream, .stopDownload, .finish(.overdue, .abort)])
    }

    @Test("an expired token: a 401 if the request can be repeated, otherwise the connection is aborted")
    func expired() {
        var run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.tokenExpired).contains(.respond(ProxyError(.expired), closes: false)))
        run = Run(post(), .streamed)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.tokenExpired).contains(.respond(ProxyError(.expired), closes: true)))
        run = Run(post(), .whole)
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.tokenExpired) == [.abortUpstream, .finish(.expired, .abort)])
        run = Run(get())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(response(.chunked)))
        #expect(run.on(.tokenExpired) == [.abortUpstream, .stopDownload, .finish(.expired, .abort)])
    }

    // MARK: Upgraded connections

    @Test("upgrade: each direction ends on its own, and the connection closes after both")
    func tunnel() {
        var run = Run(upgrade())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        #expect(run.on(.responseHead(switching())) == [.stopClock, .writeResponse(closes: false), .startRawCopy])
        #expect(run.on(.downloadEnded(.complete)) == [])
        #expect(run.on(.uploadEnded(.complete)) == [.releaseUpstream(reusable: false), .finish(.complete, .close)])
    }

    @Test("upgrade: an error on either side ends both")
    func tunnelBreaks() {
        var run = Run(upgrade())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(switching()))
        #expect(run.on(.downloadEnded(.sourceBroke)).last == .finish(.upstreamGone, .breakOff))
        run = Run(upgrade())
        run.on(.upstreamOpened(confirmed: true, isLast: false))
        run.on(.responseHead(switching()))
        #expect(run.on(.downloadEnded(.complete)) == [])
        #expect(run.on(.uploadEnded(.sourceBroke)) == [.breakOffUpstream, .finish(.clientGone, .abort)])
    }

    @Test("upgrade: what an upstream sent before it broke still reaches the client")
    func tunnelBreaksWhileWriting() {
        for end in [BodyEnd.complete, .sourceBroke] {
            var run = Run(upgrade())
            run.on(.upstreamOpened(confirmed: true, isLast: false))
            run.on(.responseHead(switching()))
            #expect(run.on(.uploadEnded(.sinkBroke)) == [])
            #expect(run.on(.downloadEnded(end)) == [.abortUpstream, .finish(.upstreamGone, .breakOff)])
        }
    }

    // MARK: Every order of events

    @Test("any order of events gives one finish at the end, at most one final head, and one request per upstream")
    func everyOrder() {
        for (request, body) in [(get(), RequestBody.whole), (put(), .held), (post(), .streamed), (upgrade(), .whole)] {
            walk(Run(request, body), depth: 3)
            var opened = Run(request, body)
            opened.on(.upstreamOpened(confirmed: true, isLast: false))
            walk(opened, depth: 3)
            opened.on(.responseHead(response()))
            walk(opened, depth: 3)
        }
    }

    private func walk(_ run: Run, depth: Int) {
        guard depth > 0, run.exchange.phase != .over else { return }
        for event in everyEvent {
            var next = run
            next.on(event)
            guard next.isSound else {
                Issue.record("\(next.events) gave \(next.log)")
                return
            }
            walk(next, depth: depth - 1)
        }
    }
}
