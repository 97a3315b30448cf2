// SPDX-License-Identifier: MIT
// How a plain port finds out from a connection's first bytes that the connection uses TLS. Loop-confined.

import PikoEngine

package enum OptionalTLS {
    case needsMore
    /// The TLS connection replaces the plain one. Consume no bytes, because it reads them.
    case started(Connection)
    case plain

    /// Call it inside `didRead`, with everything that was received so far.
    package typealias Detector = (Connection, _ firstBytes: UnsafeRawBufferPointer) -> OptionalTLS
}
