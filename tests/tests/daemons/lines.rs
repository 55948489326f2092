//! Runs command lines of `waifuctl` whose words have no spaces, and checks their output.

use anyhow::{Context as _, Result, ensure};
use waifud_tests::cluster::{Cluster, wait};

/// Runs `waifuctl` through n1, and returns whether it succeeded and all its output.
pub(crate) fn attempt(cluster: &Cluster, line: &str) -> Result<(bool, String)> {
    let output = cluster.waifuctl(1, &line.split(' ').collect::<Vec<_>>())?;
    Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

pub(crate) fn ctl(cluster: &Cluster, line: &str) -> Result<String> {
    let (succeeded, output) = attempt(cluster, line)?;
    ensure!(succeeded, "{line}: {output}");
    Ok(output)
}

pub(crate) fn refused(cluster: &Cluster, line: &str, words: &str) -> Result<()> {
    let (succeeded, output) = attempt(cluster, line)?;
    ensure!(!succeeded && output.contains(words), "{line} should fail with {words:?}: {output}");
    Ok(())
}

pub(crate) async fn shows(cluster: &Cluster, line: &str, words: &str) -> Result<()> {
    let found = wait(words, async || attempt(cluster, line).ok()?.1.contains(words).then_some(())).await;
    found.with_context(|| format!("{:?}", attempt(cluster, line)))
}
