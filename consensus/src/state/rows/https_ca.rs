//! The CAs for HTTPS as rows. There are one or two.

use super::{super::stop::Stop, Cells, ReadError, number};
use rusqlite::{Connection, Row, params};
use waifud_model::{ca::CertificateAuthority, time::Timestamp};

pub(in super::super) const COLUMNS: &str = "certificate, key";

pub(in super::super) fn read(row: &Row<'_>) -> Result<CertificateAuthority, ReadError> {
    let mut cells = Cells::of("https_cas", row);
    Ok(CertificateAuthority { certificate: cells.plain()?, key: cells.plain()? })
}

/// Adds a CA after the existing ones.
pub(in super::super) fn insert(db: &Connection, ca: &CertificateAuthority, now: Timestamp) -> Result<(), Stop> {
    db.prepare_cached(
        "INSERT INTO https_cas (number, certificate, key, created_at)
         SELECT coalesce(max(number), 0) + 1, ?1, ?2, ?3 FROM https_cas",
    )?
    .execute(params![ca.certificate, ca.key, number("created_at", now.0)?])?;
    Ok(())
}

/// Deletes the CA that would replace the first one.
pub(in super::super) fn delete_next(db: &Connection) -> Result<(), Stop> {
    db.prepare_cached("DELETE FROM https_cas WHERE number > (SELECT min(number) FROM https_cas)")?.execute([])?;
    Ok(())
}

/// Deletes the first CA, so that the next one replaces it.
pub(in super::super) fn delete_first(db: &Connection) -> Result<(), Stop> {
    db.prepare_cached("DELETE FROM https_cas WHERE number = (SELECT min(number) FROM https_cas)")?.execute([])?;
    Ok(())
}
