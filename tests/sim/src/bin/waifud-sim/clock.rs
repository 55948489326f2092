//! Gives the product the simulation's wall clock, which std reads through libc's `clock_gettime`.
//!
//! The monotonic clock stands still meanwhile, so that no use of std's `Instant` makes a run depend on the machine's load. It
//! cannot follow the simulated time, because std gives its readings to the kernel as deadlines. Timers use tokio's clock.

use nix::libc;

/// Replaces libc's `clock_gettime(2)`. All other clocks are the kernel's.
///
/// # Safety
/// As for libc's: `time` must be valid for a write.
#[expect(unsafe_code, reason = "libc's function can only be replaced by one of the same name, with a raw pointer")]
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    let millis = match (waifud_sim::sim::simulated_time(), clock) {
        (Some(now), libc::CLOCK_REALTIME) => now.0.cast_signed(),
        (Some(_), libc::CLOCK_MONOTONIC) => 0,
        // SAFETY: the system call has the same arguments and the same requirement as this function.
        _ => return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as libc::c_int,
    };
    // SAFETY: the caller guarantees that `time` may be written.
    unsafe { time.write(libc::timespec { tv_sec: millis / 1000, tv_nsec: millis % 1000 * 1_000_000 }) };
    0
}
