//! The manifest of an OVF package: lines like `SHA256(disk1.vmdk)= 9f3c…` (DMTF DSP0243, 5.1). VirtualBox writes a
//! space before each bracket and before the `=`.

use super::{Result, span::Span};
use sha2::{Digest as _, Sha256, Sha512};
use std::collections::BTreeMap;

/// The algorithm and the digest of each file, in lower case.
#[derive(Debug)]
pub(super) struct Manifest {
    name: String,
    digests: BTreeMap<String, (String, String)>,
}

impl Manifest {
    pub(super) fn read(file: &Span) -> Result<Self> {
        let mut digests = BTreeMap::new();
        for (number, line) in (1..).zip(file.text()?.lines()).filter(|(_, line)| !line.trim().is_empty()) {
            let parts = line.rsplit_once('=').and_then(|(start, digest)| {
                let (algorithm, name) = start.trim_end().strip_suffix(')')?.split_once('(')?;
                Some((algorithm, name, digest))
            });
            let (algorithm, name, digest) =
                parts.ok_or_else(|| file.damaged(format!("line {number} has no digest")))?;
            // OpenSSL 3 writes SHA2-256.
            let algorithm = algorithm.trim().to_lowercase().replace("sha2-", "sha");
            digests.insert(name.trim_start_matches("./").to_owned(), (algorithm, digest.trim().to_lowercase()));
        }
        Ok(Self { name: file.name.clone(), digests })
    }

    /// Checks a file. False if the manifest does not list it.
    pub(super) fn verify(&self, name: &str, file: &Span) -> Result<bool> {
        let Some((algorithm, expected)) = self.digests.get(name.trim_start_matches("./")) else { return Ok(false) };
        let found =
            match algorithm.as_str() {
                "sha1" => digest(file, sha1::Sha1::default(), |hash, block| sha1::Digest::update(hash, block))
                    .map(|hash| hex::encode(sha1::Digest::finalize(hash))),
                "sha256" => digest(file, Sha256::new(), |hash, block| hash.update(block))
                    .map(|hash| hex::encode(hash.finalize())),
                "sha512" => digest(file, Sha512::new(), |hash, block| hash.update(block))
                    .map(|hash| hex::encode(hash.finalize())),
                _ => return Err(super::damaged(&self.name, format!("the algorithm {algorithm} is unknown"))),
            }?;
        if found == *expected {
            return Ok(true);
        }
        Err(file.refuse(
            format!("its {algorithm} is {found}, but the manifest has {expected}"),
            "copy or export it again; if you changed it on purpose, remove its line from the .mf file",
        ))
    }
}

fn digest<H>(file: &Span, mut hash: H, update: impl Fn(&mut H, &[u8])) -> Result<H> {
    const CHUNK: u64 = 1 << 20;
    for at in (0..file.len).step_by(CHUNK as usize) {
        update(&mut hash, &file.read_at(at, CHUNK.min(file.len - at))?);
    }
    Ok(hash)
}
