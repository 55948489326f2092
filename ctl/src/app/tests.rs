//! Tests of the choice of files, variables, logins and the name.

use super::{Logins, Project, Source, strings};
use expect_test::expect;
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
};
use tempfile::TempDir;
use waifud_api::app::AppPlan;

fn tree(files: &[(&str, &str)]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        set_mode(&path, 0o644);
    }
    root
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn pairs(text: &str) -> BTreeMap<String, String> {
    strings::of_env_file(&text.replace(';', "\n")).into_iter().collect()
}

fn source(root: &TempDir, dir: &str) -> Source {
    Source { dir: root.path().join(dir), ..Source::default() }
}

fn plan(paths: &[&str]) -> AppPlan {
    AppPlan { paths: paths.iter().map(ToString::to_string).collect(), ..AppPlan::default() }
}

/// The files of the request, and then the members of the archive.
fn sent(project: &Project) -> String {
    let (up, archive) = project.pack().unwrap();
    let mut lines: Vec<_> = up.files.into_keys().collect();
    if let Some(archive) = archive {
        for member in tar::Archive::new(archive.reopen().unwrap()).entries().unwrap() {
            let member = member.unwrap();
            let kind = match member.link_name().unwrap() {
                Some(target) => format!("-> {}", target.display()),
                None if member.header().entry_type().is_dir() => "directory".to_owned(),
                None => format!("{:o}", member.header().mode().unwrap() & 0o777),
            };
            lines.push(format!("tar {} {kind}", member.path().unwrap().display()));
        }
    }
    lines.join("\n")
}

#[test]
fn only_named_files_are_sent_at_first() {
    let compose = "include: [parts/db.yaml]\nservices:\n  web:\n    env_file: ${STAGE:-dev}.env\n    volumes: [./html:/srv]\n    \
                   secrets: !reset []\n    command: [/etc/passwd, ../../far.txt, ../near.txt] # notes.txt\nnotes.txt: a key\n";
    let root = tree(&[
        ("a/shop/compose.yaml", compose),
        ("a/shop/compose.override.yml", "services: {}"),
        ("a/shop/docker-compose.yml", ""),
        ("a/shop/.env", "STAGE='prod' # a note"),
        ("a/shop/prod.env", ""),
        ("a/shop/dev.env", ""),
        ("a/shop/parts/db.yaml", "services: {db: {env_file: db.env, extends: {file: ../compose.yaml}}}"),
        ("a/shop/parts/db.env", ""),
        ("a/shop/parts/.env", ""),
        ("a/shop/html/index.html", ""),
        ("a/shop/notes.txt", ""),
        ("a/shop/.ssh/id_ed25519", ""),
        ("a/near.txt", ""),
        ("far.txt", ""),
    ]);
    set_mode(&root.path().join("a/shop/prod.env"), 0o600);
    let project = Project::read(&source(&root, "a/shop/html")).unwrap();
    assert_eq!(project.up.compose_files, ["compose.yaml", "compose.override.yml"]);
    assert!(!project.is_complete());
    expect![[r#"
        ../near.txt
        .env
        compose.override.yml
        compose.yaml
        parts/.env
        parts/db.env
        parts/db.yaml
        tar app/prod.env 600"#]]
    .assert_eq(&sent(&project));
}

#[test]
fn paths_of_the_plan_keep_modes_and_links() {
    let root = tree(&[
        ("shop/compose.yaml", "x: [src, './linked:/a', b=../shared, missing]"),
        ("shop/src/run.sh", ""),
        ("shop/src/.git/HEAD", ""),
        ("shop/other/x", ""),
        ("shared/conf", ""),
        ("media/film", ""),
    ]);
    let at = |name: &str| root.path().join(name);
    set_mode(&at("shop/src/run.sh"), 0o755);
    symlink("/etc/passwd", at("shop/src/link")).unwrap();
    symlink("../shared", at("shop/linked")).unwrap();
    let mut project = Project::read(&source(&root, "shop")).unwrap();
    project
        .complete(&plan(&["src", "linked", "../shared", "missing", "../..", at("media").to_str().unwrap()]))
        .unwrap();
    expect![[r#"
        compose.yaml
        tar shared directory
        tar shared/conf 644
        tar app/linked directory
        tar app/linked/conf 644
        tar app/src directory
        tar app/src/link -> /etc/passwd
        tar app/src/run.sh 755"#]]
    .assert_eq(&sent(&project));
}

#[test]
fn whole_directories_are_sent_if_the_stack_uses_them() {
    let root = tree(&[("repo/docker/compose.yaml", "a: {build: {target: x}}\nb: {build: ..}"), ("repo/main.c", "")]);
    let mut project = Project::read(&source(&root, "repo/docker")).unwrap();
    project.complete(&plan(&[".", ".."])).unwrap();
    expect![[r#"
        compose.yaml
        tar app/ directory
        tar docker directory
        tar docker/compose.yaml 644
        tar main.c 644"#]]
    .assert_eq(&sent(&project));
}

#[test]
fn large_and_binary_files_go_into_the_archive() {
    let large = "x".repeat(400 << 10);
    let root = tree(&[("compose.yaml", "x: [a, b, c]"), ("a", &large), ("b", &large), ("c", "\0")]);
    let project = Project::read(&source(&root, "")).unwrap();
    assert_eq!(sent(&project), "a\ncompose.yaml\ntar app/b 644\ntar app/c 644");
    assert!(project.is_complete(), "a check could add nothing");
}

#[test]
fn files_that_cannot_be_sent_are_refused() {
    let root = tree(&[
        ("shop/compose.yaml", "x: [data, .]"),
        ("shop/data/huge", ""),
        ("app/x", ""),
        ("docker/compose.yaml", "build: ../app"),
    ]);
    fs::File::create(root.path().join("shop/data/huge")).unwrap().set_len(1 << 30).unwrap();
    let mut project = Project::read(&source(&root, "shop")).unwrap();
    assert!(project.clone().complete(&plan(&["data"])).unwrap_err().to_string().ends_with("larger than 1 GiB"));
    project.home = Some(root.path().join("shop"));
    assert!(project.complete(&plan(&["."])).unwrap_err().to_string().contains("home directory is never sent"));
    assert!(Project::read(&source(&root, "docker")).unwrap_err().to_string().starts_with("../app cannot be sent"));
}

#[test]
fn guest_gets_nothing_that_the_files_do_not_name() {
    let compose = "x: ['', '$DATA:/d', nas:5000/web]\nbuild: {context: src, dockerfile: ../Dockerfile}";
    let config = r#"{"auths": {"nas:5000": {"auth": "nas"}, "ghcr.io": {"auth": "gh"}}}"#;
    let root = tree(&[
        ("shop/compose.yaml", compose),
        ("shop/.env", "DATA=${PWD}/data"),
        ("shop/data/x", ""),
        ("shop/src/x", ""),
        ("shop/Dockerfile", ""),
        ("shop/diary", ""),
        (".ssh/key", ""),
        ("config.json", config),
    ]);
    symlink("../../.ssh", root.path().join("shop/src/link")).unwrap();
    let environment = pairs(&format!("DOCKER_CONFIG={}", root.path().display()));
    let mut project = Project::read(&Source { environment, ..source(&root, "shop") }).unwrap();
    let paths = plan(&["data", "Dockerfile", ".", "..", "diary", "../.ssh", "src/link/key"]);
    let asked = AppPlan { images: vec!["nas:5000/web".to_owned(), "ghcr.io/x".to_owned()], ..paths };
    project.complete(&asked).unwrap();
    assert_eq!(sent(&project), ".env\nDockerfile\ncompose.yaml\ntar app/data directory\ntar app/data/x 644");
    assert_eq!(Vec::from_iter(project.up.registries.keys()), ["nas:5000"]);
    assert_eq!(project.warnings(&asked).len(), 6);
}

#[test]
fn absolute_directories_with_files_get_a_warning() {
    let root = tree(&[("compose.yaml", "")]);
    let project = Project::read(&source(&root, "")).unwrap();
    let warnings = project.warnings(&plan(&["/var", "/", "/etc", "/var/run/docker.sock", "/nonexistent"]));
    assert_eq!(warnings, ["/var is a directory of the VM; the files that it has on this computer are not sent"]);
}

#[test]
fn only_mentioned_variables_are_passed_on() {
    let root = tree(&[("compose.yaml", "x: $A ${B:-${C}} $$D ${HOME} $XDG_DATA_HOME $GIVEN $UNSET # $E")]);
    let environment =
        pairs("A=a;B=b;C=c;D=d;E=e;F=f;HOME=/nonexistent;XDG_DATA_HOME=/x;GIVEN=old;COMPOSE_PROFILES=p,q");
    let project = Project::read(&Source { environment, variables: pairs("GIVEN=new"), ..source(&root, "") }).unwrap();
    assert_eq!(project.up.variables, pairs("A=a;B=b;C=c;GIVEN=new"));
    assert_eq!(Vec::from_iter(project.passed), ["A", "B", "C"]);
    assert_eq!(project.up.profiles, ["p", "q"]);
}

#[test]
fn options_and_compose_file_variable_name_the_files() {
    let root = tree(&[
        ("a/b/one.yaml", ""),
        ("a/b/.env", "COMPOSE_FILE=one.yaml:../two.yaml"),
        ("a/two.yaml", ""),
        ("far.env", ""),
    ]);
    assert_eq!(Project::read(&source(&root, "a/b")).unwrap().up.compose_files, ["one.yaml", "../two.yaml"]);
    let given = Source { files: vec!["a/b/one.yaml".into()], env_files: vec!["far.env".into()], ..source(&root, "") };
    let project = Project::read(&given).unwrap();
    assert_eq!(sent(&project), format!("{}\none.yaml", project.up.env_files[0]));
    assert!(project.up.env_files[0].starts_with(".elsewhere/"), "{:?}", project.up.env_files);
}

#[test]
fn name_is_that_of_compose_made_valid() {
    for (compose, env_file, environment, name) in [
        ("services: {web: {name: inner}}", "", "", "my-shop-2"),
        ("x: {a: [b]}\nname: ${WHO:-Wiki}_1", "", "", "wiki-1"),
        ("name: wiki", "COMPOSE_PROJECT_NAME=blog", "", "blog"),
        ("name: wiki", "COMPOSE_PROJECT_NAME=blog", "COMPOSE_PROJECT_NAME=mail", "mail"),
        (": : [", "", "", "my-shop-2"),
    ] {
        let root = tree(&[("My Shop_2/docker-compose.yml", compose), ("My Shop_2/.env", env_file)]);
        let found = Source { environment: pairs(environment), ..source(&root, "My Shop_2") }.name().unwrap();
        assert_eq!(found.unwrap().as_str(), name, "{compose}");
    }
}

#[test]
fn logins_are_only_those_for_the_images() {
    let config = r#"{"auths": {"https://index.docker.io/v1/": {"auth": "hub"}, "nas:5000": {"auth": "nas"}, "ghcr.io": {"auth": "gh"}},
                     "credHelpers": {"gcr.io": "not-installed"}}"#;
    let root = tree(&[("config.json", config), ("nas:5000/ca.crt", "PEM"), ("nas:5000/client.key", "secret")]);
    let logins = Logins {
        config: Some(root.path().join("config.json")),
        certs: Some(root.path().to_owned()),
        insecure: vec!["plain:5000".to_owned()],
    };
    let found = logins.for_images(&["team/web:1", "nas:5000/db", "quay.io/x"].map(str::to_owned)).unwrap();
    expect![[r#"{"docker.io":{"auth":"hub"},"nas:5000":{"auth":"nas","ca":"PEM\n"},"plain:5000":{"insecure":true}}"#]]
        .assert_eq(&serde_json::to_string(&found).unwrap());
    let failure = logins.for_images(&["gcr.io/x".to_owned()]).map(drop).unwrap_err();
    assert!(failure.to_string().starts_with("docker-credential-not-installed has not given the login for gcr.io"));
}

#[test]
fn build_gets_only_what_dockerignore_leaves() {
    let rules = "\u{feff}# a note\r\n/node_modules/\r\n\r\n**/*.key\r\n*.md\r\ndocker\r\ndocs\r\n! docs/*.txt\r\nstatic\r\n.*\r\n";
    let names = "node_modules/a/b lib/node_modules/c lib/d.key e.md lib/f.md docker/Prod docker/g docs/h.txt docs/i static/j.key";
    let mut files = Vec::from_iter(names.split(' ').map(|name| (name, "")));
    files.extend([("compose.yaml", "services: {web: {build: ., volumes: [./static:/srv]}}"), (".dockerignore", rules)]);
    let root = tree(&files);
    let mut project = Project::read(&source(&root, "")).unwrap();
    let contexts = [(".".to_owned(), vec!["docker/Prod".to_owned()])].into();
    project.complete(&AppPlan { contexts, ..plan(&[".", "static"]) }).unwrap();
    let sent = sent(&project);
    let files = sent.lines().filter_map(|line| line.strip_prefix("tar app/")?.strip_suffix(" 644"));
    expect![".dockerignore docker/Prod docs/h.txt lib/f.md lib/node_modules/c static/j.key"]
        .assert_eq(&Vec::from_iter(files).join(" "));
    assert!(!sent.contains("app/node_modules"), "{sent}");
}
