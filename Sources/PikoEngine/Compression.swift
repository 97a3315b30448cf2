// SPDX-License-Identifier: MIT
// The Swift API of the compression of resumable connections (cuv_resume.h).

internal import CUV

package enum CompressionCodec {
    package typealias Transform =
        @convention(c) (UnsafeMutableRawPointer?, UnsafeRawPointer?, Int, UnsafeMutableRawPointer?, Int) -> Int

    /// Call it before any loop starts. A process without a codec announces no compression.
    package static func install(
        create: @convention(c) () -> UnsafeMutableRawPointer?,
        destroy: @convention(c) (UnsafeMutableRawPointer?) -> Void, compress: Transform, decompress: Transform
    ) {
        cuv_resume_set_codec(cuv_codec(create: create, destroy: destroy, compress: compress, decompress: decompress))
    }
}

/// The bytes of a connection after compression, including those that were resent. Loop-confined.
package final class CompressedSizes {
    fileprivate let counters: UnsafeMutablePointer<cuv_compressed_sizes> = .allocate(capacity: 1)

    fileprivate init() { counters.initialize(to: cuv_compressed_sizes()) }

    deinit { counters.deallocate() }

    package var sent: UInt64 { counters.pointee.sent }
    package var received: UInt64 { counters.pointee.received }
}

extension Connection {
    /// Compresses both directions if the peer supports it. Call it after `accept()`. C writes to the result, so keep it
    /// until the connection has closed. Returns nil if the connection is not resumable.
    package func enableCompression() -> CompressedSizes? {
        let sizes: CompressedSizes = CompressedSizes()
        guard let stream, cuv_resume_compress(stream, sizes.counters) else { return nil }
        return sizes
    }
}
