//! Makes the allocator return freed memory to the kernel.
#![expect(unsafe_code, reason = "mimalloc has no safe interface for it")]

/// Returns the allocator's free pages at once. By itself mimalloc keeps them for a second, in which a burst can free
/// a third of a small pod's limit, and for longer in a node that refuses clients and hardly allocates.
pub fn return_freed_memory() {
    // SAFETY: Any thread may call it at any time, and it touches no allocated block.
    unsafe { libmimalloc_sys::mi_collect(true) }
}
