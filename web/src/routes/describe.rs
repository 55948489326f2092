//! Completes the OpenAPI document with what all operations share: headers, common problems, permissions and name
//! patterns.
//!
//! Rules over method and path add these parts, so a new handler annotates only what is specific to it. An annotation
//! takes precedence over a rule. `tests/lab/schemathesis.sh` tests the server against the document.

mod patterns;
#[cfg(test)]
mod tests;

use patterns::{after_of, name_of};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Routes that need no authentication, and so never answer 401 or 403.
const PUBLIC: [&str; 2] = ["/healthz", "/readyz"];

/// Routes that report live data instead of replicated state.
const LIVE: [&str; 20] = [
    "/api/v1/vms/{name}/app",
    "/api/v1/vms/{name}/restore-files",
    "/api/v1/batch",
    "/api/v1/session/codes/{code}",
    "/api/v1/nodes/{name}/devices",
    "/api/v1/backups/{id}",
    "/api/v1/backups/{id}/directory",
    "/api/v1/backup-targets/{name}/sheet",
    "/api/v1/domains",
    "/api/v1/session",
    "/api/v1/vms/{name}/usage",
    "/api/v1/vms/{name}/disks",
    "/api/v1/vms/{name}/snapshots",
    "/api/v1/catalog/{name}/check",
    "/api/v1/nodes/{name}/doctor",
    "/api/v1/nodes/{name}/usage",
    "/api/v1/disks",
    "/api/v1/tasks",
    "/api/v1/tasks/{id}",
    "/api/v1/vms/{name}/exec",
];

/// Routes that act in a guest. They change no object of the cluster, so none of the rules for writes applies.
const IN_GUEST: [&str; 5] = [
    "/api/v1/vms/{name}/app",
    "/api/v1/vms/{name}/restore-files",
    "/api/v1/vms/{name}/shell",
    "/api/v1/vms/{name}/exec",
    "/api/v1/vms/{name}/file",
];

/// Routes without `If-Match`: they create an object, or change what no `ETag` covers.
const UNSEEN: [&str; 22] = [
    "/api/v1/nodes/{name}/pools/{pool}/trial",
    "/api/v1/nodes/{name}/settings",
    "/api/v1/nodes/{name}/devices/{device}",
    "/api/v1/nodes/{name}/acknowledged/{check}",
    "/api/v1/vms/{name}/backups",
    "/api/v1/backup-targets/{name}",
    "/api/v1/backup-targets/{name}/confirm",
    "/api/v1/backup-targets/{name}/prune",
    "/api/v1/templates/{name}/from-vm",
    "/api/v1/vms/{name}/copy",
    "/api/v1/vms/{name}/snapshots",
    "/api/v1/vms/{name}/snapshots/{snapshot}",
    "/api/v1/catalog/{name}",
    "/api/v1/templates/{name}/from-catalog",
    "/api/v1/templates/{name}/refresh",
    "/api/v1/templates/{name}/settings",
    "/api/v1/templates/{name}/versions",
    "/api/v1/vms/{name}/undelete",
    "/api/v1/vms/{name}/undo-restore",
    "/api/v1/vms/{name}/adopt",
    "/api/v1/vms/{name}/snapshots/{snapshot}/keep",
    "/api/v1/vms/{name}/snapshots/{snapshot}/note",
];

/// The parameter that marks a list as paginated.
const AFTER: &str = "after";

/// The problems that an operation may answer with, by status.
const PROBLEMS: [(u16, &str); 15] = [
    (400, "The request could not be parsed, or a field is outside its limits"),
    (401, "The token is missing, unknown, expired or revoked"),
    (403, "The caller's role does not allow this"),
    (404, "The object does not exist"),
    (408, "The request body arrived too slowly"),
    (409, "The request conflicts with the current state of the objects"),
    (412, "The object has changed since the ETag in `If-Match`"),
    (413, "The body is too large"),
    (415, "The media type of the body is not supported here"),
    (422, "The body can be parsed but is invalid, or the Idempotency-Key was used for another request"),
    (429, "Too many requests; `Retry-After` says when the next one is allowed"),
    (500, "Internal error; the server's log has details under `request_id`"),
    (502, "Another node gave an invalid answer, or a download or a backup target failed"),
    (503, "The node cannot do this now: no quorum, no leader, or too much load"),
    (504, "The request took too long; it may still have taken effect"),
];

/// These need no token, and show nothing of the state. Unlike the other public routes, they can be refused.
fn is_sign_in(path: &str) -> bool {
    path.starts_with(waifud_api::paths::SIGN_IN)
}

/// The properties of an operation that the rules use.
struct Operation<'a> {
    path: &'a str,
    writes: bool,
    has_body: bool,
    /// It reads the cluster's state as JSON, so it supports `If-None-Match`.
    gives_json: bool,
}

impl Operation<'_> {
    fn is_public(&self) -> bool {
        PUBLIC.contains(&self.path)
    }

    fn is_api(&self) -> bool {
        self.path.starts_with("/api/") && !is_sign_in(self.path)
    }

    /// True if it changes one object that can also be read, so it supports `If-Match`.
    fn changes_one(&self) -> bool {
        self.writes
            && (self.path == "/api/v1/cluster/cloud-init"
                || (self.path.contains("{name}") && !UNSEEN.contains(&self.path)))
    }

    fn may_answer(&self, status: u16) -> bool {
        match status {
            401 | 403 | 429 => !self.is_public(),
            400 => !self.is_public(),
            404 => self.writes || self.path.contains('{') || self.path.ends_with("/domains"),
            409 | 502 if self.path.starts_with("/api/v1/backups/") => true,
            409 | 502 => {
                self.writes
                    || ["/snapshots", "/disks", "/usage", "/domains", "/devices"]
                        .iter()
                        .any(|end| self.path.ends_with(end))
            }
            412 => self.changes_one(),
            408 | 413 | 415 => self.has_body,
            422 => self.writes || self.has_body,
            _ => true,
        }
    }
}

/// Adds everything that the operations share.
pub(super) fn complete(document: &mut Value) {
    unsigned(document);
    unlinked(document);
    components(document);
    let Some(paths) = document.get_mut("paths").and_then(Value::as_object_mut) else { return };
    for (path, item) in paths {
        for (method, operation) in item.as_object_mut().into_iter().flatten() {
            let Some(operation) = operation.as_object_mut() else { continue };
            // The parts of a batch have keys and conditions of their own.
            let writes = method != "get" && !IN_GUEST.contains(&path.as_str()) && path != waifud_api::paths::BATCH;
            let given = operation.get("responses").and_then(|all| all.get("200")?.get("content")?.as_object());
            let json = given.is_some_and(|content| content.keys().any(|kind| kind.ends_with("json")));
            let rules = Operation {
                path,
                writes,
                has_body: operation.contains_key("requestBody"),
                gives_json: json && !writes && !LIVE.contains(&path.as_str()) && !is_sign_in(path),
            };
            if rules.gives_json
                && let Some(answers) = operation.get_mut("responses").and_then(Value::as_object_mut)
            {
                answers.insert("304".to_owned(), json!({}));
            }
            parameters(operation, &rules);
            answers(operation, &rules);
            let security = if rules.is_public() || is_sign_in(path) { json!([]) } else { json!([{ "bearer": [] }]) };
            operation.insert("security".to_owned(), security);
        }
    }
    open_answers(document);
}

/// Lets the schemas of answers have further fields, which later versions add. utoipa forbids them in types that are also
/// requests.
fn open_answers(document: &mut Value) {
    let mut pending = Vec::new();
    let paths = document["paths"].as_object_mut().into_iter().flat_map(Map::values_mut);
    let operations = paths.filter_map(Value::as_object_mut).flat_map(Map::values_mut);
    for answers in operations.filter_map(|operation| operation.get_mut("responses")) {
        open(answers, &mut pending);
    }
    let mut seen = BTreeSet::new();
    while let Some(pointer) = pending.pop() {
        if let Some(part) = document.pointer_mut(&pointer)
            && seen.insert(pointer)
        {
            open(part, &mut pending);
        }
    }
}

/// Removes `additionalProperties: false`, and collects the JSON pointers of what `value` refers to.
fn open(value: &mut Value, pointers: &mut Vec<String>) {
    match value {
        Value::Object(object) => {
            if object.get("additionalProperties") == Some(&Value::Bool(false)) {
                object.remove("additionalProperties");
            }
            let reference = object.get("$ref").and_then(Value::as_str);
            pointers.extend(reference.map(|reference| reference.trim_start_matches('#').to_owned()));
            object.values_mut().for_each(|value| open(value, pointers));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| open(item, pointers)),
        _ => {}
    }
}

/// utoipa describes an unsigned number by a signed format, which ends at half of the real maximum. This removes the
/// format and sets the maximum.
fn unsigned(value: &mut Value) {
    match value {
        Value::Object(object) => {
            let most = match object.get("format").and_then(Value::as_str) {
                Some("int32") => Some(u64::from(u32::MAX)),
                Some("int64") => Some(u64::MAX),
                _ => None,
            };
            let counts = object.get("minimum").and_then(Value::as_u64).is_some();
            if let Some(most) = most.filter(|_| counts) {
                object.remove("format");
                object.entry("maximum").or_insert(most.into());
            }
            object.values_mut().for_each(unsigned);
        }
        Value::Array(items) => items.iter_mut().for_each(unsigned),
        _ => {}
    }
}

/// Removes links to Rust code from descriptions, which come from the documentation of types.
fn unlinked(value: &mut Value) {
    match value {
        Value::Object(object) => {
            for (key, value) in object.iter_mut() {
                match value {
                    Value::String(text) if key == "description" && text.contains("[`") => *text = without_links(text),
                    _ => unlinked(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(unlinked),
        _ => {}
    }
}

fn without_links(text: &str) -> String {
    let mut parts = text.split("[`");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        plain.push('`');
        let Some((name, rest)) = part.split_once("`]") else {
            plain.push_str(part);
            continue;
        };
        let target = rest.strip_prefix('(').and_then(|rest| rest.split_once(')'));
        plain.push_str(name);
        plain.push('`');
        plain.push_str(target.map_or(rest, |(_, rest)| rest));
    }
    plain
}

fn components(document: &mut Value) {
    let headers = json!({
        "X-Request-Id": {
            "schema": { "type": "string" },
            "description": "Identifies the request in the logs of all nodes that handle it"
        },
        "Waifu-Applied": {
            "schema": { "type": "integer", "minimum": 0 },
            "description": "The log index that the answering node had applied"
        },
        "Waifu-Age": {
            "schema": { "type": "integer", "minimum": 0 },
            "description": "How many milliseconds ago the answering node last knew that it was up to date"
        },
        "Waifu-Stale": {
            "schema": { "type": "string", "enum": ["no_quorum", "lagging"] },
            "description": "Present if the data may be out of date"
        },
        "Waifu-Node": { "schema": { "type": "string" }, "description": "The name of the node that answered" },
        "Waifu-Index": {
            "schema": { "type": "integer", "minimum": 0 },
            "description": "The log index of the change. Send it with the next request to get an answer that \
                            includes the change"
        },
        "ETag": {
            "schema": { "type": "string" },
            "description": "Identifies this exact answer. For a single object, its first part identifies the desired \
                            state (for a VM, its generation), which is all that `If-Match` compares. The answer to a \
                            change has only that part"
        },
        "Waifu-Next": {
            "schema": { "type": "string" },
            "description": "The list has more items: send this value as `after` to get them. Absent on the last page"
        },
        "Retry-After": {
            "schema": { "type": "integer", "minimum": 1 },
            "description": "The number of seconds to wait before trying again"
        },
    });
    let mut responses = Map::new();
    for (status, description) in PROBLEMS {
        let mut headers = json!({ "X-Request-Id": header("X-Request-Id") });
        if status == 429 {
            headers["Retry-After"] = header("Retry-After");
        }
        responses.insert(format!("Problem{status}"), problem(description, headers));
    }
    document["components"]["headers"] = headers;
    document["components"]["responses"] = responses.into();
    document["components"]["securitySchemes"] = json!({
        "bearer": {
            "type": "http",
            "scheme": "bearer",
            "description": "An API token. A node's local socket needs none: there the kernel identifies the caller"
        }
    });
}

fn problem(description: &str, headers: Value) -> Value {
    json!({
        "description": description,
        "headers": headers,
        "content": { "application/problem+json": { "schema": { "$ref": "#/components/schemas/Problem" } } }
    })
}

fn header(name: &str) -> Value {
    json!({ "$ref": format!("#/components/headers/{name}") })
}

fn parameters(operation: &mut Map<String, Value>, rules: &Operation<'_>) {
    let known = operation.entry("parameters").or_insert_with(|| json!([]));
    let Some(known) = known.as_array_mut() else { return };
    for parameter in known.iter_mut() {
        match parameter["in"].as_str() {
            Some("path") => name_of(parameter, rules.path),
            Some("query") if parameter["name"] == AFTER => after_of(parameter, rules.path),
            _ => {}
        }
    }
    let mut add = |place: &str, name: &str, schema: Value, description: &str| {
        known.push(
            json!({ "name": name, "in": place, "required": false, "schema": schema, "description": description }),
        );
    };
    add(
        "header",
        "X-Request-Id",
        json!({ "type": "string" }),
        "Identifies the request in answers and logs; generated if absent",
    );
    if !rules.is_api() {
        return;
    }
    let consistency = json!({ "type": "string", "enum": ["local", "linearizable"] });
    add(
        "header",
        "Waifu-Consistency",
        consistency.clone(),
        "`linearizable`: the answer includes every write that was acknowledged before",
    );
    add(
        "query",
        "consistency",
        consistency,
        "The same as the header `Waifu-Consistency`, for clients that cannot set headers",
    );
    add(
        "header",
        "Waifu-Index",
        json!({ "type": "integer", "minimum": 0 }),
        "Answer from a state that has applied at least this log index",
    );
    if rules.gives_json {
        add(
            "header",
            "If-None-Match",
            json!({ "type": "string" }),
            "The ETags of answers that the client already has: 304 if the answer would be one of them",
        );
    }
    if rules.changes_one() {
        add(
            "header",
            "If-Match",
            json!({ "type": "string" }),
            "ETags of the object as the client last read it: 412 if its desired state has changed since",
        );
    }
    if rules.path == "/api/v1/events" {
        add(
            "header",
            "Last-Event-ID",
            json!({ "type": "string" }),
            "For a live stream: the id of the last event that the client has received",
        );
    }
    if rules.writes {
        let key = json!({ "type": "string", "minLength": 1, "maxLength": 128, "pattern": "^[!-~]([ -~]*[!-~])?$" });
        add(
            "header",
            "Idempotency-Key",
            key,
            "For 24 hours, a repeated request with the same key and body gets the first answer and has no further \
             effect",
        );
    }
}

fn answers(operation: &mut Map<String, Value>, rules: &Operation<'_>) {
    let listed = operation["parameters"].as_array().is_some_and(|all| all.iter().any(|one| one["name"] == AFTER));
    let answers = operation.entry("responses").or_insert_with(|| json!({}));
    let Some(answers) = answers.as_object_mut() else { return };
    for (status, answer) in answers.iter_mut().filter(|(_, answer)| answer.get("$ref").is_none()) {
        if answer["description"].as_str().is_none_or(str::is_empty) {
            answer["description"] = description(status).into();
        }
        if !status.starts_with(['2', '3']) {
            continue;
        }
        let mut headers = Map::new();
        headers.insert("X-Request-Id".to_owned(), header("X-Request-Id"));
        if rules.is_api() {
            for name in ["Waifu-Applied", "Waifu-Age", "Waifu-Stale", "Waifu-Node"] {
                headers.insert(name.to_owned(), header(name));
            }
            if rules.writes {
                headers.insert("Waifu-Index".to_owned(), header("Waifu-Index"));
            }
            if rules.gives_json || rules.changes_one() {
                headers.insert("ETag".to_owned(), header("ETag"));
            }
            if listed {
                headers.insert("Waifu-Next".to_owned(), header("Waifu-Next"));
            }
        }
        headers.extend(answer["headers"].as_object().cloned().into_iter().flatten());
        answer["headers"] = headers.into();
    }
    for (status, _) in PROBLEMS.iter().filter(|(status, _)| rules.may_answer(*status)) {
        let shared = json!({ "$ref": format!("#/components/responses/Problem{status}") });
        answers.entry(status.to_string()).or_insert(shared);
    }
}

/// The description of an answer whose annotation has none. Every answer must have one.
fn description(status: &str) -> &'static str {
    let problem =
        PROBLEMS.iter().find_map(|(known, description)| (known.to_string() == status).then_some(*description));
    if let Some(description) = problem {
        return description;
    }
    match status {
        "201" => "Created",
        "202" => "Accepted; the VM's node carries it out",
        "204" => "Done",
        "304" => "Not changed since the client last read it",
        _ => "Success",
    }
}
