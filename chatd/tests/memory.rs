//! Tests the allocator behaviour that the daemon relies on. It is a separate binary because it measures the
//! memory of the whole process.

use std::hint;

use chatd::anonymous_bytes;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[test]
fn freed_memory_is_returned_at_once() {
    let frames: Vec<_> = (0..512).map(|_| vec![1_u8; 250_000]).collect();
    let frames = hint::black_box(frames);
    let full = anonymous_bytes().unwrap();
    drop(frames);
    mimalloc::collect(true);
    assert!(anonymous_bytes().unwrap() < full / 2);
}
