//! Templates and their versions as table rows and details.

use crate::output::{Cell, Column, Details, Row, Style};
use serde::Serialize;
use waifud_api::template::{Refreshed, Template, TemplateVersion};
use waifud_model::template::ImageFormat;

impl Row for Refreshed {
    const COLUMNS: &'static [Column] = &[Column::text("NAME"), Column::text("VERSION"), Column::text("CHANGED")];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        vec![self.name().into(), style.digest(self.newest.version).into(), self.changed.to_string().into()]
    }

    fn name(&self) -> String {
        self.newest.template.to_string()
    }
}

impl Row for Template {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("VERSION"),
        Column::number("VERSIONS"),
        Column::number("SIZE"),
        Column::number("DISK"),
        Column::number("VMS"),
        Column::text("NODES"),
        Column::text("ADDED"),
        Column::wide("FORMAT"),
        Column::wide("TOTAL"),
        Column::wide("KEEP"),
        Column::wide("REFRESH"),
        Column::wide("UPSTREAM"),
    ];

    /// Version, sizes, age and format are those of the newest version, which the name alone refers to.
    fn cells(&self, style: &Style) -> Vec<Cell> {
        let newest = self.versions.first();
        let of = |show: &dyn Fn(&TemplateVersion) -> String| newest.map_or_else(|| "-".to_owned(), show);
        vec![
            self.name.to_string().into(),
            of(&|version| style.digest(version.version)).into(),
            self.versions.len().to_string().into(),
            of(&|version| style.size(version.size)).into(),
            of(&|version| style.size(version.virtual_size)).into(),
            self.versions.iter().map(|version| version.vms).sum::<u32>().to_string().into(),
            of(&|version| style.words(&version.nodes)).into(),
            of(&|version| style.since(Some(version.added_at))).into(),
            of(&|version| format(version).to_owned()).into(),
            style.size(self.versions.iter().map(|version| version.size).sum()).into(),
            self.keep.map_or_else(|| "all".to_owned(), |keep| keep.to_string()).into(),
            self.upstream.as_ref().map_or("-", |_| if self.manual_refresh { "manual" } else { "auto" }).into(),
            self.upstream.as_deref().unwrap_or("-").into(),
        ]
    }

    fn name(&self) -> String {
        self.name.to_string()
    }
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct VersionRow(pub(crate) TemplateVersion);

impl Row for VersionRow {
    const COLUMNS: &'static [Column] = &[
        Column::text("VERSION"),
        Column::number("SIZE"),
        Column::number("DISK"),
        Column::text("FORMAT"),
        Column::number("VMS"),
        Column::text("NODES"),
        Column::text("ADDED"),
        Column::wide("SOURCE"),
        Column::wide("SHA256"),
        Column::wide("USER"),
        Column::wide("ARCH"),
        Column::wide("LEAST_CPU"),
        Column::wide("FIRMWARE"),
        Column::wide("OS"),
        Column::wide("SHARED"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let version = &self.0;
        let mut cells = vec![
            style.digest(version.version).into(),
            style.size(version.size).into(),
            style.size(version.virtual_size).into(),
            format(version).into(),
            version.vms.to_string().into(),
            style.words(&version.nodes).into(),
            style.since(Some(version.added_at)).into(),
            version.url.as_deref().unwrap_or("upload").into(),
            version.sha256.to_string().into(),
        ];
        cells.extend(version.system().fields().map(|(_, value)| Cell::from(value.as_deref().unwrap_or("-"))));
        cells.push(if version.only_for.is_some() { "no" } else { "yes" }.into());
        cells
    }

    /// The form that `create` and `template delete` accept.
    fn name(&self) -> String {
        format!("{}@{}", self.0.template, self.0.version)
    }
}

const fn format(version: &TemplateVersion) -> &'static str {
    match version.format {
        ImageFormat::Qcow2 => "qcow2",
        ImageFormat::Raw => "raw",
        ImageFormat::Iso => "iso",
    }
}

pub(crate) fn details(version: &TemplateVersion, style: &Style) -> Details {
    Details::default()
        .with("template", &version.template)
        .with("version", version.version)
        .with("sha256", version.sha256)
        .with("size", style.size(version.size))
        .with("disk", style.size(version.virtual_size))
        .with("format", format(version))
        .with("source", version.url.as_deref().unwrap_or("upload"))
        .with("nodes", style.words(&version.nodes))
        .with("vms", version.vms)
        .with("added", style.since(Some(version.added_at)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        output::{Format, Out, Terminal},
        views::vm::tests::style,
    };
    use expect_test::expect;

    fn version() -> TemplateVersion {
        serde_json::from_str(
            r#"{
                "template": "tiny", "version": "9f3c21ab01cd0000000000000000000000000000000000000000000000000000",
                "sha256": "00000000000000000000000000000000000000000000000000000000000000ff", "size": 12582912,
                "virtual_size": 67108864, "format": "qcow2", "url": null, "nodes": ["n1", "n3"], "vms": 2,
                "added_at": "2026-03-01T12:00:00Z"
            }"#,
        )
        .unwrap()
    }

    #[test]
    fn templates_and_versions_as_tables() {
        let out = |format| Out::of(format, style(true), Terminal { out: true, ..Terminal::default() });
        let templates = [Template {
            name: "tiny".parse().unwrap(),
            versions: vec![version(), version()],
            upstream: None,
            sums: None,
            keep: None,
            manual_refresh: false,
        }];
        expect![[r#"
            NAME  VERSION       VERSIONS    SIZE    DISK  VMS  NODES  ADDED
            tiny  9f3c21ab01cd         2  12 MiB  64 MiB    4  n1,n3  1h
        "#]]
        .assert_eq(&out(None).list_text(&templates).unwrap());
        let wide = out(Some(Format::Wide)).list_text(&templates).unwrap();
        assert!(wide.contains("  qcow2   24 MiB  all"), "the remedy for a CD that is no ISO names this column: {wide}");
        expect![[r#"
            VERSION         SIZE    DISK  FORMAT  VMS  NODES  ADDED  SOURCE  SHA256                                                            USER  ARCH  LEAST_CPU  FIRMWARE  OS  SHARED
            9f3c21ab01cd  12 MiB  64 MiB  qcow2     2  n1,n3  1h     upload  00000000000000000000000000000000000000000000000000000000000000ff  -     -     -          -         -   yes
        "#]].assert_eq(&out(Some(Format::Wide)).list_text(&[VersionRow(version())]).unwrap());
    }
}
