//! The patterns of names in the OpenAPI document.

use serde_json::{Value, json};
use waifud_api::{object::KINDS, paths::OBJECT_KINDS};

pub(super) fn name_of(parameter: &mut Value, path: &str) {
    let pattern = match parameter["name"].as_str() {
        Some("id") if path.starts_with("/api/v1/backups") => "^[0-9a-f]{64}$",
        Some("id") => "^[0-9a-f]{15}[1-9a-f]$",
        Some("kind") if path.starts_with(OBJECT_KINDS) => {
            parameter["schema"] =
                json!({ "type": "string", "enum": Vec::from_iter(KINDS.iter().map(|row| row.info.kind)) });
            return;
        }
        Some("name") if path.starts_with(OBJECT_KINDS) => "^[a-z0-9][!-.0-~]*$",
        Some("name") if path.starts_with("/api/v1/templates") || path.starts_with("/api/v1/catalog") => {
            r"^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$"
        }
        Some("name") if path.starts_with("/api/v1/history") => "^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$",
        Some("code") => "^[a-z0-9]+-[A-Z]{4}-[A-Z]{4}$",
        Some("name" | "snapshot") => "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$",
        _ => return,
    };
    parameter["schema"] = json!({ "type": "string", "pattern": pattern });
}

/// Sets the pattern of `after`. It is exact, because the value need not be the name of an existing item.
pub(super) fn after_of(parameter: &mut Value, path: &str) {
    parameter["schema"] = match path {
        "/api/v1/tokens" | "/api/v1/cluster/join-tokens" => {
            json!({ "type": "string", "pattern": "^[0-9a-f]{15}[1-9a-f]$" })
        }
        "/api/v1/templates" => {
            json!({ "type": "string", "maxLength": 63, "pattern": r"^[a-z0-9](([.]?[a-z0-9-])*[.]?[a-z0-9])?$" })
        }
        _ => json!({ "type": "string", "pattern": "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$" }),
    };
}
