//! Tests of the states and plans of objects, without a cluster.

use super::*;
use crate::{
    value::{object, unknown},
    vm::tests::config,
};
use serde_json::{Value, json};

fn kind(name: &str) -> &'static Setting {
    SETTINGS.iter().find(|setting| setting.name() == name).unwrap()
}

/// The request and the planned id for a change from a state to a configuration.
fn change(name: &str, prior: Value, values: Value) -> (Value, Value) {
    let (setting, prior) = (kind(name), config(kind(name), prior));
    let planned = setting.planned(Some(&prior), &config(setting, values));
    (setting.request(Some(&prior), &planned).unwrap().into(), planned["id"].clone())
}

#[test]
fn no_field_has_a_name_that_is_taken() {
    let taken = ["id", configured::NAME, "count", "for_each", "provider", "depends_on", "lifecycle", "connection"];
    for field in SETTINGS.iter().flat_map(|setting| &setting.fields) {
        assert!(!taken.contains(&field.name.as_str()), "{}", field.name);
    }
}

#[test]
fn only_removed_attributes_are_reset() {
    let mut prior = json!({ "id": "a", "name": "a", "location": "/a", "secret": "s", "rate": "1M", "region": "eu" });
    assert_eq!(change("backup_target", prior.clone(), json!({ "name": "a" })), (json!({ "name": "a" }), json!("a")));
    prior["configured"] = json!(["name", "location", "secret", "rate"]);
    assert_eq!(change("backup_target", prior, json!({ "name": "a" })).0, json!({ "name": "a", "rate": null }));
}

#[test]
fn other_key_leaves_the_old_keys_behind() {
    let prior = json!({ "id": "db", "vm": "db", "every": "1h" });
    let wanted = json!({ "labels": { "app": "db" }, "every": "1h" });
    assert_eq!(change("snapshot_schedule", prior, wanted.clone()), (wanted, unknown()));
}

#[test]
fn empty_text_clears_a_field_and_a_secret() {
    let (request, _) = change("alerts", json!({ "id": "default" }), json!({ "mail_to": "", "mail_server": "" }));
    assert_eq!(request, json!({ "mail_to": null, "mail_server": "" }));
}

#[test]
fn import_leaves_out_cloud_init_documents() {
    let found =
        json!({ "name": "default", "revision": "1", "spec": { "user_data": "x" }, "secrets": [], "status": {} });
    let state = kind("cloud_init").state(&serde_json::from_value(found).unwrap(), &Object::new(), |_| false);
    assert_eq!(state, object(json!({ "id": "default", "user_data": null, "vendor_data": null })));
}

#[test]
fn invalid_values_are_named() {
    for (name, field, value) in [("sso", "rules", "admins"), ("sso", "rules", "[{}]"), ("cluster", "count_memory", "x")]
    {
        let error = kind(name).validate(&config(kind(name), json!({ field: value }))).unwrap_err();
        assert!(error.text.starts_with(field), "{error}");
    }
}
