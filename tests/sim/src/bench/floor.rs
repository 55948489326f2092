//! The time that the disk needs to make a small write durable. No system with durable writes can be faster.

use super::load::Measured;
use anyhow::Result;
use std::{fs::File, io::Write as _, path::Path, time::Instant};

/// About the size of an entry in the consensus log.
const BYTES: [u8; 256] = [7; 256];

/// Measures sequential writes to a file in `dir`, each with a sync.
pub(super) fn measure(dir: &Path, writes: usize) -> Result<Measured> {
    let path = dir.join("floor");
    let mut file = File::create(&path)?;
    let mut took = Vec::with_capacity(writes);
    for _ in 0..writes {
        let begun = Instant::now();
        file.write_all(&BYTES)?;
        file.sync_data()?;
        took.push(begun.elapsed());
    }
    std::fs::remove_file(&path)?;
    Ok(Measured::of(took))
}
