//! Replaces the operating system's random numbers by seeded ones, so that std's hash keys, tokio's scheduler and all libraries get
//! the same numbers in every run.
//!
//! std uses libc's `getrandom` as a weak symbol, and the `getrandom` crate looks it up by name, so both use the definition in this
//! program. This program must not generate real keys or secrets.

use std::{
    ffi::{c_uint, c_void},
    sync::atomic::{AtomicU64, Ordering},
};

static STATE: AtomicU64 = AtomicU64::new(0);

/// Restarts the random numbers from `seed`.
pub(crate) fn seed(seed: u64) {
    STATE.store(seed, Ordering::SeqCst);
}

fn next() -> u64 {
    waifud_sim::sim::SimRng::new(STATE.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::SeqCst)).number()
}

/// Replaces libc's `getrandom(2)`: fills the buffer and returns the number of bytes written.
///
/// # Safety
/// As for libc's: `buffer` must be valid for writes of `length` bytes.
#[expect(unsafe_code, reason = "libc's function can only be replaced by one of the same name, with a raw pointer")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, _flags: c_uint) -> isize {
    // The `getrandom` crate passes a null pointer and length 0 to check whether the call is available.
    if buffer.is_null() || length == 0 {
        return 0;
    }
    // SAFETY: the caller guarantees that `length` bytes from `buffer` on may be written, and the pointer is not null. Bytes have
    // no alignment, and the slice does not outlive this function.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    for chunk in bytes.chunks_mut(8) {
        chunk.copy_from_slice(&next().to_le_bytes()[..chunk.len()]);
    }
    isize::try_from(length).unwrap_or(isize::MAX)
}

/// Whether this program uses the replacement.
pub(crate) fn is_ours() -> bool {
    use std::hash::{BuildHasher, RandomState};
    let draw = |number| {
        seed(number);
        // Each thread generates its hash keys once.
        std::thread::spawn(|| RandomState::new().hash_one(1)).join().ok()
    };
    draw(1) == draw(1) && draw(1) != draw(2)
}
