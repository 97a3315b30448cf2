// SPDX-License-Identifier: MIT
// Reads a JSON Web Key Set repeatedly, from its issuer or from a file, whenever KeySetRefresh requests it. Control loop
// only. If a read fails, the current keys stay in use.

import PikoCore
import PikoEngine
import PikoRuntime

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
    import class PikoEngine.Timer
#endif

/// Reads one key set. Loop-confined.
package final class KeySetSource {
    enum Origin: Equatable {
        case configured(KeySetLocation)
        /// The issuer's metadata names the key set. Each read fetches both, so the issuer can move its keys.
        case discovered(issuer: String, metadata: KeySetLocation)

        /// Returns nil if the section has no key set.
        init?(_ auth: AuthConfiguration) {
            if let location = KeySetLocation(auth.jwks.endpoint) {
                self = .configured(location)
            } else if !auth.workloads.isEmpty, let url = KeySetLocation(OIDCDiscovery.metadataURL(of: auth.issuer)) {
                self = .discovered(issuer: auth.issuer, metadata: url)
            } else {
                return nil
            }
        }
    }

    /// Time between checks whether the file has changed.
    private static let lookInterval: TimeAmount = .seconds(1)
    private static let longest = 1 << 20

    private let source: Origin
    private let timeout: TimeAmount
    private let name: String
    private let log: Log
    private let loop: EventLoop
    /// Called when a read has ended: with the keys if they have changed, otherwise with nil. Waiting tokens can then be
    /// judged.
    private let onEnd: (SignatureKeys?) -> Void
    private let onFailure: (_ reason: String) -> Void
    private var refresh: KeySetRefresh
    private var timer: Timer?
    private var lookTimer: Timer?
    private var exchange: HTTPClient?
    private var stamp: FileStamp?
    private var lastText: Data?
    private var isOver = false

    init(
        _ source: Origin, _ configuration: JWKSConfiguration, name: String, log: Log, on loop: EventLoop,
        onFailure: @escaping (String) -> Void, onEnd: @escaping (SignatureKeys?) -> Void
    ) {
        self.source = source
        self.name = name
        self.log = log
        self.loop = loop
        self.onFailure = onFailure
        self.onEnd = onEnd
        timeout = TimeAmount(configuration.timeout)
        refresh = KeySetRefresh(age: TimeAmount(configuration.cacheTTL))
    }

    func start() {
        timer = Timer(on: loop) { [unowned self] in tell(.due) }
        if case .configured(.file(let path)) = source { watch(path) }
        tell(.started)
    }

    /// A token is waiting for a key that is not in the set.
    func keyIsUnknown() { tell(.unknownKey) }

    /// Reads the key set now, because the operator requested a reload.
    func readAgain() { tell(.changed) }

    func end() {
        isOver = true
        timer = nil
        lookTimer = nil
        exchange?.cancel()
        exchange = nil
    }

    private func tell(_ event: KeySetRefresh.Event) {
        guard !isOver else { return }
        for directive in refresh.handle(event, now: loop.now) {
            switch directive {
            case .read: read()
            case .wait(let delay): timer?.arm(delay)
            case .settle: onEnd(nil)
            }
        }
    }

    private func read() {
        switch source {
        case .configured(let location): fetch(location) { [unowned self] in didRead($0) }
        case .discovered(let issuer, let metadata):
            fetch(metadata) { [unowned self] text in
                do throws(KeyFault) {
                    fetch(try OIDCDiscovery.keySet(inMetadata: Array(text), of: issuer)) { [unowned self] in
                        didRead($0)
                    }
                } catch {
                    fail("expected \(error.expected)")
                }
            }
        }
    }

    /// Calls `completion` with the content, or ends the read with a failure.
    private func fetch(_ location: KeySetLocation, completion: @escaping (Data) -> Void) {
        switch location {
        case .file(let path):
            switch Self.text(of: path) {
            case .success(let text): completion(text)
            case .failure(let failure): fail(failure.reason)
            }
        case .page(let url, let target):
            var request = HTTPClientRequest(url: url, target: target, timeout: timeout)
            request.longest = Self.longest
            do throws(ConfigurationError) {
                request.proxy = try ProxyEnvironment.process.proxy(for: url)
            } catch {
                return fail(error.message)
            }
            exchange = HTTPClient(request, on: loop) { [weak self] in self?.didAnswer($0, completion: completion) }
            exchange?.start()
        }
    }

    /// Returns the content of a key set file. Any thread; blocks.
    package static func text(of path: String) -> Result<Data, HTTPClientError> {
        do throws(EngineError) {
            return .success(Data(try FileSystem.read(path, atMost: longest)))
        } catch {
            return .failure(HTTPClientError(reason: FileSystem.describe(error, reading: path)))
        }
    }

    private func didAnswer(_ answer: Result<HTTPClientResponse, HTTPClientError>, completion: (Data) -> Void) {
        exchange = nil
        switch answer {
        case .success(let response) where response.status == 200: completion(Data(response.body))
        case .success(let response): fail("status \(response.status)")
        case .failure(let failure): fail(failure.reason)
        }
    }

    private func didRead(_ text: Data) {
        guard text != lastText else { return tell(.read) }
        do throws(KeyFault) {
            let keys = try SignatureKeys(keySet: text)
            lastText = text
            if keys.isTruncated { log.recordLimitReached(.keySetKeys) { $0.add("section", name) } }
            log.info("key set read") {
                $0.add("section", name)
                $0.add("keys", keys.count)
            }
            onEnd(keys)
            tell(.read)
        } catch {
            fail("expected \(error.expected)")
        }
    }

    private func fail(_ reason: String) {
        onFailure(reason)
        log.warn("key set not read") {
            $0.add("section", name)
            $0.add("error", reason)
        }
        tell(.failed)
    }

    // MARK: A file

    private func watch(_ path: String) {
        stamp = FileStamp(path)
        lookTimer = Timer(on: loop) { [unowned self] in look(path) }
        lookTimer?.arm(Self.lookInterval)
    }

    private func look(_ path: String) {
        lookTimer?.arm(Self.lookInterval)
        let now = FileStamp(path)
        guard now != stamp else { return }
        stamp = now
        tell(.changed)
    }
}
