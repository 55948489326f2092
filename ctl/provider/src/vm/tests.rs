//! Tests of the states and plans of VMs, without a cluster.

use super::{Vm, values::*};
use crate::{
    resource::Resource,
    value::{Object, object, unknown},
};
use serde_json::{Value, json};
use waifud_api::{
    setting::VmSetting,
    user_data::{UserDataIn, UserDataInfo},
    vm,
};
use waifud_model::{cloud_init::instance_id, ids::VmId, settings::SETTINGS, size::ByteSize};

const SCRIPT: &str = "#!/bin/sh\necho secret\n";

/// A configuration as OpenTofu sends it, with null for all other attributes.
pub(crate) fn config(resource: &impl Resource, values: Value) -> Object {
    let mut config: Object = resource.attributes().into_iter().map(|attribute| (attribute.name, Value::Null)).collect();
    config.extend(object(values));
    config
}

fn web() -> vm::Vm {
    let id = VmId::from_random([7; 16]);
    let script = UserDataIn::new(SCRIPT.into()).unwrap();
    serde_json::from_value(json!({
        "id": id, "guest_id": id, "name": "web", "node": "n2", "desired": "stopped", "phase": "live",
        "status": { "state": "stopped", "since": null, "pending": false },
        "cpus": 2, "memory": 1 << 30, "disk": 1 << 30, "disks": { "data": 1 << 30 },
        "template": { "name": "debian-13", "version": "af".repeat(32) },
        "ip": "10.77.2.14", "mac": "52:54:0a:4d:02:0e", "labels": {}, "restart": "on_failure", "cpu_model": "host",
        "ssh_keys": ["ssh-ed25519 AAAA me"], "user_data": UserDataInfo::from(&script.0),
        "instance_id": instance_id(id, 3), "generation": 1, "created_at": "2025-10-09T08:53:20.000Z",
    }))
    .unwrap()
}

fn imported() -> Object {
    state(&web(), &Object::new())
}

/// The attributes that a plan changes.
fn plan(values: Value, changed: &[&str]) -> Value {
    let prior = imported();
    let planned = planned_change(&prior, &config(&Vm, values), changed.iter().map(|name| (*name).to_owned()).collect());
    planned.into_iter().filter(|(name, value)| prior[name] != *value).collect()
}

#[test]
fn every_setting_is_an_attribute_of_its_type() {
    let attributes = attributes();
    let find = |name: &str| attributes.iter().find(|attribute| attribute.name == name);
    assert!(SETTINGS.iter().all(|setting| find(setting.name).is_some()));
    for VmSetting { name, default, .. } in VmSetting::all() {
        assert_eq!(std::mem::discriminant(&find(&name).unwrap().empty()), std::mem::discriminant(&default), "{name}");
    }
}

#[test]
fn import_reads_everything_back_except_secrets() {
    let state = imported();
    assert!(!json!(state).to_string().contains("secret"));
    for (name, value) in state.iter().filter(|(name, _)| *name != "user_data") {
        assert!(!value.is_null() && has(&web(), name, value), "{name}: {value}");
    }
}

#[test]
fn refresh_keeps_spellings_that_the_vm_matches() {
    let spelled = object(json!({
        "memory": "1024M", "template": "debian-13", "restart": "on-failure", "disks": { "data": "1Gi" }, "expires": "2h",
        "ssh_keys": ["ssh-ed25519 AAAA me\n"], "user_data": "\u{feff}\n  #!/bin/sh\n  echo secret\n", "network_config": "",
        "wait_for": "ip",
    }));
    let state = state(&web(), &spelled);
    spelled.iter().for_each(|(name, value)| assert_eq!(&state[name], value, "{name}"));
}

#[test]
fn refresh_shows_drift() {
    let mut vm = web();
    vm.disk = ByteSize::gib(2);
    vm.user_data = None;
    let before = json!({ "disk": "1G", "user_data": SCRIPT, "node": "n1", "name": "old", "template": "other" });
    let state = state(&vm, &object(before));
    let shown = ["disk", "user_data", "node", "name"].map(|name| state[name].as_str().unwrap());
    assert_eq!(shown, ["2G", "", "n2", "web"]);
    assert_eq!(state["template"], "other", "drift of the template must not lead to a reinit");
}

#[test]
fn plan_is_empty_without_changed_fields() {
    let values = json!({ "name": "web", "node": "n1", "memory": "1024M", "user_data": SCRIPT, "wait_for": "ssh" });
    assert_eq!(plan(values, &[]), json!({}));
}

#[test]
fn second_plan_agrees_with_the_first() {
    let first = plan(json!({ "user_data": unknown(), "wait_for": "ip" }), &[]);
    assert_eq!(first, json!({ "user_data": unknown() }));

    let (prior, wanted, mut vm) = (imported(), config(&Vm, json!({ "disk": "2G", "memory": "1024M" })), web());
    assert!(overtaken(&vm, &prior, &wanted).is_empty());
    vm.disk = ByteSize::gib(2);
    assert_eq!(Vec::from_iter(overtaken(&vm, &prior, &wanted)), ["disk"]);
}

#[test]
fn change_keeps_the_id_and_the_addresses() {
    assert_eq!(
        plan(json!({ "name": "shop", "cpus": 4, "node": "n1" }), &["name", "cpus"]),
        json!({ "name": "shop", "cpus": 4 })
    );
}

#[test]
fn maximum_follows_the_memory_unless_it_is_given() {
    assert_eq!(plan(json!({ "memory": "8G" }), &["memory"]), json!({ "memory": "8G", "memory_max": unknown() }));
    assert_eq!(plan(json!({ "memory": "8G", "memory_max": "" }), &["memory"]), json!({ "memory": "8G" }));
}

#[test]
fn longer_life_is_a_change_with_a_new_time() {
    let mut vm = web();
    vm.expires_at = Some(vm.created_at.0.plus(std::time::Duration::from_hours(1)).into());
    assert_eq!(["1h", "1m", "30d", "never"].map(|life| has(&vm, "expires", &json!(life))), [true, true, false, false]);
    assert_eq!(plan(json!({ "expires": "30d" }), &["expires"]), json!({ "expires": "30d", "expires_at": unknown() }));
}

#[test]
fn unknown_values_stay_in_the_plan() {
    let values = json!({ "labels": { "a": "b", "c": unknown() } });
    assert_eq!(plan(values.clone(), &[]), values);
    assert!(validate(&config(&Vm, json!({ "name": unknown(), "memory": unknown() }))).is_ok());
}

#[test]
fn only_the_option_allows_a_new_root_disk() {
    let needs = |template, option| {
        needs_reinit(&web(), &config(&Vm, json!({ "template": template, "on_template_change": option })))
    };
    assert!(needs(json!("other"), json!("reinit")) && needs(unknown(), json!("reinit")));
    assert!(!needs(json!("other"), json!(null)) && !needs(json!("debian-13"), json!("reinit")));
    assert!(!needs(json!(null), json!("reinit")));
}

#[test]
fn invalid_values_are_named() {
    for (name, value) in [("memory", "512"), ("wait_for", "gone"), ("restart", "sometimes"), ("name", "a b")] {
        let error = validate(&config(&Vm, json!({ name: value }))).unwrap_err();
        assert!(error.text.starts_with(name), "{error}");
    }
}
