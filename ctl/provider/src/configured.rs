//! Remembers which attributes a configuration sets, so that one that is removed can return to its default. Pure.
//!
//! The record is an attribute, and no private state. OpenTofu stores nothing from a plan without changes, so a private record would
//! miss an attribute that is added with the value that it has. An import and a state of 0.4.0 must have an empty plan, so they get
//! their record with their first change.

use crate::{
    protocol::Attribute,
    schema::LIST,
    value::{Object, is_known, unknown},
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub(crate) const NAME: &str = "configured";

pub(crate) type Names<'a> = BTreeSet<&'a str>;

pub(crate) fn attribute() -> Attribute {
    Attribute::result(NAME, LIST, "The attributes that the configuration had at the last change.")
}

/// The attributes that a configuration sets.
fn set_in(config: &Object) -> Names<'_> {
    config.iter().filter(|(_, value)| !value.is_null()).map(|(name, _)| name.as_str()).collect()
}

/// The record of a state or a plan. An apply reads the plan's, because its own configuration disregards `ignore_changes`.
pub(crate) fn recorded(state: &Object) -> Names<'_> {
    state.get(NAME).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

/// The attributes that were added or removed. None if the state has no record.
pub(crate) fn changed<'a>(prior: &'a Object, config: &'a Object) -> Names<'a> {
    if prior[NAME].is_null() { Names::new() } else { &recorded(prior) ^ &set_in(config) }
}

/// The attributes that a plan has taken out of the record.
pub(crate) fn removed<'a>(prior: &'a Object, planned: &'a Object) -> Names<'a> {
    &recorded(prior) - &recorded(planned)
}

/// Adds the record to a plan that changes something. It is a change by itself if it concerns an attribute that can be reset.
pub(crate) fn record(
    mut planned: Object,
    prior: Option<&Object>,
    config: &Object,
    is_reset: impl Fn(&str) -> bool,
) -> Object {
    if prior.is_none_or(|prior| planned != *prior || changed(prior, config).into_iter().any(is_reset)) {
        // An unknown value may turn out to be null, or to change nothing.
        planned[NAME] = if config.values().all(is_known) { json!(set_in(config)) } else { unknown() };
    }
    planned
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::object;

    #[test]
    fn record_is_a_change_only_where_it_matters() {
        let plan = |before: Value, config: Value| {
            let prior = object(json!({ NAME: before }));
            record(prior.clone(), Some(&prior), &object(config), |name| name == "cpus")[NAME].clone()
        };
        assert_eq!(plan(json!(null), json!({ "cpus": 2 })), json!(null));
        assert_eq!(plan(json!(["disk"]), json!({ "disk": null })), json!(["disk"]));
        assert_eq!(plan(json!(["disk"]), json!({ "cpus": 2 })), json!(["cpus"]));
        assert_eq!(plan(json!(["cpus"]), json!({ "cpus": null })), json!([]));
        assert_eq!(plan(json!([]), json!({ "cpus": unknown() })), unknown());
    }
}
