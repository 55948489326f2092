//! Checks that this crate selects the same dependencies and features as the whole workspace with its tests.

use std::{collections::BTreeSet, process::Command};

#[test]
fn one_crate_gets_the_features_of_the_workspace() {
    let [ours, all] = ["--package=waifud-features", "--workspace"].map(|selection| {
        let arguments = ["tree", "--frozen", "--prefix=none", "--format={p} {f}", selection];
        let output = Command::new(env!("CARGO")).args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let tree = String::from_utf8(output.stdout).unwrap().replace(" (*)", "");
        tree.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect::<BTreeSet<_>>()
    });
    let missing: Vec<_> = all.difference(&ours).collect();
    assert!(missing.is_empty(), "add the dev-dependency that brings these to tests/features/Cargo.toml: {missing:#?}");
}
