//! Repository rules: module docs, file sizes, allowed dependencies between crates, and no leftovers. Each test reads the
//! files of the repository and reports all violations at once.

#![allow(clippy::expect_used, reason = "helpers panic like the tests that call them")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Files should stay below about 400 lines; the limit leaves some room for exceptions.
const MOST_LINES: usize = 450;

/// The allowed files and directories at the top level, apart from names that begin with a dot.
const TOP: &[&str] = &[
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "README.md",
    "consensus",
    "ctl",
    "gossip",
    "node",
    "target",
    "tests",
    "web",
];

/// The allowed dependencies between the crates of the workspace: directory, crate, dependencies.
const GRAPH: &[(&str, &str, &[&str])] = &[
    ("consensus", "waifud-consensus", &["waifud-common", "waifud-model"]),
    ("consensus/common", "waifud-common", &[]),
    (
        "web/control",
        "waifud-control",
        &["waifud-api", "waifud-common", "waifud-consensus", "waifud-model", "waifud-tasks"],
    ),
    ("consensus/model", "waifud-model", &["waifud-common"]),
    ("ctl", "waifuctl", &["waifud-api", "waifud-common", "waifud-import", "waifud-model"]),
    ("ctl/provider", "terraform-provider-waifud", &["waifuctl", "waifud-api", "waifud-common", "waifud-model"]),
    ("gossip", "waifud-gossip", &["waifud-common", "waifud-model"]),
    (
        "node",
        "waifud-node",
        &[
            "waifud-api",
            "waifud-backup",
            "waifud-cloudinit",
            "waifud-common",
            "waifud-consensus",
            "waifud-control",
            "waifud-gossip",
            "waifud-hypervisor",
            "waifud-mesh",
            "waifud-metadata",
            "waifud-model",
            "waifud-net",
            "waifud-storage",
            "waifud-tasks",
            "waifud-vms",
            "waifud-web",
        ],
    ),
    ("node/backup", "waifud-backup", &["waifud-common"]),
    ("web/cloudinit", "waifud-cloudinit", &["waifud-common", "waifud-model"]),
    (
        "node/hypervisor",
        "waifud-hypervisor",
        &[
            "waifud-api",
            "waifud-cloudinit",
            "waifud-common",
            "waifud-model",
            "waifud-net",
            "waifud-storage",
            "waifud-tasks",
        ],
    ),
    ("node/mesh", "waifud-mesh", &["waifud-common"]),
    ("node/metadata", "waifud-metadata", &["waifud-cloudinit", "waifud-common", "waifud-model"]),
    (
        "node/net",
        "waifud-net",
        &["waifud-cloudinit", "waifud-common", "waifud-consensus", "waifud-mesh", "waifud-model", "waifud-tasks"],
    ),
    ("node/storage", "waifud-storage", &["waifud-common", "waifud-model", "waifud-tasks"]),
    ("consensus/tasks", "waifud-tasks", &["waifud-common", "waifud-model"]),
    (
        "node/vms",
        "waifud-vms",
        &[
            "waifud-api",
            "waifud-backup",
            "waifud-common",
            "waifud-consensus",
            "waifud-control",
            "waifud-hypervisor",
            "waifud-model",
            "waifud-net",
            "waifud-storage",
            "waifud-tasks",
        ],
    ),
    ("tests", "waifud-tests", &["waifud-api", "waifud-model"]),
    ("tests/features", "waifud-features", &["terraform-provider-waifud", "waifuctl", "waifud-model", "waifud-sim"]),
    (
        "tests/sim",
        "waifud-sim",
        &[
            "waifud-api",
            "waifud-backup",
            "waifud-common",
            "waifud-consensus",
            "waifud-control",
            "waifud-gossip",
            "waifud-hypervisor",
            "waifud-model",
            "waifud-net",
            "waifud-node",
            "waifud-storage",
            "waifud-tasks",
            "waifud-tests",
            "waifud-vms",
            "waifud-web",
        ],
    ),
    (
        "web",
        "waifud-web",
        &[
            "waifud-api",
            "waifud-cloudinit",
            "waifud-common",
            "waifud-consensus",
            "waifud-control",
            "waifud-import",
            "waifud-model",
            "waifud-tasks",
        ],
    ),
    ("web/api", "waifud-api", &["waifud-common", "waifud-model"]),
    ("web/import", "waifud-import", &["waifud-api", "waifud-common", "waifud-model"]),
];

/// External crates that only some of our crates may use directly, so that replacing one of them stays a local change.
const ALONE: &[(&str, &[&str])] = &[
    ("virt", &["waifud-hypervisor", "waifud-net"]),
    ("openraft", &["waifud-consensus"]),
    ("rusqlite", &["waifud-consensus"]),
    ("chitchat", &["waifud-gossip"]),
    ("axum", &["waifud-metadata", "waifud-node", "waifud-web"]),
    ("boringtun", &["waifud-mesh"]),
    ("prost", &["terraform-provider-waifud"]),
    ("redis", &["waifud-metadata"]),
    ("ring", &["waifud-backup", "waifud-gossip"]),
    ("rustic_core", &["waifud-backup"]),
    ("smoltcp", &["waifud-metadata"]),
];

/// Crates that the model must not use: it gets the time and new ids as arguments, and does no I/O. Its `clippy.toml`
/// keeps it from the clock and the files of jiff.
const IMPURE: &[&str] = &["futures", "rand", "time", "tokio", "tracing"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is in the repository").to_owned()
}

/// All files with one of these endings, without generated ones, by their paths below the root.
fn files(endings: &[&str]) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    walk(&root(), &mut |path| {
        let name = path.strip_prefix(root()).expect("below the root").to_string_lossy().into_owned();
        if endings.iter().any(|ending| name.ends_with(ending)) {
            found.insert(name, fs::read_to_string(path).expect("a text file"));
        }
    });
    assert!(!found.is_empty(), "no file ends in {endings:?}: the test reads the wrong directory");
    found
}

fn walk(directory: &Path, visit: &mut impl FnMut(&Path)) {
    for entry in fs::read_dir(directory).expect("a directory of the repository").flatten() {
        let generated = [".git", "target", "node_modules", "dist"];
        if generated.iter().any(|name| entry.file_name() == *name) {
            continue;
        }
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => walk(&entry.path(), visit),
            Ok(kind) if kind.is_file() => visit(&entry.path()),
            _ => {}
        }
    }
}

fn none(findings: &[String], rule: &str) {
    assert!(findings.is_empty(), "{rule}:\n{}", findings.join("\n"));
}

/// The number of lines before the unit tests, or 0 for files that contain only tests.
fn lines_of_code(path: &str, text: &str) -> usize {
    let tests_alone = path.ends_with("/tests.rs") || path.contains("/tests/") || path.starts_with("tests/tests/");
    let code = if tests_alone { "" } else { text.split("#[cfg(test)]\nmod ").next().unwrap_or(text) };
    code.lines().count()
}

#[test]
fn every_module_has_docs() {
    let findings: Vec<String> =
        files(&[".rs"]).into_iter().filter(|(_, text)| !text.starts_with("//! ")).map(|(path, _)| path).collect();
    none(&findings, "these do not open with `//!`");
}

#[test]
fn source_files_stay_short() {
    let findings: Vec<String> = files(&[".rs"])
        .iter()
        .map(|(path, text)| (path, lines_of_code(path, text)))
        .filter(|(_, lines)| *lines > MOST_LINES)
        .map(|(path, lines)| format!("{path}: {lines} lines"))
        .collect();
    none(&findings, "split these files");
}

#[test]
fn unit_tests_do_not_count_as_code() {
    assert_eq!(lines_of_code("a/src/b.rs", "//! B.\nfn b() {}\n\n#[cfg(test)]\nmod tests {\n}\n"), 3);
    assert_eq!(lines_of_code("a/src/b/tests.rs", "//! Tests.\n"), 0);
}

#[test]
fn file_names_are_specific() {
    let vague = ["common", "helper", "helpers", "misc", "util", "utils"];
    // The crate `waifud-common` has a file with a specific name for each mechanism.
    let specific = |path: &str| {
        let path = path.trim_prefix("consensus/common/");
        !path.split(['/', '.']).any(|part| vague.contains(&part))
    };
    let findings: Vec<String> =
        files(&[".rs", ".js", ".mjs", ".sh"]).into_keys().filter(|path| !specific(path)).collect();
    none(&findings, "these names do not describe the content");
}

#[test]
fn no_unfinished_work_markers() {
    // Split in two, so that the test does not find this line.
    let marks = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X"), concat!("HA", "CK")];
    let mut findings = Vec::new();
    for (path, text) in files(&[".rs", ".js", ".mjs", ".css", ".html", ".sh", ".toml", ".md", ".ci/run"]) {
        for (number, line) in text.lines().enumerate() {
            if line.split(|c: char| !c.is_alphanumeric()).any(|word| marks.contains(&word)) {
                findings.push(format!("{path}:{}: {}", number + 1, line.trim()));
            }
        }
    }
    none(&findings, "finish these or take them to the issues");
}

#[test]
fn no_file_contains_the_path_of_this_clone() {
    let root = root().to_string_lossy().into_owned();
    // The path of a clone directly below `/` is short and may occur in files with another meaning.
    if root.matches('/').count() < 2 {
        return;
    }
    let findings: Vec<String> =
        files(&[".rs", ".js", ".mjs", ".html", ".sh", ".toml", ".json", ".md", ".xml", ".ci/run"])
            .into_iter()
            .filter(|(_, text)| text.contains(&root))
            .map(|(path, _)| path)
            .collect();
    none(&findings, "these contain the path of this clone");
}

#[test]
fn scripts_are_strict_and_documented() {
    let findings: Vec<String> = files(&[".sh", ".ci/run"])
        .into_iter()
        // The system of apps has only busybox.
        .filter(|(path, _)| !path.starts_with("web/appliance/"))
        .filter(|(_, text)| !(text.starts_with("#!/usr/bin/env bash\n# ") && text.contains("\nset -euo pipefail\n")))
        .map(|(path, _)| path)
        .collect();
    none(&findings, "these need `#!/usr/bin/env bash`, a comment that describes them, and `set -euo pipefail`");
}

#[test]
fn top_level_has_only_agreed_entries() {
    let findings: Vec<String> = fs::read_dir(root())
        .expect("the repository")
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|name| !name.starts_with('.') && !TOP.contains(&name.as_str()))
        .collect();
    none(&findings, "these must not be at the top level");
}

/// The manifests of the workspace, by crate name.
fn manifests() -> BTreeMap<String, toml::Table> {
    files(&["Cargo.toml"])
        .into_iter()
        .filter(|(path, _)| path != "Cargo.toml")
        .map(|(path, text)| {
            let manifest: toml::Table = text.parse().unwrap_or_else(|error| panic!("{path}: {error}"));
            let name = manifest["package"]["name"].as_str().expect("a name").to_owned();
            (name, manifest)
        })
        .collect()
}

fn dependencies<'m>(manifest: &'m toml::Table, section: &str) -> BTreeMap<&'m str, &'m toml::Value> {
    let table = manifest.get(section).and_then(toml::Value::as_table);
    table.into_iter().flatten().map(|(name, value)| (name.as_str(), value)).collect()
}

#[test]
fn crates_have_only_allowed_dependencies() {
    let manifests = manifests();
    let ours: BTreeSet<&str> = GRAPH.iter().map(|(_, name, _)| *name).collect();
    let there: BTreeSet<&str> = manifests.keys().map(String::as_str).collect();
    assert_eq!(ours, there, "the crates of the workspace");
    let mut findings = Vec::new();
    for (directory, name, allowed) in GRAPH {
        assert!(root().join(directory).join("Cargo.toml").is_file(), "{name} is not in {directory}");
        let known = dependencies(&manifests[*name], "dependencies");
        let of_tests = dependencies(&manifests[*name], "dev-dependencies");
        for ours in known.keys().chain(of_tests.keys()).filter(|known| ours.contains(*known)) {
            if !allowed.contains(ours) {
                findings.push(format!("{name} depends on {ours}"));
            }
        }
        for (theirs, who) in ALONE {
            if known.contains_key(theirs) && !who.contains(name) && !directory.starts_with("tests") {
                findings.push(format!("{name} uses {theirs}, which only {who:?} may use"));
            }
        }
    }
    let model = dependencies(&manifests["waifud-model"], "dependencies");
    findings
        .extend(IMPURE.iter().filter(|name| model.contains_key(*name)).map(|name| format!("the model uses {name}")));
    none(&findings, "these dependencies are not allowed");
}

#[test]
fn top_folders_import_only_those_below_them() {
    let floors: [&[&str]; 4] = [&["gossip", "consensus"], &["web"], &["node", "ctl"], &["tests"]];
    let floor = |directory: &str| {
        let top = directory.split('/').next().unwrap_or_default();
        floors.iter().position(|floor| floor.contains(&top)).expect("a folder on a floor")
    };
    let mut findings = Vec::new();
    // Another test compares the graph with the manifests.
    for (directory, _, allowed) in GRAPH {
        let higher = GRAPH.iter().filter(|(other, name, _)| allowed.contains(name) && floor(other) > floor(directory));
        findings.extend(higher.map(|(other, _, _)| format!("{directory} imports {other}")));
    }
    none(&findings, "a top folder must not import a higher one");
}

#[test]
fn crates_inherit_versions_and_lints_from_the_workspace() {
    let mut findings = Vec::new();
    for (name, manifest) in &manifests() {
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            for (dependency, value) in dependencies(manifest, section) {
                if value.get("workspace").and_then(toml::Value::as_bool) != Some(true) {
                    findings.push(format!("{name}: {dependency} does not use the workspace's version"));
                }
            }
        }
        let lints = manifest.get("lints").and_then(|lints| lints.get("workspace")).and_then(toml::Value::as_bool);
        if lints != Some(true) {
            findings.push(format!("{name}: does not use the workspace's lints"));
        }
    }
    none(&findings, "define these in the workspace's Cargo.toml");
}

/// A field that is added to a command must be left out while it has its default, or the goldens of the log would change. So
/// this finds them all.
#[test]
fn new_fields_of_commands_have_a_feature_level() {
    let listed = include_str!("../../consensus/tests/state/golden/added_fields.txt");
    let sources = files(&[".rs"]);
    let mut findings = Vec::new();
    for (_, text) in sources.iter().filter(|(path, _)| path.starts_with("consensus/model/src/")) {
        let mut owner = "";
        let mut is_optional = false;
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
            let name_end = |text: &str| text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
            if let Some(rest) = line.strip_prefix("pub struct ").or(line.strip_prefix("pub enum ")) {
                owner = &rest[..name_end(rest)];
            } else if line.starts_with("#[") {
                is_optional |= line.contains("skip_serializing_if");
            } else if std::mem::take(&mut is_optional) {
                let field = line.trim_start_matches("pub ").split(':').next().unwrap_or_default();
                let path = format!("{owner}.{field}");
                if !listed.lines().any(|known| known == path) {
                    findings.push(path);
                }
            }
        }
    }
    none(
        &findings,
        "if a command can contain such a field, give it a level in model::level; then list it in added_fields.txt",
    );
}

#[test]
fn folders_of_the_web_crate_import_only_those_below_them() {
    let floors =
        ["caller", "forwarder", "problem", "app", "auth", "request", "view", "console", "ops", "objects", "routes"];
    let mut findings = Vec::new();
    for (path, text) in files(&[".rs"]) {
        let Some(folder) = path.strip_prefix("web/src/").and_then(|rest| rest.split(['/', '.']).next()) else {
            continue;
        };
        let Some(floor) = floors.iter().position(|known| *known == folder) else {
            findings.extend((folder != "lib").then(|| format!("{path} is on no floor")));
            continue;
        };
        let imports = text.split("\nuse crate::").skip(1).filter_map(|rest| rest.split(';').next());
        for root in imports.flat_map(first_segments).filter(|root| floors[floor + 1..].contains(&root.as_str())) {
            findings.push(format!("{path} imports {root}"));
        }
    }
    none(&findings, "imports must not form a cycle");
}

/// `a` and `d` for `{a::{b, c}, d}`.
fn first_segments(tree: &str) -> Vec<String> {
    let mut depth = 0;
    let outer: String = (tree.trim_prefix('{').chars())
        .filter(|c| {
            depth += i32::from(*c == '{') - i32::from(*c == '}');
            depth == 0
        })
        .collect();
    outer.split(',').filter_map(|path| path.trim().split("::").next()).map(str::to_owned).collect()
}
