//! Template versions as rows.

use super::{super::stop::Stop, Cells, ReadError, Word, number};
use rusqlite::{Connection, Row, params};
use serde::{Deserialize, Serialize};
use waifud_model::{
    digest::{Blake3, Sha256, Sha512},
    ids::NodeId,
    labels::Labels,
    name::TemplateName,
    template::{GuestSystem, Source, TemplateVersion},
    time::Timestamp,
};

pub(in super::super) const COLUMNS: &str =
    "template, version, sha256, size, virtual_size, format, origin, added_at, more";

/// The fields that have no column.
#[derive(Serialize, Deserialize)]
struct More {
    source: Source,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sha512: Option<Sha512>,
    #[serde(default, skip_serializing_if = "GuestSystem::is_unknown")]
    system: GuestSystem,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    converted: Option<Blake3>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reserved_until: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    only_for: Option<Labels>,
}

fn more(version: &TemplateVersion) -> Result<Vec<u8>, Stop> {
    let TemplateVersion { source, sha512, system, converted, reserved_until, only_for, .. } = version.clone();
    let more = More { source, sha512, system, converted, reserved_until, only_for };
    Ok(rmp_serde::to_vec_named(&more)?)
}

pub(in super::super) fn read(row: &Row<'_>) -> Result<TemplateVersion, ReadError> {
    let mut cells = Cells::of("template_versions", row);
    let (template, version, sha256) = (cells.parsed()?, Blake3(cells.plain()?), Sha256(cells.plain()?));
    let (size, virtual_size, format) = (cells.size()?, cells.size()?, cells.word()?);
    let (origin, added_at) = (cells.id("origin", NodeId::new)?, cells.time()?);
    let More { source, sha512, system, converted, reserved_until, only_for } = cells.packed()?;
    Ok(TemplateVersion {
        template,
        version,
        sha256,
        size,
        virtual_size,
        format,
        source,
        origin,
        added_at,
        sha512,
        system,
        converted,
        reserved_until,
        only_for,
    })
}

/// `index` is the Raft index of the command that adds the version.
pub(in super::super) fn insert(db: &Connection, version: &TemplateVersion, index: i64) -> Result<(), Stop> {
    db.prepare_cached(
        "INSERT INTO template_versions (template, version, sha256, size, virtual_size, format, origin, added_at,
         added_index, more) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10)",
    )?
    .execute(params![
        version.template.as_str(),
        version.version.0,
        version.sha256.0,
        number("size", version.size.as_bytes())?,
        number("virtual_size", version.virtual_size.as_bytes())?,
        version.format.word(),
        super::node::key(version.origin),
        number("added_at", version.added_at.0)?,
        index,
        more(version)?,
    ])?;
    Ok(())
}

/// Writes the fields that can change. With the Raft index of the command, the version becomes the newest one.
pub(in super::super) fn update(db: &Connection, version: &TemplateVersion, index: Option<i64>) -> Result<(), Stop> {
    db.prepare_cached(
        "UPDATE template_versions SET more = ?3, added_index = coalesce(?4, added_index)
         WHERE template = ?1 AND version = ?2",
    )?
    .execute(params![version.template.as_str(), version.version.0, more(version)?, index])?;
    Ok(())
}

pub(in super::super) fn delete(db: &Connection, template: &TemplateName, version: Blake3) -> Result<(), Stop> {
    db.prepare_cached("DELETE FROM template_versions WHERE template = ?1 AND version = ?2")?
        .execute(params![template.as_str(), version.0])?;
    Ok(())
}
