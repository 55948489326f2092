//! Gives the product the simulation's wall clock, which std reads through libc's `clock_gettime`.

use nix::libc;

/// Replaces libc's `clock_gettime(2)`. All other clocks are the kernel's.
///
/// # Safety
/// As for libc's: `time` must be valid for a write.
#[expect(unsafe_code, reason = "libc's function can only be replaced by one of the same name, with a raw pointer")]
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    let Some(now) = waifud_sim::sim::simulated_time().filter(|_| clock == libc::CLOCK_REALTIME) else {
        // SAFETY: the system call has the same arguments and the same requirement as this function.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as libc::c_int;
    };
    let millis = now.0.cast_signed();
    // SAFETY: the caller guarantees that `time` may be written.
    unsafe { time.write(libc::timespec { tv_sec: millis / 1000, tv_nsec: millis % 1000 * 1_000_000 }) };
    0
}
