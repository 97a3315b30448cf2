// SPDX-License-Identifier: MIT
// The Swift wrapper of a flow, which copies one direction from a connection to another in C. Lives on the loop of both
// connections; C holds one reference until the flow has ended or was stopped. A flow never closes a connection: its
// owner decides what to do when it ends.

internal import CUV

/// How the end of a body is determined.
public enum FlowFraming: Equatable, Sendable {
    /// The body ends when the source ends.
    case untilEnd
    case none
    /// The body has this many bytes.
    case length(UInt64)
    /// A chunked body, copied with its trailers.
    case chunked
    /// A chunked body of which only the payload is copied (for an HTTP/1.0 peer).
    case dechunked
    /// The body ends when the source ends, and is written in chunks.
    case untilEndInChunks
}

/// How a flow ended.
public enum FlowEnd: Equatable, Sendable {
    /// The body is complete.
    case complete
    /// The source failed; `EngineError.truncated` if it ended before the body was complete.
    case sourceBroke(EngineError)
    case sinkBroke(EngineError)
    /// The chunked body is malformed; the bytes before the error were copied.
    case badBody(EngineError)
}

/// Receives the end of flows; `tag` identifies the flow.
public protocol FlowHandler: AnyObject {
    /// Called once per flow, unless it was stopped. May be called inside the source's read. `bytes`: the number of
    /// bytes that this flow copied.
    func flowDidEnd(tag: Int, end: FlowEnd, bytes: UInt64)
}

/// Copies one direction. Loop-confined.
public final class Flow {
    private var raw: OpaquePointer?
    private let tag: Int
    /// nil after the end.
    private var handler: (any FlowHandler)?
    private let editTrailer: EditTrailer?
    private var editedTrailer: UnsafeMutableBufferPointer<UInt8>?
    private var finalBytes: UInt64 = 0
    /// Keeps the bucket alive for C.
    private var limiter: BandwidthLimiter?
    /// Whether the chunked body was malformed and was repaired for the sink. Valid after the flow has ended.
    public private(set) var wasRepaired = false

    private init(tag: Int, handler: any FlowHandler, editTrailer: EditTrailer?) {
        self.tag = tag
        self.handler = handler
        self.editTrailer = editTrailer
    }

    deinit { editedTrailer?.deallocate() }

    /// Returns what replaces a complete trailer section.
    public typealias EditTrailer = (UnsafeRawBufferPointer) -> [UInt8]

    /// Starts copying. The flow takes over reading from `source` and the drain events of `sink`; call
    /// `source.startReading` afterwards to take reading back. Bytes that the source has buffered are copied first. If
    /// called inside the source's didRead, the bytes that didRead does not consume are copied immediately.
    /// - Parameters:
    ///   - isLenient: repairs malformed chunks that a browser would accept; for responses only.
    ///   - keepOpen: an untilEnd flow does not half close the sink.
    ///   - editTrailer: called once with the trailer section of a chunked body; nil: it is copied unchanged.
    /// - Returns: nil if a connection has already closed.
    public static func start(
        from source: Connection, to sink: Connection, framing: FlowFraming, isLenient: Bool = false,
        keepOpen: Bool = false, editTrailer: EditTrailer? = nil, tag: Int, handler: any FlowHandler
    ) -> Flow? {
        guard let from = source.stream, let to = sink.stream else { return nil }
        let flow = Flow(tag: tag, handler: handler, editTrailer: editTrailer)
        var config = cuv_flow_config()
        config.source = from
        config.sink = to
        (config.framing, config.length) = framing.raw
        config.lenient = isLenient
        config.keep_open = keepOpen
        config.on_done = { Unmanaged<Flow>.fromOpaque($0!).takeRetainedValue().didEnd($2) }
        if editTrailer != nil {
            config.edit_trailer = {
                Unmanaged<Flow>.fromOpaque($0!).takeUnretainedValue().edit(UnsafeRawBufferPointer(start: $1, count: $2))
            }
        }
        config.ctx = Unmanaged.passRetained(flow).toOpaque()
        guard let raw = cuv_flow_start(&config) else {
            Unmanaged.passUnretained(flow).release()
            return nil
        }
        flow.raw = raw
        return flow
    }

    /// Stops copying and releases both connections; the handler is not called. Has no effect if the flow has ended.
    public func stop() {
        guard let raw else { return }
        finalBytes = cuv_flow_bytes(raw)
        self.raw = nil
        handler = nil
        cuv_flow_stop(raw)
        Unmanaged.passUnretained(self).release()
    }

    /// Call it at most once, right after `start`.
    package func limit(with limiter: BandwidthLimiter?) {
        guard let raw, let limiter else { return }
        self.limiter = limiter
        cuv_flow_set_bucket(raw, limiter.raw)
    }

    /// The number of bytes copied so far.
    public var bytes: UInt64 { raw.map { cuv_flow_bytes($0) } ?? finalBytes }

    fileprivate func edit(_ trailer: UnsafeRawBufferPointer) -> cuv_span {
        let bytes = editTrailer?(trailer) ?? Array(trailer)
        let copy = UnsafeMutableBufferPointer<UInt8>.allocate(capacity: bytes.count)
        _ = copy.initialize(from: bytes)
        editedTrailer = copy
        return cuv_span(bytes: copy.baseAddress, count: copy.count)
    }

    fileprivate func didEnd(_ result: cuv_flow_result) {
        raw = nil
        finalBytes = result.bytes
        wasRepaired = result.repaired
        let last = handler
        handler = nil
        last?.flowDidEnd(tag: tag, end: FlowEnd(result), bytes: result.bytes)
    }
}

/// The frames in which a relay's bytes travel. The relay copies them whole, but counts their payload only.
public enum FlowEnvelope: UInt32, Sendable {
    case none, resumable, packets
}

extension FlowFraming {
    fileprivate var raw: (cuv_framing, UInt64) {
        switch self {
        case .untilEnd: (CUV_FLOW_RAW, 0)
        case .none: (CUV_FLOW_LENGTH, 0)
        case .length(let bytes): (CUV_FLOW_LENGTH, bytes)
        case .chunked: (CUV_FLOW_CHUNKED, 0)
        case .dechunked: (CUV_FLOW_DECHUNK, 0)
        case .untilEndInChunks: (CUV_FLOW_ENCHUNK, 0)
        }
    }
}

extension FlowEnd {
    fileprivate init(_ result: cuv_flow_result) {
        let error = EngineError(code: result.error)
        switch result.end {
        case CUV_FLOW_SOURCE_BROKE: self = .sourceBroke(error)
        case CUV_FLOW_SINK_BROKE: self = .sinkBroke(error)
        case CUV_FLOW_BAD_BODY: self = .badBody(error)
        default: self = .complete
        }
    }
}
