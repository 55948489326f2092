//! Keeps the daemon's memory small. glibc would keep what a burst of work has used, in eight heaps for each core.
//!
//! What stays after a burst are small blocks that quinn, tracing and glibc keep for reuse, scattered over many pages. Neither a
//! single heap nor jemalloc frees those.

#![allow(unsafe_code, reason = "the allocator is a C library")]

use std::time::Duration;
use tokio::task::spawn_blocking;
use waifud_consensus::Handle;
use waifud_tasks::{Next, Periodic};

const RELEASE_EVERY: Duration = Duration::from_secs(20);

/// Call this before the first thread starts.
pub(crate) fn limit_heaps() {
    // SAFETY: this only sets a number in the allocator. If it is refused, the default stays.
    #[cfg(target_env = "gnu")]
    unsafe {
        nix::libc::mallopt(nix::libc::M_ARENA_MAX, 4)
    };
}

/// Gives caches and free memory back to the system. Never returns.
pub(crate) async fn release(consensus: Handle, periodic: Periodic) {
    let round = async move || {
        consensus.release_memory();
        // SAFETY: this takes the allocator's own locks, and touches only memory that is free.
        #[cfg(target_env = "gnu")]
        spawn_blocking(|| unsafe { nix::libc::malloc_trim(0) }).await?;
        Ok(Next::Interval)
    };
    periodic.work("memory release", RELEASE_EVERY).run(round).await;
}
