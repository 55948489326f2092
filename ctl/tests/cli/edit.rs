//! Tests of `waifuctl edit` and `waifuctl cluster cloud-init`: the user's text must never be lost, and another user's changes must
//! never be overwritten unseen.

use crate::fake::{Ended, documents::Store, ended};
use expect_test::expect;
use serde_json::json;
use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use waifud_api::problem::ProblemCode;

const TEXT: &str = "#cloud-config\nhostname: a\n\npackages:\n  - vim\n\nruncmd:\n  - date\n";

fn store() -> Store {
    Store::new(json!({ "user_data": TEXT, "ssh_keys": ["ssh-ed25519 AAAA me"], "datasource": "ec2", "imds": "v2" }))
}

/// An editor that runs the next of these shell scripts each time it is opened. `$1` is the file.
fn editor(dir: &Path, rounds: &[&str]) -> String {
    for (n, round) in rounds.iter().enumerate() {
        fs::write(dir.join(format!("round-{n}")), round).unwrap();
    }
    let script = dir.join("editor");
    let next = format!("n=$(cat {0}/n 2>/dev/null || echo 0)\necho $((n+1)) > {0}/n\n. {0}/round-$n\n", dir.display());
    fs::write(&script, next).unwrap();
    format!("sh {}", script.display())
}

/// The texts that were kept in `dir`.
fn left(dir: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    all.filter(|path| path.to_str().unwrap().ends_with(".yaml")).collect()
}

struct Dirs {
    work: TempDir,
    temporary: TempDir,
}

impl Dirs {
    fn new() -> Self {
        Self { work: tempfile::tempdir().unwrap(), temporary: tempfile::tempdir().unwrap() }
    }

    async fn edit(&self, store: &Store, args: &[&str], rounds: &[&str], typed: &str) -> Ended {
        let editor = editor(self.work.path(), rounds);
        let args = [&["edit", "web-1"], args].concat();
        store.serve().on_terminal(&args, &editor, typed, self.temporary.path()).await
    }

    fn left(&self) -> Vec<PathBuf> {
        left(self.temporary.path())
    }

    /// The copy of the text that a script made.
    fn seen(&self) -> String {
        fs::read_to_string(self.work.path().join("seen")).unwrap()
    }

    fn see(&self) -> String {
        format!("cp \"$1\" {}/seen; ", self.work.path().display())
    }
}

#[tokio::test]
async fn edited_text_is_saved() {
    let (dirs, store) = (Dirs::new(), store());
    let ended = dirs.edit(&store, &[], &["sed -i s/vim/nano/ \"$1\""], "what\nrerun\n").await;
    assert_eq!(ended.code, 0, "{}", ended.out);
    assert_eq!(store.user_data(), TEXT.replace("vim", "nano"));
    assert_eq!(store.kept().taken, ["rerun=true"]);
    assert_eq!(store.kept().documents["datasource"], "ec2", "other fields are kept");
    assert!(dirs.left().is_empty());
    expect![[r#"
        keep   keep the instance-id: only what cloud-init reads on every boot takes effect
        rerun  set a new instance-id: at the next boot cloud-init runs everything again
        Keep or rerun? Type keep or rerun: ✓ the cloud-config of web-1 is saved generation 8
        cloud-init runs everything again at the next boot (instance-id i-7-2):  waifuctl reboot web-1
        to start from a new root disk, losing all data on it:  waifuctl reinit web-1
    "#]]
    .assert_eq(&ended.out);
}

#[tokio::test]
async fn stopped_vm_is_to_be_started() {
    let (dirs, store) = (Dirs::new(), store());
    store.kept().is_off = true;
    let ended = dirs.edit(&store, &["--keep"], &["sed -i s/vim/nano/ \"$1\""], "").await;
    assert_eq!(ended.code, 0, "{}", ended.out);
    assert!(ended.out.contains("at the next boot:  waifuctl start web-1\n"), "{}", ended.out);
}

#[tokio::test]
async fn unchanged_text_is_not_a_failure() {
    let (dirs, store) = (Dirs::new(), store());
    let ended = dirs.edit(&store, &["--rerun"], &["true"], "").await;
    assert_eq!((ended.code, ended.out.as_str()), (0, "the cloud-config of web-1 is unchanged\n"));
    assert!(dirs.left().is_empty() && store.kept().taken.is_empty());
}

#[tokio::test]
async fn failed_editor_changes_nothing() {
    let (dirs, store) = (Dirs::new(), store());
    let ended = dirs.edit(&store, &["--keep"], &["exit 3"], "").await;
    assert_eq!(ended.code, 1);
    assert!(ended.out.contains("ended with status 3; nothing was changed"), "{}", ended.out);
    let kept = dirs.edit(&store, &["--keep"], &["", "echo x >> \"$1\"; exit 3"], "").await;
    assert!(kept.out.contains("your text is saved in "), "{}", kept.out);
    assert_eq!(dirs.left().len(), 1);
}

#[tokio::test]
async fn errors_are_shown_above_the_text() {
    let (dirs, store) = (Dirs::new(), store());
    let mend = dirs.see() + "sed -i s/broken/hostname/ \"$1\"";
    let ended = dirs.edit(&store, &["--keep"], &["sed -i s/hostname/broken/ \"$1\"", &mend], "").await;
    assert_eq!(ended.code, 0, "{}", ended.out);
    expect![[r#"
        # waifuctl: user_data: line 2, column 1: it is not YAML
        # waifuctl: Lines count from #cloud-config. To give up, exit the editor without changes: your text is kept.
        # waifuctl: ---- the text begins below this line, which is not part of it ----
        #cloud-config
        broken: a
    "#]]
    .assert_eq(&(dirs.seen().split_inclusive('\n').take(5).collect::<String>()));
    assert!(ended.out.contains("is unchanged"), "the text is the original again: {}", ended.out);
    assert!(dirs.left().is_empty());
}

#[tokio::test]
async fn keep_or_rerun_is_asked_only_for_valid_text() {
    let (dirs, store) = (Dirs::new(), store());
    let mend = "sed -i 's/broken/hostname/; s/vim/nano/' \"$1\"";
    let ended = dirs.edit(&store, &[], &["sed -i s/hostname/broken/ \"$1\"", mend], "keep\n").await;
    assert_eq!((ended.code, store.user_data()), (0, TEXT.replace("vim", "nano")), "{}", ended.out);
    let (refusal, question) = (ended.out.find("it is not YAML"), ended.out.find("Keep or rerun?"));
    assert!(refusal.is_some() && refusal < question, "{}", ended.out);
    assert_eq!(store.kept().taken, [""]);
}

#[tokio::test]
async fn invalid_text_is_kept_without_notes() {
    let (dirs, store) = (Dirs::new(), store());
    let ended = dirs.edit(&store, &["--rerun"], &["sed -i s/hostname/broken/ \"$1\"", "true"], "").await;
    assert_eq!(ended.code, 2, "{}", ended.out);
    let left = dirs.left();
    assert_eq!(fs::read_to_string(&left[0]).unwrap(), TEXT.replace("hostname", "broken"));
    assert_eq!(fs::metadata(&left[0]).unwrap().permissions().mode() & 0o777, 0o600);
    let again = format!("to continue: waifuctl edit web-1 --file {} --rerun\n", left[0].display());
    assert!(ended.out.ends_with(&again), "{}", ended.out);
    assert_eq!(store.user_data(), TEXT);
}

#[tokio::test]
async fn error_in_a_script_asks_to_edit_again() {
    let (dirs, store) = (Dirs::new(), store());
    let write = "printf '#!/bin/sh\\nbroken\\n' > \"$1\"";
    let ended = dirs.edit(&store, &["--keep"], &[write], "n\n").await;
    assert_eq!(ended.code, 2, "{}", ended.out);
    assert!(ended.out.contains("user_data: line 2, column 1: it is not YAML\nEdit it again? [Y/n]"), "{}", ended.out);
    assert_eq!(fs::read_to_string(&dirs.left()[0]).unwrap(), "#!/bin/sh\nbroken\n");
}

#[tokio::test]
async fn concurrent_change_elsewhere_is_merged() {
    let (dirs, store) = (Dirs::new(), store());
    store.kept().meanwhile = Some(json!({ "user_data": TEXT.replace("hostname: a", "hostname: b"), "imds": "any" }));
    let ended = dirs.edit(&store, &["--keep"], &["sed -i s/vim/nano/ \"$1\"", &dirs.see()], "").await;
    assert_eq!(ended.code, 0, "{}", ended.out);
    assert_eq!(store.user_data(), TEXT.replace("vim", "nano").replace("hostname: a", "hostname: b"));
    assert_eq!(store.kept().documents["imds"], "any", "their other change is kept too");
    assert!(ended.out.contains("-hostname: a\n+hostname: b\n"), "{}", ended.out);
    assert!(dirs.seen().starts_with("# waifuctl: Someone else changed the user-data of web-1 in the meantime."));
    assert!(dirs.left().is_empty());
}

#[tokio::test]
async fn conflicts_must_be_resolved_before_saving() {
    let (dirs, store) = (Dirs::new(), store());
    store.kept().meanwhile = Some(json!({ "user_data": TEXT.replace("vim", "emacs") }));
    let see = dirs.see();
    let resolve = "sed -i -e '/^<<<<<<< /d' -e '/^=======/,/^>>>>>>> /d' \"$1\"";
    let rounds = ["sed -i s/vim/nano/ \"$1\"", &*see, resolve];
    let ended = dirs.edit(&store, &["--keep"], &rounds, "").await;
    assert_eq!(ended.code, 0, "{}", ended.out);
    assert!(dirs.seen().contains("<<<<<<< your text\n  - nano\n=======\n  - emacs\n>>>>>>> the cluster's text\n"));
    assert_eq!(store.user_data(), TEXT.replace("vim", "nano"));

    let given_up = Dirs::new();
    store.kept().meanwhile = Some(json!({ "user_data": TEXT.replace("vim", "emacs") }));
    let rounds = ["sed -i s/nano/pico/ \"$1\"", "true", "true"];
    let ended = given_up.edit(&store, &["--keep"], &rounds, "").await;
    assert_eq!(ended.code, 7, "{}", ended.out);
    let kept = fs::read_to_string(&given_up.left()[0]).unwrap();
    assert!(kept.starts_with("#cloud-config\n") && kept.contains("  - pico\n=======\n  - emacs\n"), "{kept}");
}

#[tokio::test]
async fn unrelated_change_is_not_a_conflict() {
    let (dirs, store) = (Dirs::new(), store());
    let documents = store.kept().documents.clone();
    store.kept().meanwhile = Some(documents);
    let ended = dirs.edit(&store, &["--keep"], &["sed -i s/vim/nano/ \"$1\""], "").await;
    assert_eq!((ended.code, store.kept().generation), (0, 9), "{}", ended.out);
}

#[tokio::test]
async fn text_is_kept_without_quorum() {
    let (dirs, store) = (Dirs::new(), store());
    store.kept().refusing = Some(ProblemCode::NoQuorum);
    let ended = dirs.edit(&store, &["--keep"], &["sed -i s/vim/nano/ \"$1\""], "").await;
    assert_eq!(ended.code, 4, "{}", ended.out);
    assert_eq!(fs::read_to_string(&dirs.left()[0]).unwrap(), TEXT.replace("vim", "nano"));
}

#[tokio::test]
async fn empty_text_removes_the_document_after_confirmation() {
    let (dirs, store) = (Dirs::new(), store());
    let ended = dirs.edit(&store, &["--keep"], &[": > \"$1\""], "n\n").await;
    assert_eq!((ended.code, store.user_data().as_str()), (1, TEXT), "{}", ended.out);
    let dirs = Dirs::new();
    let ended = dirs.edit(&store, &["--keep"], &[": > \"$1\""], "y\n").await;
    assert_eq!((ended.code, store.user_data().as_str()), (0, ""), "{}", ended.out);
    assert!(dirs.left().is_empty());
}

#[tokio::test]
async fn edit_without_terminal_needs_options() {
    let fake = store().serve();
    let ended = fake.run(&["edit", "web-1", "--keep"]).await;
    assert_eq!((ended.code, ended.err.as_str()), (2, "error: there is no terminal for an editor: use --file\n"));
    let ended = fake.run(&["edit", "web-1", "--imds", "any"]).await;
    assert_eq!(ended.code, 2);
    assert!(ended.err.contains("--keep") && ended.err.contains("--rerun"), "{}", ended.err);
    assert_eq!(fake.run(&["cluster", "cloud-init", "edit"]).await.code, 2);
    assert!(fake.asked().is_empty());
}

#[tokio::test]
async fn files_are_unchanged_and_named_in_warnings() {
    let (dirs, store) = (Dirs::new(), store());
    let path = dirs.work.path().join("web.yaml");
    let path = path.to_str().unwrap();
    fs::write(path, "#cloud-config\npakages: [vim]\n").unwrap();
    let fake = store.serve();
    let odd = format!("warning: {path}: line 2: cloud-init does not know `pakages`\n");
    let dry = fake.run(&["edit", "web-1", "--file", path, "--dry-run"]).await;
    let dry_said = "the cloud-config of web-1 is valid: nothing was changed\n";
    assert_eq!((dry.code, dry.err), (0, odd.clone() + dry_said));
    assert_eq!(store.user_data(), TEXT);
    let ended = fake.run(&["edit", "web-1", "--file", path, "--imds", "any", "--keep", "-o", "json"]).await;
    assert_eq!(ended.code, 0, "{}", ended.err);
    assert!(ended.err.starts_with(&odd) && ended.out.contains("\"generation\": 8"), "{}{}", ended.err, ended.out);
    assert_eq!(
        (store.user_data().as_str(), &store.kept().documents["imds"]),
        ("#cloud-config\npakages: [vim]\n", &json!("any"))
    );

    let same = fake.run(&["edit", "web-1", "--file", path, "--keep"]).await;
    assert_eq!((same.code, same.err.as_str()), (0, "the cloud-config of web-1 is unchanged\n"));
    let rerun = fake.run(&["edit", "web-1", "--file", path, "--rerun"]).await;
    assert_eq!((rerun.code, store.kept().taken.clone()), (0, vec![String::new(), "rerun=true".to_owned()]));

    fs::write(path, "#cloud-config\nbroken\n").unwrap();
    let refused = fake.run(&["edit", "web-1", "--file", path, "--keep"]).await;
    assert_eq!(refused.code, 2);
    assert_eq!(refused.err, format!("error: {path}: line 2, column 1: it is not YAML [invalid]\n"));

    store.kept().meanwhile = Some(json!({ "user_data": TEXT }));
    fs::write(path, "#cloud-config\n").unwrap();
    let overtaken = fake.run(&["edit", "web-1", "--file", path, "--keep"]).await;
    assert_eq!((overtaken.code, store.user_data().as_str()), (7, TEXT), "{}", overtaken.err);
    assert!(overtaken.err.contains("+hostname: a\n"), "{}", overtaken.err);
}

#[tokio::test]
async fn invalid_text_from_stdin_is_kept() {
    let (dirs, store) = (Dirs::new(), store());
    let fake = store.serve();
    let mut command = fake.command(&["edit", "web-1", "--file", "-", "--keep"]);
    let mut child = command.env("TMPDIR", dirs.temporary.path()).stdin(std::process::Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"#cloud-config\nbroken\n").await.unwrap();
    let refused: Ended = child.wait_with_output().await.unwrap().into();
    assert_eq!(refused.code, 2, "{}", refused.err);
    assert!(refused.err.starts_with("error: stdin: line 2, column 1"), "{}", refused.err);
    assert_eq!(fs::read_to_string(&dirs.left()[0]).unwrap(), "#cloud-config\nbroken\n");
    let twice = fake.command(&["edit", "web-1", "--file", "-", "--network-config", "-", "--keep"]);
    assert_eq!(ended(twice).await.err, "error: only one document can be read from stdin\n");
}

#[tokio::test]
async fn cluster_documents_are_shown_and_edited() {
    let (dirs, store) = (Dirs::new(), Store::new(json!({ "user_data": TEXT })));
    let fake = store.serve();
    assert_eq!(fake.run(&["cluster", "cloud-init", "show", "user-data"]).await.out, TEXT);
    assert!(fake.run(&["cluster", "cloud-init", "show"]).await.out.ends_with("\nvendor-data:\n(none)\n"));
    let path = dirs.work.path().join("vendor.yaml");
    fs::write(&path, "#cloud-config\npakages: []\n").unwrap();
    let changed = fake.run(&["cluster", "cloud-init", "edit", "--vendor-data", path.to_str().unwrap()]).await;
    assert_eq!(changed.code, 0, "{}", changed.err);
    assert_eq!(store.kept().documents["vendor_data"], "#cloud-config\npakages: []\n");
    assert_eq!(store.user_data(), TEXT);
    let args = ["cluster", "cloud-init", "edit", "vendor-data"];
    let by_hand = fake.on_terminal(&args, "sed -i s/pakages/packages/", "", dirs.temporary.path()).await;
    assert_eq!(by_hand.code, 0, "{}", by_hand.out);
    assert_eq!(store.kept().documents["vendor_data"], "#cloud-config\npackages: []\n");
}
