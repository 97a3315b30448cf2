// SPDX-License-Identifier: MIT
// Writes a parsed response head for the client: status, reason and lines are copied unchanged and in order, and
// hop-by-hop fields are removed. Confined to one event loop, like the head. Only X-Accel-Redirect allocates.

/// The changes to a response head before it is forwarded.
public struct ResponseRewrite: Sendable {
    /// Replaces the status; nil keeps it.
    public var status: UInt16?
    public var connection = ConnectionOption.implied
    /// The body is forwarded without chunked coding, for an HTTP/1.0 client: Transfer-Encoding and Trailer are removed.
    /// Requires `close`.
    public var removesChunks = false
    /// Added as `x-piko-loops`, for the node that forwarded the request. Empty adds nothing.
    public var loops: [Int] = []
    /// Whole header lines to add.
    public var lines = EscapedHeadText()
    /// Keeps `x-piko-no-length`, for a next hop that may write the head in HTTP/2.
    public var keepsNoLength = false
    public var caching = SharedCaching()
    /// Removes any `X-Accel-Redirect`: nginx would connect the client's WebSocket to the target.
    public var answersUpgrade = false

    public init() {}
}

extension ResponseHead {
    /// Appends the head for the client to `writer`, including its empty line. Call it only after `parse` returned nil.
    ///
    /// The version is always HTTP/1.1 (RFC 9110 2.5). Hop-by-hop fields and fields that Connection nominates are
    /// removed as in a request. Upgrade is kept with 101 and 426, with its own `Connection: Upgrade`. `x-piko-refused`,
    /// `x-piko-loops`, `x-piko-cause` and `x-piko-silence` are removed, because only nodes and agents may send them,
    /// never services.
    /// - Parameter changes: of a listener.
    public func write(_ rewrite: ResponseRewrite, _ changes: HeaderChanges? = nil, to writer: HeadWriter) {
        precondition(
            !rewrite.removesChunks || rewrite.connection == .close, "ResponseRewrite: removesChunks needs close")
        writer.reserve(memory.count + 128)
        writer.append("HTTP/1.1 ")
        writer.append(number: UInt64(rewrite.status ?? traits.status))
        writer.append(byte: ByteClass.space)
        writer.append(value: reason)
        writer.endLine()
        let hasIngressFields = hasIngressFields(rewrite.caching)
        let hasNoLength = writeFields(rewrite, changes: changes, hasIngressFields: hasIngressFields, to: writer)
        if !rewrite.caching.isEmpty, hasIngressFields || traits.status >= 200 {
            let caching = traits.status == 304 ? rewrite.caching.limited(toFieldsOf: memory) : rewrite.caching
            caching.writeFields(merging: hasIngressFields ? memory : nil, to: writer)
        }
        LoopList.append(rewrite.loops, to: writer)
        if !rewrite.lines.isEmpty { writer.append(lines: rewrite.lines) }
        var line = ConnectionLine(writer)
        if keepsUpgrade { line.name("Upgrade") }
        // Nodes that do not know the field remove it.
        if hasNoLength { line.name("x-piko-no-length") }
        line.finish(rewrite.connection)
        writer.endLine()
    }

    /// Returns whether `x-piko-no-length` was written. The compiler inlines this loop only into a small function.
    @inline(never)
    private func writeFields(
        _ rewrite: ResponseRewrite, changes: HeaderChanges?, hasIngressFields: Bool, to writer: HeadWriter
    ) -> Bool {
        var hasNoLength = false
        memory.writeFields(changes, to: writer, checksAll: hasIngressFields) { field in
            guard stays(field, rewrite) else { return false }
            if hasIngressFields, misleadsIngress(field, rewrite) { return false }
            if field.known == .xPikoNoLength { hasNoLength = true }
            return true
        }
        return hasNoLength
    }

    private var keepsUpgrade: Bool { traits.status == 101 || traits.status == 426 }

    /// Whether any field needs the check of `misleadsIngress`. Most responses have none.
    @inline(__always)
    private func hasIngressFields(_ caching: SharedCaching) -> Bool {
        for index in 0..<memory.fieldCount {
            let name = memory.name(of: memory.fields[index])
            if TokenList.element(name, is: "x-accel-redirect") || caching.replaces(name) { return true }
        }
        return false
    }

    @inline(never)
    private func misleadsIngress(_ field: HeadField, _ rewrite: ResponseRewrite) -> Bool {
        let name = memory.name(of: field)
        guard TokenList.element(name, is: "x-accel-redirect") else { return rewrite.caching.replaces(name) }
        return rewrite.answersUpgrade
            || InternalRedirect.mayReachOwnRoutes(memory.slice(Int(field.value), Int(field.valueCount)))
    }

    private func stays(_ field: HeadField, _ rewrite: ResponseRewrite) -> Bool {
        switch field.known {
        case .upgrade: return keepsUpgrade
        case .transferEncoding, .trailer: return !rewrite.removesChunks
        // An offer of the service's own port, where clients would look for it.
        case .altSvc: return false
        case .xPikoRefused, .xPikoLoops, .xPikoCause, .xPikoSilence, .xPikoSearch: return false
        case .xPikoNoLength: return rewrite.keepsNoLength
        default: return !field.known.isHopByHop && !field.isNominated
        }
    }
}
