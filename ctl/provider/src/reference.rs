//! Writes the manual's reference from the provider's schemas.

use crate::{
    protocol::{Attribute, Schema},
    schema::{BOOL, LIST, MAP, NUMBER, STRING},
    service::schemas,
};
use expect_test::expect_file;
use std::fmt::Write as _;

/// The others follow by name.
const FIRST: [&str; 6] = ["waifud_vm", "waifud_app", "waifud_template", "waifud_rule", "waifud_forward", "waifud_vms"];

fn section(page: &mut String, title: &str, schema: Schema) {
    let mut block = schema.block.unwrap();
    writeln!(page, "\n## {title}\n\n{}\n\n| attribute | type | meaning |\n|---|---|---|", block.description).unwrap();
    block.attributes.sort_by_key(|of| (!of.required, !of.optional, of.name.clone()));
    for Attribute { name, kind, description, required, optional, sensitive, .. } in block.attributes {
        assert!(description.ends_with('.'), "{title}: {name}: {description}");
        let kind = match kind.as_str() {
            STRING | NUMBER | BOOL => kind.trim_matches('"'),
            LIST => "list(string)",
            MAP => "map(string)",
            _ => "list(object)",
        };
        let marks = [(required, ", required"), (!required && !optional, ", read-only"), (sensitive, ", sensitive")];
        let marks: String = marks.into_iter().filter_map(|(has, mark)| has.then_some(mark)).collect();
        writeln!(page, "| `{name}` | {kind}{marks} | {description} |").unwrap();
    }
}

#[test]
fn schemas_are_in_the_manual() {
    let mut page =
        "<!-- Generated from the provider's schemas; contributing.md says how. -->\n# The provider for OpenTofu\n\n\
                    All attributes. [opentofu.md](opentofu.md) has an example, and says how changes are made.\n"
            .to_owned();
    let schemas = schemas();
    section(&mut page, "provider \"waifud\"", schemas.provider.unwrap());
    for (kind, all) in [("resource", schemas.resources), ("data", schemas.data_sources)] {
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|(name, _)| FIRST.iter().position(|first| first == name).unwrap_or(FIRST.len()));
        for (name, schema) in all {
            section(&mut page, &format!("{kind} \"{name}\""), schema);
        }
    }
    expect_file!["../../../node/docs/opentofu-reference.md"].assert_eq(&page);
}
