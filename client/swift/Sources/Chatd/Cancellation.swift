// Forwards the cancellation of a task to Rust. sources.sh makes the bindings call this.

/// Polls a Rust future once. Cancellation ends the wait, and the bindings then drop the future and throw
/// `CancellationError`. A future that has already finished still returns its result, so a reader loses no update.
func pollOrCancel(
    _ future: UInt64,
    cancel: @escaping @Sendable (UInt64) -> Void,
    poll: (UnsafeContinuation<Int8, Never>) -> Void
) async -> Int8 {
    await withTaskCancellationHandler {
        await withUnsafeContinuation(poll)
    } onCancel: {
        cancel(future)
    }
}
