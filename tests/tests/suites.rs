//! Which slow suites a change makes due, and what `test.sh` does with them. Each test has a copy of the repository.

use anyhow::{Context as _, Result, ensure};
use std::{fs, process::Command};
use tempfile::TempDir;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const COMMIT: &str =
    "git add --all && git -c user.name=test -c user.email=test@example.org commit --quiet --message=test";

/// Suites that run this program's [`fails_as_often_as_a_file_says`], or nothing.
const SMALL_SUITES: &str = r#"
parallel=()
install() { :; }
build() { :; }
lints() { :; }
suite short slow 1 LICENSE
short() { tests/lab/attempt.sh "$PROGRAM" --ignored; echo "the next step"; }
suite script slow 1 LICENSE
script() { test ! -e broken; echo "the last step"; }
suite long slow 61 LICENSE
long() { :; }
suite rare release 1
rare() { :; }
"#;

struct Checkout(TempDir);

impl Checkout {
    fn of(paths: &str) -> Result<Self> {
        let copy = Self(tempfile::tempdir()?);
        let list = format!("git -C \"$ROOT\" ls-files --cached --others --exclude-standard -- {paths}");
        copy.run(&format!(
            "{list} | tar -C \"$ROOT\" --ignore-failed-read -cT - | tar -xo && git init --quiet && {COMMIT}"
        ))?;
        Ok(copy)
    }

    fn with_small_suites() -> Result<Self> {
        let copy = Self::of("LICENSE tests/lab")?;
        fs::write(copy.0.path().join("tests/lab/suites.sh"), SMALL_SUITES)?;
        // They need no root.
        copy.run("sed -i '/sudo --validate/d' tests/lab/test.sh && echo 0 > failures")?;
        Ok(copy)
    }

    /// Returns the script's output, with single spaces.
    fn run(&self, script: &str) -> Result<String> {
        let mut bash = Command::new("bash");
        bash.env("ROOT", ROOT).env("PROGRAM", std::env::current_exe()?).env("GIT_CONFIG_GLOBAL", "/dev/null");
        let output = bash.args(["-c", script]).current_dir(&self.0).output()?;
        ensure!(output.status.success(), "{script}: {output:?}");
        Ok(Vec::from_iter(String::from_utf8(output.stdout)?.split_whitespace()).join(" "))
    }

    /// The suites that a script makes due.
    fn due_after(&self, edit: &str) -> Result<String> {
        let line = self.run(&format!("set -e; {edit}; {COMMIT}; tests/lab/test.sh --cost HEAD^..HEAD"))?;
        Ok(line.split_once(" min").context(line.clone())?.1.trim().to_owned())
    }

    fn prints(&self, script: &str, texts: &[&str]) -> Result<()> {
        let output = self.run(script)?;
        ensure!(texts.iter().all(|text| output.contains(text)), "expected {texts:?}: {output}");
        Ok(())
    }
}

#[test]
fn planted_fault_makes_its_suite_due() -> Result<()> {
    let copy = Checkout::of(".")?;
    for (file, suites) in [
        ("node/storage/src/volumes/zfs/streams.rs", "zfs"),
        ("node/storage/src/volumes/rbd/fence.rs", "ceph"),
        ("node/hypervisor/src/libvirt/apparmor.rs", "stock_12 libvirt"),
        ("node/vms/src/moves/source.rs", "moving"),
        ("node/storage/src/volumes/tests/zfs.rs", "zfs"),
    ] {
        assert_eq!(copy.due_after(&format!("sed -i '0,/^ *let /s//return; &/' {file}"))?, suites, "{file}");
    }
    assert_eq!(copy.due_after(r#"sed -i '/^name = "virt"$/{n;s/"$/.1"/}' Cargo.lock"#)?, "libvirt");
    let behind_tests = r"printf '#[cfg(test)]\nmod a {\n}\nfn b() {}\n' >> node/vms/src/failover/fencing.rs";
    assert_eq!(copy.due_after(behind_tests)?, "ceph shared");
    copy.prints("rm node/vms/src/failover/fencing.rs; ! tests/lab/test.sh --owed 2>&1", &["Correct the inputs of ceph"])
}

#[test]
fn messages_comments_fakes_and_unit_tests_make_nothing_due() -> Result<()> {
    let edits = r#"all() { git ls-files "${@:2}" | xargs sed -i "$1"; }
        all 's/"/"x/' web/src ':!web/src/auth' ':!*/put_back.rs' '*/fake*' '*/simulation.rs' '*/agent/tests.rs'
        all 's,^ *//.*,&x\n// x,; s,^use .*;$,& // x,' '*.rs' '*.js'
        all 's,^ */\*\*,&x,' '*.js'
        all '1i/* x\n */' '*.rs'
        echo x | tee node/vms/src/moves/{.source.rs.swp,source.rs.orig} > /dev/null
        all 's/^\s*# /&x/' '*.sh' '*.service' '*.toml'
        all '/^mod tests {/,/^}/s/assert/x/' '*.rs'
        all 's/^\[dependencies]/&\nx = "1"/' node/Cargo.toml
        all '/^name = "hex"$/{n;s/"$/.1"/}' Cargo.lock
        all 's/$/\r/' Cargo.lock"#;
    assert_eq!(Checkout::of(".")?.due_after(edits)?, "");
    Ok(())
}

#[test]
fn suite_that_does_not_fit_into_ci_is_owed() -> Result<()> {
    let copy = Checkout::with_small_suites()?;
    copy.prints("tests/lab/test.sh --ci", &["short: ok", "long - - owed"])?;
    assert_eq!(copy.run("tests/lab/test.sh --owed")?, "long up to 61 min");
    copy.prints("tests/lab/test.sh --due", &["long: ok"])?;
    assert_eq!(copy.run("tests/lab/test.sh --owed")?, "");
    Ok(())
}

#[test]
fn one_failure_is_a_flake_and_two_fail_the_run() -> Result<()> {
    let copy = Checkout::with_small_suites()?;
    copy.prints("echo 1 > failures; tests/lab/test.sh --due", &["ok; flake: fails_as_often_as_a_file_says"])?;
    assert_eq!(copy.run("tests/lab/test.sh --owed")?, "");
    copy.prints(
        "echo 2 > failures; ! tests/lab/test.sh short",
        &["the next step", "why short failed ---- fails_as", "FAILED twice"],
    )?;
    copy.prints("touch broken; ! tests/lab/test.sh script", &["FAILED twice"])?;
    assert_eq!(copy.run("tests/lab/test.sh --owed")?, "short up to 1 min script up to 1 min");
    Ok(())
}

#[test]
#[ignore = "the small suites run it"]
fn fails_as_often_as_a_file_says() -> Result<()> {
    let left: u8 = fs::read_to_string("failures")?.trim().parse()?;
    fs::write("failures", left.saturating_sub(1).to_string())?;
    ensure!(left == 0);
    Ok(())
}

#[test]
fn release_suite_is_recorded_with_its_commit() -> Result<()> {
    let copy = Checkout::with_small_suites()?;
    copy.prints("tests/lab/test.sh rare && ! grep rare tests/lab/passed.txt", &["rare is not recorded"])?;
    let commit = copy.run(&format!("{COMMIT} && git rev-parse --short=8 HEAD"))?;
    copy.prints("tests/lab/test.sh rare && cat tests/lab/passed.txt", &[&format!("rare {commit}")])
}

#[test]
fn tested_systems_name_only_suites_that_have_passed() -> Result<()> {
    let read = |file| fs::read_to_string(format!("{ROOT}/{file}"));
    let passed = read("tests/lab/passed.txt")?;
    let manual = read("node/docs/contributing.md")?;
    let table = manual.split_once("## Tested systems\n\n").context("no such section")?.1;
    let rows: Vec<_> = table.lines().take_while(|line| line.starts_with('|')).skip(2).collect();
    assert!(!rows.is_empty());
    for suite in rows.iter().filter_map(|row| row.rsplit('|').nth(1)).flat_map(|cell| cell.split(',')) {
        let suite = suite.trim().trim_matches('`');
        assert!(passed.lines().any(|line| line.split(' ').next() == Some(suite)), "passed.txt lacks {suite:?}");
    }
    Ok(())
}
