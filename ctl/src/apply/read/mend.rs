//! Accepts values in the spellings that other commands print and accept, and explains the others in the file's terms.
//!
//! The spelling that a field needs comes from serde's error, so new fields need nothing here.

use super::tree::Tree;
use serde_json::{Number, Value, json};
use waifud_model::{firewall::selector, forward::network, vm_setting_names};

/// What became of a value that its field does not accept.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Mended {
    /// It has the right spelling now.
    Accepted,
    /// It was replaced, so that the rest can be parsed. The message says what is wrong with it.
    Refused(String),
}

/// Changes the value at `path` after the error `why`. Returns none if nothing can be done; the value is unchanged then.
pub(super) fn mend(tree: &mut Tree, path: &[String], why: &str) -> Option<Mended> {
    let written = tree.written.get(path).cloned();
    let value = tree.at(path)?;
    if let Value::String(text) = &*value {
        *value = respelled(text, why)?;
        return Some(Mended::Accepted);
    }
    let kind = match value {
        _ if !why.ends_with("expected a string") => return None,
        Value::Number(_) => "a number",
        Value::Bool(_) => "true or false",
        Value::Null => {
            *value = Value::from("x");
            return Some(Mended::Refused("it has no value".to_owned()));
        }
        _ => return None,
    };
    let text = written.unwrap_or_else(|| value.to_string());
    let message = format!("{text} without quotes is {kind}; write \"{text}\"");
    *value = Value::String(text);
    Some(Mended::Refused(message))
}

/// Lists the plain settings of a VM with their defaults in JSON.
macro_rules! defaults {
    ({} $($name:ident)*) => { [$((stringify!($name), json!(waifud_model::settings::default::$name()))),*] };
}

/// Lets `null` clear each setting that is empty by default. Others, such as `pool` and `tpm`, have nothing to clear, and a
/// forgotten value must not change them. Nor may it delete `disks`.
pub(super) fn clear_nulls(tree: &mut Tree) {
    let plain =
        vm_setting_names! { (defaults) {} all }.into_iter().filter(|(_, default)| default == "" || default == 0);
    for (field, default) in plain.chain([("labels", json!({})), ("bridges", json!([])), ("ssh_keys", json!([]))]) {
        if let Some(value @ Value::Null) = tree.value.get_mut(field) {
            *value = default;
        }
    }
}

/// Lets a forward's `ports` be a number, and its `from` be one network, or have single addresses.
pub(super) fn forward_as_text(tree: &mut Tree) {
    ports_as_text(tree);
    networks_as_list(&mut tree.value);
}

fn networks_as_list(fields: &mut Value) {
    let Some(from) = fields.get_mut("from") else { return };
    if let Value::String(list) = from {
        *from = list.split(',').collect();
    }
    for item in from.as_array_mut().into_iter().flatten() {
        if let Some(Ok(network)) = item.as_str().map(network) {
            *item = network.to_string().into();
        }
    }
}

/// Lets a rule's `ports` be a number, its labels be a text as on the command line, and its network be a single address.
pub(super) fn rule_as_text(tree: &mut Tree) {
    ports_as_text(tree);
    for (field, value) in tree.value.as_object_mut().into_iter().flatten() {
        let read = match (field.as_str(), value.as_str()) {
            ("to" | "from", Some(text)) => selector(text).ok().map(|labels| json!(labels)),
            ("from_network", Some(text)) => network(text).ok().map(|network| json!(network.to_string())),
            _ => None,
        };
        if let Some(read) = read {
            *value = read;
        }
    }
}

/// Lets a VM's `compose` be a path, its `from` be written as a forward's, and its variables be numbers.
pub(super) fn compose_as_mapping(tree: &mut Tree) {
    let Some(compose) = tree.value.get_mut("compose") else { return };
    if compose.is_string() {
        *compose = json!({ "path": compose.take() });
    }
    networks_as_list(compose);
    for (name, value) in compose.get_mut("variables").and_then(Value::as_object_mut).into_iter().flatten() {
        let written = tree.written.get(&["compose", "variables", name].map(str::to_owned)[..]);
        if value.is_number() || value.is_boolean() {
            *value = written.cloned().unwrap_or_else(|| value.to_string()).into();
        }
    }
}

fn ports_as_text(tree: &mut Tree) {
    if let Some(ports @ Value::Number(_)) = tree.value.get_mut("ports") {
        *ports = ports.to_string().into();
    }
}

/// Lets `node_labels` be a mapping as `labels` is, and other settings that are texts be lists or numbers.
pub(super) fn settings_as_text(tree: &mut Tree) {
    for field in [
        "node_labels",
        "also_reaches",
        "spread",
        "start_after",
        "devices",
        "backup_without",
        "further_addresses",
        "vlans",
        "time_zone",
        "disk_rate",
        "net_rate",
        "video_memory",
    ] {
        let Some(value) = tree.value.get_mut(field) else { continue };
        let pairs: Option<Vec<_>> = match &*value {
            Value::Number(number) if field != "spread" => Some(vec![number.to_string()]),
            Value::Array(items)
                if matches!(field, "start_after" | "devices" | "backup_without" | "further_addresses" | "vlans") =>
            {
                items
                    .iter()
                    .map(|item| item.as_str().map(str::to_owned).or(item.as_u64().map(|id| id.to_string())))
                    .collect()
            }
            Value::Object(labels) => {
                labels.iter().map(|(key, value)| Some(format!("{key}={}", value.as_str()?))).collect()
            }
            _ => None,
        };
        if let Some(pairs) = pairs {
            *value = pairs.join(",").into();
        }
    }
}

/// The value that a text stands for, if the field needs another type or another spelling.
fn respelled(text: &str, why: &str) -> Option<Value> {
    if why.ends_with("expected a boolean") {
        return match text.to_ascii_lowercase().as_str() {
            "yes" | "true" | "on" => Some(Value::Bool(true)),
            "no" | "false" | "off" => Some(Value::Bool(false)),
            _ => None,
        };
    }
    if why.ends_with("expected a map") {
        return selector(text).ok().map(|labels| json!(labels));
    }
    if why.ends_with("expected u32") {
        return text.parse::<u32>().ok().map(|number| Value::Number(Number::from(number)));
    }
    // `on-failure` and `nocloud` are words of the command line for `on_failure` and `no_cloud`.
    let plain = |word: &str| word.to_ascii_lowercase().replace(['-', '_'], "");
    let known = variants(why)?;
    known.into_iter().find(|known| plain(known) == plain(text)).map(Value::from)
}

/// The accepted words in an error about an unknown one.
pub(super) fn variants(why: &str) -> Option<Vec<&str>> {
    why.starts_with("unknown variant `").then(|| why.split('`').skip(3).step_by(2).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::collections::BTreeMap;

    fn mended(value: Value, why: &str) -> (Option<Mended>, Value) {
        let path = vec!["a".to_owned()];
        let written = BTreeMap::from([(path.clone(), "1.10".to_owned())]);
        let mut tree = Tree { value: json!({ "a": value }), lines: BTreeMap::new(), written };
        let end = mend(&mut tree, &path, why);
        (end, tree.value["a"].clone())
    }

    #[test]
    fn words_of_other_commands_are_accepted() {
        let unknown = "unknown variant `x`, expected one of `no_cloud`, `ec2`, `open_stack`";
        for (text, why, value) in [
            ("no", "invalid type: string \"no\", expected a boolean", json!(false)),
            ("Yes", "invalid type: string \"Yes\", expected a boolean", json!(true)),
            ("2", "invalid type: string \"2\", expected u32", json!(2)),
            ("app=db, env=prod", "invalid type: string, expected a map", json!({ "app": "db", "env": "prod" })),
            ("nocloud", unknown, json!("no_cloud")),
            ("Open-Stack", unknown, json!("open_stack")),
        ] {
            assert_eq!(mended(json!(text), why), (Some(Mended::Accepted), value), "{text}");
        }
        for (text, why) in [("maybe", "expected a boolean"), ("-2", "expected u32"), ("azure", unknown), ("x", "odd")] {
            assert_eq!(mended(json!(text), why), (None, json!(text)), "{text}");
        }
    }

    #[test]
    fn number_for_a_text_is_explained_as_written() {
        let (end, value) = mended(json!(1.1), "invalid type: floating point `1.1`, expected a string");
        assert_eq!(end, Some(Mended::Refused("1.10 without quotes is a number; write \"1.10\"".to_owned())));
        assert_eq!(value, json!("1.10"));
        assert_eq!(mended(json!([1]), "invalid type: sequence, expected a string"), (None, json!([1])));
    }
}
