//! Reads the document of an [object](waifud_api::object), with the secrets and files that it refers to.

use super::{WantedObject, decode::Reader, tree::Tree};
use crate::{documents::Sources, endpoint::read_secret};
use serde_json::{Value, json};
use waifud_api::object::{ObjectSpec, Row};

impl Reader<'_> {
    pub(super) fn object(&mut self, row: &'static Row, tree: &mut Tree) -> Option<WantedObject> {
        let is_exclusive = row.info.is_exclusive && self.take_exclusive(tree);
        let mut missing = Vec::new();
        for &secret in row.info.secrets {
            let Some((line, reference)) = take(tree, secret) else { continue };
            match self.secret(&reference) {
                Ok(Secret::Found(text)) => tree.value[secret] = text.into(),
                Ok(Secret::Missing(why)) => missing.push((secret, why)),
                Err(why) => self.fault(line, format!("{secret}: {why}")),
            }
        }
        for &field in row.info.documents {
            let Some((line, file)) = take(tree, &format!("{field}_file")) else { continue };
            match file.as_str().map(|file| Sources::default().read(field, &self.beside(file))) {
                _ if tree.value.get(field).is_some() => {
                    self.fault(line, format!("{field}_file: cannot be used together with {field}"));
                }
                Some(Ok(document)) => tree.value[field] = json!(document),
                Some(Err(failure)) => self.fault(line, format!("{field}_file: {failure}")),
                None => self.fault(line, format!("{field}_file: write the path of a file")),
            }
        }

        // The cluster takes an empty text for none, also where the type has no such value.
        let mut fields = tree.value.as_object()?.clone();
        fields.retain(|_, value| value == "");
        tree.value.as_object_mut()?.retain(|name, value| value != "" || !row.fields().contains(name));
        let name = self.typed_by(tree, row.read)?;
        fields.extend(tree.value.as_object()?.clone());
        Some(WantedObject { origin: self.origin(), row, name, spec: ObjectSpec(fields), missing, is_exclusive })
    }

    pub(super) fn take_exclusive(&mut self, tree: &mut Tree) -> bool {
        match take(tree, "exclusive") {
            None => false,
            Some((_, Value::Bool(is_exclusive))) => is_exclusive,
            Some((line, _)) => {
                self.fault(line, "exclusive: write true or false");
                false
            }
        }
    }

    /// An error never quotes the value, which may be the secret itself.
    fn secret(&self, reference: &Value) -> Result<Secret, String> {
        let only = reference.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.iter().next());
        let (text, missing) = match only.map(|(key, place)| (key.as_str(), place.as_str())) {
            _ if reference == "" => return Ok(Secret::Found(String::new())),
            Some(("env", Some(name))) if !name.is_empty() && !name.contains(['=', '\0']) => {
                (std::env::var(name).unwrap_or_default().trim().to_owned(), format!("the variable {name} is not set"))
            }
            Some(("file", Some(file))) => {
                let path = self.beside(file);
                let is_absent = path.try_exists().is_ok_and(|exists| !exists);
                let text =
                    if is_absent { String::new() } else { read_secret(&path).map_err(|error| error.to_string())? };
                (text, format!("{} is missing or empty", path.display()))
            }
            _ => {
                return Err(
                    "a file must not contain a secret; write {env: NAME} or {file: PATH}, or \"\" for none".to_owned()
                );
            }
        };
        // CI systems set the variable of an unknown secret to an empty text.
        Ok(if text.is_empty() { Secret::Missing(missing) } else { Secret::Found(text) })
    }
}

enum Secret {
    Found(String),
    Missing(String),
}

/// Removes a field, and returns it with its line.
fn take(tree: &mut Tree, field: &str) -> Option<(usize, Value)> {
    let value = tree.value.as_object_mut()?.remove(field)?;
    Some((tree.line(&[field.to_owned()]).unwrap_or(1), value))
}
