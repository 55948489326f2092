//! Checks that all errors are reported at once, the precedence of the sources, and that the example file is valid.

use super::*;
use expect_test::{Expect, expect};
use std::path::Path;

fn check(text: &str, variables: &[(&str, &str)], flags: &[(&str, &str)], expected: &Expect) {
    let lookup = |name: &str| variables.iter().find(|(n, _)| *n == name).map(|(_, v)| (*v).to_owned());
    let flags = flags
        .iter()
        .map(|(flag, text)| Given {
            key: KEYS.iter().find(|k| k.flag() == *flag).unwrap(),
            place: Place::Flag((*flag).to_owned()),
            text: (*text).to_owned(),
        })
        .collect();
    let output = match parse(Path::new("waifud.toml"), text, Given::from_variables(lookup), flags) {
        Ok(config) => format!("{config:#?}\n"),
        Err(errors) => errors.iter().map(|e| format!("{e}\n")).collect(),
    };
    expected.assert_eq(&output);
}

#[test]
fn all_errors_are_reported_at_once() {
    let text = r#"
[node]
memroy = "4G"
memory = "lots"
cpus = -1
data_dir = "relative/path"

[api]
listen = "7443"

[hypervisor]
shutdown_grace = "soon"

[nodes]
x = 1

[network]
cidr = "10.77.0.0"
mtu = 12
no_masquerade = "192.168.0.0/16"
"#;
    check(
        text,
        &[("WAIFUD_NODE_DISK", "big"), ("WAIFUD_OTHER", "left alone")],
        &[("listen", "nowhere")],
        &expect![[r#"
            waifud.toml:3: [node] has no key "memroy"; did you mean "memory"?
            waifud.toml:4: [node] memory: "lots" is not a size; write a number with K, M, G or T, for example 512M or 10G
            waifud.toml:5: [node] cpus: "-1" is not a number of CPUs
            waifud.toml:6: [node] data_dir: "relative/path" is not an absolute path
            waifud.toml:9: [api] listen: "7443" is not an address with a port, for example 0.0.0.0:7443
            waifud.toml:12: [hypervisor] shutdown_grace: "soon" is not a time, for example 500ms, 30s or 10min
            waifud.toml:14: there is no section [nodes]; did you mean "node"?
            waifud.toml:18: [network] cidr: "10.77.0.0" is not a network, for example 10.77.0.0/16
            waifud.toml:19: [network] mtu: 12 is outside 576 to 9216
            waifud.toml:20: [network] no_masquerade: expected an array, for example ["CIDR"]
            WAIFUD_NODE_DISK: "big" is not a size; write a number with K, M, G or T, for example 512M or 10G
            --listen: "nowhere" is not an address with a port, for example 0.0.0.0:7443
        "#]],
    );
}

#[test]
fn toml_syntax_error_is_reported_with_its_line() {
    check(
        "[node]\nname = \"n1\n",
        &[],
        &[],
        &expect![[r#"
        waifud.toml:2: invalid basic string, expected `"`
    "#]],
    );
}

#[test]
fn contradictions_are_found() {
    let text = "[api]\ntls_cert = \"/a\"\n[cluster]\nheartbeat = \"1s\"\n[network]\ncidr = \"8.8.0.0/16\"\n[node]\nadvertise = \"0.0.0.0:7443\"\n";
    check(
        text,
        &[],
        &[],
        &expect![[r#"
        configuration: [api] tls_cert and tls_key must be given together
        configuration: [cluster] election_max must be at least twice the heartbeat, or every lost packet makes an election
        configuration: [network] cidr: 8.8.0.0/16 is not for private use; take a network within 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16
        configuration: [node] advertise must be an address and port that peers can reach, not 0.0.0.0 or port 0
    "#]],
    );
}

#[test]
fn each_time_of_the_cluster_can_be_set_alone() {
    for (line, expected) in [("heartbeat = \"125ms\"", [125, 250, 500]), ("election_max = \"250ms\"", [125, 125, 250])]
    {
        let cluster = parse(Path::new("f"), &format!("[cluster]\n{line}\n"), Vec::new(), Vec::new()).unwrap().cluster;
        assert_eq!(
            [cluster.heartbeat, cluster.election_min, cluster.election_max].map(|time| time.as_millis()),
            expected
        );
    }
}

#[test]
fn given_time_of_the_cluster_is_never_shortened() {
    let variable = |name: &str| (name == "WAIFUD_CLUSTER_ELECTION_MIN").then(|| "250ms".to_owned());
    for (line, variables) in [("election_min = \"250ms\"", Vec::new()), ("", Given::from_variables(variable))] {
        let text = format!("[cluster]\nelection_max = \"400ms\"\n{line}\n");
        let cluster = parse(Path::new("f"), &text, variables, Vec::new()).unwrap().cluster;
        assert_eq!([cluster.heartbeat, cluster.election_min].map(|time| time.as_millis()), [200, 250]);
    }
}

#[test]
fn slower_heartbeat_delays_elections() {
    let text = "[cluster]\nheartbeat = \"1s\"\nelection_max = \"3s\"\n";
    let config = parse(Path::new("f"), text, Vec::new(), Vec::new()).unwrap();
    assert!(config.cluster.election_min >= config.cluster.heartbeat);
}

#[test]
fn flags_override_variables_and_variables_override_the_file() {
    let read = |variables: &[(&str, &str)], flags: &[(&str, &str)]| {
        let lookup = |name: &str| variables.iter().find(|(n, _)| *n == name).map(|(_, v)| (*v).to_owned());
        let flags = flags
            .iter()
            .map(|(flag, text)| Given {
                key: KEYS.iter().find(|k| k.flag() == *flag).unwrap(),
                place: Place::Flag((*flag).to_owned()),
                text: (*text).to_owned(),
            })
            .collect();
        parse(Path::new("f"), "[node]\nname = \"file\"\n", Given::from_variables(lookup), flags)
            .unwrap()
            .node
            .name
            .unwrap()
    };
    assert_eq!(read(&[], &[]).as_str(), "file");
    assert_eq!(read(&[("WAIFUD_NODE_NAME", "variable")], &[]).as_str(), "variable");
    assert_eq!(read(&[("WAIFUD_NODE_NAME", "variable")], &[("name", "flag")]).as_str(), "flag");
}

#[test]
fn lists_in_variables_are_separated_by_commas() {
    let lookup =
        |name: &str| (name == "WAIFUD_NETWORK_NO_MASQUERADE").then(|| "192.168.0.0/16, 172.16.0.0/12".to_owned());
    let config = parse(Path::new("f"), "", Given::from_variables(lookup), Vec::new()).unwrap();
    assert_eq!(config.network.no_masquerade.len(), 2);
}

/// In an example, the settings are commented out.
fn uncommented(example: &str) -> String {
    example
        .lines()
        .map(|line| line.strip_prefix("# ").filter(|rest| rest.contains(" = ")).unwrap_or(line))
        .flat_map(|line| [line, "\n"])
        .collect()
}

#[test]
fn released_settings_are_still_accepted() {
    let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released/4fdd1a4/waifud.example.toml");
    let settings = uncommented(&std::fs::read_to_string(&file).unwrap());
    assert!(settings.lines().filter(|line| line.starts_with(char::is_alphabetic)).count() > 20, "{settings}");
    parse(&file, &settings, Vec::new(), Vec::new()).unwrap();
}

/// The example shows every setting with its default, so that it can be used as it is.
#[test]
fn example_file_matches_the_default_configuration() {
    let example = include_str!("../../docs/waifud.example.toml");
    let uncommented = uncommented(example);
    for key in KEYS {
        assert!(
            uncommented.lines().any(|line| line.starts_with(&format!("{} = ", key.name))),
            "{} is missing in the example",
            key.path()
        );
    }
    assert_eq!(parse(Path::new("example"), example, Vec::new(), Vec::new()), Ok(Config::default()));
    parse(Path::new("example"), &uncommented, Vec::new(), Vec::new()).unwrap();
}

#[test]
fn size_without_unit_is_refused() {
    check(
        "[node]\nmemory = 16\ndisk = \"200\"\ndisk_reserve = 2048\n[images]\nmax_size = 68719476736\n",
        &[],
        &[],
        &expect![[r#"
            waifud.toml:2: [node] memory: 16 without a unit means bytes; write 16G, or 16M
            waifud.toml:3: [node] disk: 200 without a unit means bytes; write 200G, or 200M
            waifud.toml:4: [node] disk_reserve: 2048 without a unit means bytes; write 2048M
        "#]],
    );
}

#[test]
fn file_is_read_in_the_encodings_of_editors() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "[node]\r\nname = \"n1\"\r\n";
    let utf16: Vec<u8> = [0xff, 0xfe].into_iter().chain(text.encode_utf16().flat_map(u16::to_le_bytes)).collect();
    for bytes in [[b"\xef\xbb\xbf", text.as_bytes()].concat(), utf16] {
        std::fs::write(file.path(), bytes).unwrap();
        let config = load(Some(file.path()), Vec::new(), Vec::new()).unwrap();
        assert_eq!(config.node.name.unwrap().as_str(), "n1");
    }
    std::fs::write(file.path(), b"[node]\nname = \"K\xe4se\"\n").unwrap();
    let error = load(Some(file.path()), Vec::new(), Vec::new()).unwrap_err();
    assert!(waifud_common::causes::chain(&error).ends_with("line 2 is not UTF-8: save the file as UTF-8"));
    std::fs::write(file.path(), "[node]\nname =\u{a0}\"n1\"\n").unwrap();
    assert!(load(Some(file.path()), Vec::new(), Vec::new()).unwrap_err().to_string().contains("a no-break space"));
}

#[test]
fn flag_names_are_unique() {
    let mut flags: Vec<_> = KEYS.iter().map(Key::flag).collect();
    flags.sort();
    flags.dedup();
    assert_eq!(flags.len(), KEYS.len());
    assert_eq!(KEYS[1].flag(), "data-dir");
    assert_eq!(KEYS[1].variable(), "WAIFUD_NODE_DATA_DIR");
}
