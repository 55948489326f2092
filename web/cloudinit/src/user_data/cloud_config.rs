//! Checks the YAML and JSON kinds of user-data: their structure, and keys that are probably typing errors.

use super::{
    CheckError, Warning, after_first_word, key_name, keys, shape,
    yaml::{self, Document, Pair},
};

/// Only the image's own configuration may contain this key (22.4 `doc/rtd/reference/network-config.rst`).
const NETWORK: &str = "cloud-init ignores the key `network` in user-data; give it as network-config";

/// Keys for programs and files, in which `{{` may have a meaning of its own.
const PROGRAMS: [&str; 3] = ["bootcmd", "runcmd", "write_files"];

pub(super) fn check(text: &str) -> Result<Vec<Warning>, CheckError> {
    let Document { root, mut warnings } = yaml::parse(text)?;
    let Some(root) = root else { return Ok(vec![Warning::whole("it is empty; cloud-init does nothing")]) };
    let Some(pairs) = root.pairs() else { return Err(shape(root.line, "a cloud-config", "have keys with values")) };
    for (key, _) in pairs {
        let Some(name) = key.text().filter(|name| *name != "<<" && !keys::known(name)) else { continue };
        if name == "network" {
            warnings.push(Warning::at(key.line, NETWORK));
            continue;
        }
        let hint = keys::meant(name).map_or_else(String::new, |meant| format!("; did you mean `{meant}`?"));
        warnings.push(Warning::at(key.line, format!("cloud-init does not know {}{hint}", key_name(name))));
    }
    warnings.extend(unrendered(pairs));
    warnings.sort_by_key(|warning| warning.line);
    Ok(warnings)
}

/// Warns about the first `{{ … }}` that the guest gets as it is, because the text is not marked as a template.
fn unrendered(pairs: &[Pair]) -> Option<Warning> {
    let line = pairs.iter().find_map(|(key, value)| {
        let is_program = key.text().is_some_and(|name| PROGRAMS.contains(&name));
        value.find(&|text: &str| has_variable(text, is_program))
    })?;
    let message = "{{ … }} stays as it is: cloud-init only renders a text whose first line is `## template: jinja`";
    Some(Warning::at(line, message))
}

/// Whether the text contains a variable of a Jinja template; in programs only one of cloud-init's own (22.4
/// `doc/rtd/explanation/instancedata.rst`).
fn has_variable(text: &str, is_program: bool) -> bool {
    text.split("{{").skip(1).any(|rest| {
        let name = rest.trim_start_matches(['-', ' ']);
        let is_own = ["v1.", "ds."].iter().any(|own| name.starts_with(own));
        is_own || (!is_program && name.starts_with(|c: char| c.is_ascii_alphabetic()) && rest.contains("}}"))
    })
}

/// Checks `#cloud-config-archive`: a list (22.4 `cloudinit/user_data.py`, `_explode_archive`).
pub(super) fn check_archive(text: &str) -> Result<Vec<Warning>, CheckError> {
    let Document { root, warnings } = yaml::parse(text)?;
    match root {
        None => Ok(vec![Warning::whole("it is empty; cloud-init does nothing")]),
        Some(root) if root.items().is_some() => Ok(warnings),
        Some(root) => Err(shape(root.line, "a cloud-config archive", "be a list of parts")),
    }
}

/// Checks `#cloud-config-jsonp`: JSON after the first word (22.4 `cloudinit/handlers/cloud_config.py`,
/// `_merge_patch`).
pub(super) fn check_json_patch(text: &str) -> Result<Vec<Warning>, CheckError> {
    let json = after_first_word(text, "#cloud-config-jsonp")?;
    let before = text.get(..text.len() - json.len()).unwrap_or_default();
    let line = before.matches('\n').count();
    match serde_json::from_str::<Vec<serde::de::IgnoredAny>>(json) {
        Ok(_) => Ok(Vec::new()),
        Err(error) if error.is_data() => Err(shape(line + error.line(), "a JSON patch", "be a list of operations")),
        Err(error) => Err(CheckError::Json { line: line + error.line(), column: error.column() }),
    }
}
