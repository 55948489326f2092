//! The manual's reference of the API, which is written from the OpenAPI document.

use crate::fixture::Cluster;
use expect_test::expect_file;
use serde_json::Value;
use std::{collections::BTreeSet, fmt::Write as _};

const INTRODUCTION: &str = "\
<!-- Generated from the OpenAPI document; contributing.md says how. -->
# Operations of the API

[api.md](api.md) describes tokens, headers and errors. Paths are below `/api/v1`, except those of [health](#health). The
types of bodies and answers, and the meaning of each parameter, are in the OpenAPI document at `/api/v1/openapi.json`.
";

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The names of the types in a request's body or in an answer; for other formats than JSON, their media types.
fn types(message: &Value) -> impl Iterator<Item = String> {
    let name = |schema: &Value| Some(schema["$ref"].as_str()?.rsplit('/').next()?.to_owned());
    message["content"].as_object().into_iter().flatten().map(move |(media, content)| {
        let schema = &content["schema"];
        let list = || name(&schema["items"]).map(|item| format!("[{item}]"));
        name(schema).or_else(list).unwrap_or_else(|| media.clone())
    })
}

fn cell(names: impl Iterator<Item = String>) -> String {
    names.map(|name| format!("`{name}`")).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(", ")
}

fn row(method: &str, path: &str, operation: &Value) -> String {
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    // Nearly all operations have `consistency`.
    let query = parameters.filter(|parameter| parameter["in"] == "query" && parameter["name"] != "consistency");
    let answers = operation["responses"].as_object().unwrap().iter().filter(|(status, _)| status.starts_with('2'));
    format!(
        "| `{} {}` | {} | {} | {} | {} |\n",
        method.to_uppercase(),
        path.trim_start_matches("/api/v1"),
        text(&operation["summary"]).replace('\n', " "),
        cell(query.map(|parameter| text(&parameter["name"]).to_owned())),
        cell(types(&operation["requestBody"])),
        cell(answers.flat_map(|(_, answer)| types(answer))),
    )
}

#[tokio::test]
async fn reference_in_the_manual_is_current() {
    let document: Value = Cluster::start(1).await.nodes[0].get("/api/v1/openapi.json").await.json();
    let mut operations = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        operations.extend(item.as_object().unwrap().iter().map(|(method, operation)| (path, method, operation)));
    }
    operations.sort_by_key(|(path, method, _)| (*path, *method));
    let mut page = INTRODUCTION.to_owned();
    for tag in document["tags"].as_array().unwrap() {
        writeln!(page, "\n## {}\n\n{}.\n", text(&tag["name"]), text(&tag["description"])).unwrap();
        page.push_str("| request | what it does | query | body | answer |\n|---|---|---|---|---|\n");
        let tagged = operations.extract_if(.., |(_, _, operation)| operation["tags"][0] == tag["name"]);
        page.extend(tagged.map(|(path, method, operation)| row(method, path, operation)));
    }
    assert!(operations.is_empty(), "the document does not list the tags of {operations:?}");
    expect_file!["../../../node/docs/api-reference.md"].assert_eq(&page);
}
