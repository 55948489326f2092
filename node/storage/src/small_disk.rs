//! Provides a small file system for tests that need a full disk. The test runs itself again in its own mount namespace, with a small RAM
//! disk on a directory. The mount disappears with the process. Needs no privileges if user namespaces are allowed.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// Set in the inner run to the path of the small disk.
const DIR: &str = "WAIFUD_TEST_SMALL_DISK";

/// Runs `body` on a disk of `size` (as mount(8) takes it). `test` is the calling test's full name.
pub(crate) fn on_small_disk(test: &str, size: &str, body: impl FnOnce(&Path)) {
    if let Some(dir) = std::env::var_os(DIR) {
        return body(&PathBuf::from(dir));
    }
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new("unshare")
        .args(["--map-root-user", "--mount", "sh", "-ec"])
        .arg(format!(r#"mount -t tmpfs -o size={size} small "${DIR}"; exec "$@""#))
        .arg("sh")
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", test, "--nocapture"])
        .env(DIR, dir.path())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    // Requires "1 passed", because a renamed test would not run and would still succeed.
    assert!(
        output.status.success() && printed.contains("1 passed"),
        "{printed}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
