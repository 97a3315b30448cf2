// SPDX-License-Identifier: MIT
// Lets systemd keep the listening TCP sockets while no process runs (cuv_fd_store.h). Any thread.

internal import CUV

/// The file descriptor store of the service manager. Without one, nothing here has an effect.
public enum SocketStore {
    /// Adopts the sockets of the previous process, and returns whether there are any. Call it before any listener.
    /// - Parameter storesNew: whether the sockets of new listeners are stored.
    public static func open(storesNew: Bool) -> Bool { cuv_fd_store_open(storesNew) }

    /// Closes the adopted sockets that no listener uses.
    public static func releaseUnused() { cuv_fd_store_release_unused() }

    /// Sets whether the socket of a listener that closes is kept for the next process. At first it is.
    public static func retain(_ retains: Bool) { cuv_fd_store_retain(retains) }
}
