//! Tests of the default vendor-data. The script for the guest agent runs with a fake `apt-get`.

use super::*;
use crate::{
    Documents,
    instance::tests::{data, sample},
};
use std::{fs, path::PathBuf, process::Command};

fn rendered(instance: &Instance) -> String {
    String::from_utf8(render(instance).into_owned()).unwrap()
}

/// The parts as cloud-init reads them: headers and contents.
fn parts(text: &str) -> Vec<(&str, &str)> {
    let (head, rest) = text.split_once("\n\n").unwrap();
    assert_eq!(head, format!("Content-Type: multipart/mixed; boundary=\"{BOUNDARY}\"\nMIME-Version: 1.0"));
    let delimiter = format!("--{BOUNDARY}");
    let rest = rest.strip_suffix("--\n").unwrap();
    rest.split(&delimiter).filter_map(|part| part.trim_start().split_once("\n\n")).collect()
}

#[test]
fn default_has_report_and_three_scripts() {
    let text = rendered(&sample());
    let parts = parts(&text);
    let names: Vec<_> = parts.iter().map(|(head, _)| head.split('"').nth(1).unwrap()).collect();
    assert_eq!(
        names,
        ["waifud-report", "waifud-search-domain", "waifud-guest-agent", "waifud-machine-id", "waifud-new-memory"]
    );
    assert!(parts[0].0.starts_with("Content-Type: text/cloud-config\n"));
    // The newline before a boundary belongs to the boundary.
    let report =
        "#cloud-config\nphone_home: {url: 'http://169.254.169.254/waifud/cloud-init-done', post: all, tries: 10}";
    assert_eq!(parts[0].1.trim_end(), report);
    // Any key other than the URL would be merged into the user's own `phone_home`.
    assert!(crate::user_data::check(report.as_bytes()).unwrap().warnings.is_empty());
    for (head, script) in &parts[1..] {
        assert!(head.starts_with("Content-Type: text/x-shellscript\n") && script.starts_with("#!/bin/sh\n"), "{head}");
        assert!(script.trim_end().ends_with("\nexit 0"), "cloud-init would report a failure");
        assert!(!script.contains("\"@"), "a placeholder is left in {script}");
    }
    assert!(parts[1].1.contains("= \"52:54:0a:4d:02:0e\"") && parts[1].1.contains(" \"waifu.internal\"\n"));
}

#[test]
fn own_network_config_leaves_out_report_and_search_domain() {
    let mut vm = sample();
    vm.cloud_init.network_config = data("version: 2\n");
    let text = rendered(&vm);
    let parts = parts(&text);
    assert!(parts.len() == 3 && parts[0].0.contains("guest-agent") && parts[1].0.contains("machine-id"), "{text}");
    vm.defaults.vendor_data = data("#!/bin/sh\n");
    assert_eq!(rendered(&vm), "#!/bin/sh\n", "the cluster's own vendor-data is unchanged");
}

#[test]
fn openstack_has_the_same_vendor_data() {
    let documents = Documents::render(&sample());
    let json = documents.openstack("/openstack/latest/vendor_data.json").unwrap();
    let json: serde_json::Value = serde_json::from_slice(json.bytes()).unwrap();
    assert_eq!(json, serde_json::json!({"cloud-init": rendered(&sample())}));
}

/// A guest in which `apt-get` finds the package only after an update, and only if there is a mirror.
struct Guest(PathBuf);

impl Guest {
    fn new(name: &str, programs: &[&str]) -> Self {
        let path = std::env::temp_dir().join(format!("waifud-agent-{name}-{}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        let fake = "#!/bin/sh\n[ \"$1\" = -qq ] && shift\nwhile [ \"$1\" = -o ]; do shift 2; done\n\
                    echo \"$1\" >> \"$STATE/log\"\n[ -n \"$MIRROR\" ] || exit 100\ncase \"$1\" in\n\
                    update) : > \"$STATE/lists\" ;;\n--download-only) [ -e \"$STATE/lists\" ] ;;\nesac\n";
        let guest = Self(path);
        guest.add("timeout", "#!/bin/sh\nshift\nexec \"$@\"\n");
        programs.iter().for_each(|program| guest.add(program, fake));
        guest
    }

    /// Another process writes the program: a file that this one had open could not be executed while another test starts
    /// a process, which inherits it for a moment.
    fn add(&self, program: &str, text: &str) {
        let write = "printf %s \"$1\" > \"$0\" && chmod +x \"$0\"";
        let written = Command::new("/bin/sh").args(["-c", write]).arg(self.0.join(program)).arg(text).status();
        assert!(written.unwrap().success());
    }

    /// Runs the script, which must succeed, and returns the calls of `apt-get`.
    fn boot(&self, mirror: &str) -> String {
        let mut script = Command::new("/bin/sh");
        script.args(["-c", GUEST_AGENT]).env("PATH", &self.0).env("STATE", &self.0).env("MIRROR", mirror);
        let output = script.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        fs::read_to_string(self.0.join("log")).unwrap_or_default().replace('\n', " ")
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

#[test]
fn guest_agent_is_installed_only_if_missing_and_possible() {
    let install = "--download-only update --download-only --no-install-recommends ";
    assert_eq!(Guest::new("missing", &["apt-get"]).boot("yes"), install);
    assert_eq!(Guest::new("offline", &["apt-get"]).boot(""), "--download-only update ");
    assert_eq!(Guest::new("there", &["apt-get", "qemu-ga"]).boot("yes"), "");
    assert_eq!(Guest::new("other", &[]).boot("yes"), "", "another distribution");
}
