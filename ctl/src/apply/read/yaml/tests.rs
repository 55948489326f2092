//! Tests of the YAML reader.

use super::*;
use serde_json::json;

fn one(text: &str) -> Tree {
    let mut trees = read("a.yaml", text).unwrap();
    assert_eq!(trees.len(), 1, "{trees:?}");
    trees.remove(0)
}

#[test]
fn scalars_follow_the_core_schema() {
    let tree =
        one("a: [1, -2, +3, 0x10, 0o17, 1.5, 1e3, .5, ~, true, no, 4G, 1.2.3.4, '5', \"6\", !!str 7, 2026-01-01]\n");
    let values =
        json!([1, -2, 3, 16, 15, 1.5, 1000.0, 0.5, null, true, "no", "4G", "1.2.3.4", "5", "6", "7", "2026-01-01"]);
    assert_eq!(tree.value["a"], values);
}

#[test]
fn source_of_numbers_is_kept() {
    let tree = one("name: 007\nlabels: {a: 1.10, b: text, c: ~}\n");
    let written: Vec<_> = tree.written.iter().map(|(path, text)| format!("{}={text}", path.join("."))).collect();
    assert_eq!(written, ["labels.a=1.10", "labels.c=~", "name=007"]);
}

#[test]
fn documents_have_line_numbers() {
    let trees = read("a.yaml", "# first\na: 1\nb:\n  - x\n  - c: 2\n---\n---\n- a: 3\n").unwrap();
    assert_eq!(trees.len(), 2);
    let line =
        |tree: usize, path: &[&str]| trees[tree].line(&path.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>());
    assert_eq!(line(0, &["a"]), Some(2));
    assert_eq!(line(0, &["b"]), Some(3));
    assert_eq!(line(0, &["b", "1", "c"]), Some(5));
    assert_eq!(line(0, &["b", "1", "nope"]), Some(5));
    assert_eq!(line(1, &["0", "a"]), Some(8));
}

#[test]
fn user_data_mapping_keeps_its_source_text() {
    let text = "\
name: a
user_data:
  # why
  write_files:
    - path: /x   # here
      permissions: 0644
      content: |
        yes

        no
  runcmd: [ [a, b],
    'c' ]

# the next field
cpus: 2
network_config: {version: 2}
";
    let tree = one(text);
    let config = "\
#cloud-config
# why
write_files:
  - path: /x   # here
    permissions: 0644
    content: |
      yes

      no
runcmd: [ [a, b],
  'c' ]
";
    assert_eq!(tree.value["user_data"], json!(config));
    assert_eq!(tree.value["network_config"], json!("{version: 2}\n"));
    assert_eq!(tree.value["cpus"], json!(2));
    assert_eq!(one("user_data: {base64: AAAA}\n").value["user_data"], json!({ "base64": "AAAA" }));
    assert_eq!(one("user_data: |\n  #!/bin/sh\n  date\n").value["user_data"], json!("#!/bin/sh\ndate\n"));
    assert_eq!(one("user_data: {}\nnetwork_config: {}\n").value, json!({ "user_data": null, "network_config": null }));
}

#[test]
fn comments_above_user_data_are_part_of_it() {
    for (above, wanted) in [
        ("  ## template: jinja\n  #cloud-config\n", "## template: jinja\n#cloud-config\n"),
        ("  ## template: jinja\n", "## template: jinja\n#cloud-config\n"),
        ("\n  # the shop\n\n", "#cloud-config\n# the shop\n\n"),
        ("# not indented\n", "#cloud-config\n# not indented\n"),
        ("", "#cloud-config\n"),
    ] {
        let tree = one(&format!("user_data:\n{above}  runcmd:\n    - date\n"));
        assert_eq!(tree.value["user_data"], json!(format!("{wanted}runcmd:\n  - date\n")), "{above:?}");
    }
}

#[test]
fn user_data_can_use_aliases_and_merge_keys() {
    let own = "x-base: &f\n  owner: root:root\nwrite_files:\n  - <<: *f\n    path: /a\n";
    let indented: String = own.lines().map(|line| format!("  {line}\n")).collect();
    assert_eq!(one(&format!("user_data:\n{indented}")).value["user_data"], json!(format!("#cloud-config\n{own}")));
    let text = "\
base: &base
  packages: &p [nginx, 'a, b', 0644]
  when: 2026-01-01
  who: &w
    name: root:root
a:
  user_data: &u
    packages: *p
    write_files:
    - <<: *w
      path: /a
b: {user_data: {<<: *base, packages: *p}}
c: {user_data: *u}
d: {user_data: *base}
";
    let tree = one(text);
    let list = r#"[nginx, "a, b", 0644]"#;
    let base = format!(r#"{{packages: {list}, when: 2026-01-01, who: {{name: "root:root"}}}}"#);
    let of_a = format!("#cloud-config\npackages: {list}\nwrite_files:\n- <<: {{name: \"root:root\"}}\n  path: /a\n");
    assert_eq!(tree.value["a"]["user_data"], json!(of_a));
    assert_eq!(tree.value["b"]["user_data"], json!(format!("#cloud-config\n{{<<: {base}, packages: {list}}}\n")));
    assert_eq!(tree.value["c"]["user_data"], json!(of_a));
    assert_eq!(tree.value["d"]["user_data"], json!(format!("#cloud-config\n{base}\n")));
}

#[test]
fn merge_keys_copy_fields() {
    let tree =
        one("- &a {cpus: 1, name: a}\n- &b {disk: 5G, cpus: 2}\n- {cpus: 4, <<: *a}\n- {<<: [*a, *b], name: c}\n");
    assert_eq!(tree.value[2], json!({ "cpus": 4, "name": "a" }));
    assert_eq!(tree.value[3], json!({ "cpus": 1, "disk": "5G", "name": "c" }));
}

#[test]
fn aliases_are_resolved() {
    assert_eq!(one("a: &x {k: [1]}\nb: *x\n").value, json!({ "a": { "k": [1] }, "b": { "k": [1] } }));
}

#[test]
fn parse_errors_have_line_numbers() {
    for (text, line, words) in [
        ("a: 1\nb: [1\n", 2, ""),
        ("a: 1\na: 2\n", 2, "twice"),
        ("a: 1\n<<: 5\n", 2, "needs a mapping"),
        ("a: 1\n[x]: 2\n", 2, "one word"),
        ("a: *b\n", 1, ""),
    ] {
        let fault = read("a.yaml", text).unwrap_err();
        assert!(fault.what.contains(words), "{fault}");
        assert_eq!(fault.line, Some(line), "{fault}");
    }
    let mut bomb = "a: &a0 [1]\n".to_owned();
    for n in 1..40 {
        bomb.push_str(&format!("b{n}: &a{n} [{0}, {0}]\n", format!("*a{}", n - 1)));
    }
    assert!(read("a.yaml", &bomb).unwrap_err().what.contains("values"));
    assert!(
        read("a.yaml", &format!("{}{}", "[".repeat(DEPTH_MAX + 1), "]".repeat(DEPTH_MAX + 1)))
            .unwrap_err()
            .what
            .contains("deeply")
    );
}
