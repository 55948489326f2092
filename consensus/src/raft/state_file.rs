//! Opens `state.db` and checks it for damage, with the errors of this crate's databases.

use crate::{
    database::{DatabaseError, chain},
    state::{self, OpenError},
};
use rusqlite::Connection;
use std::path::Path;

pub(crate) fn open(path: &Path) -> Result<Connection, DatabaseError> {
    state::open(path).map_err(|error| match error {
        OpenError::Newer { found, .. } => DatabaseError::Newer(found),
        OpenError::Sqlite(_) => DatabaseError::Corrupt(chain(&error)),
    })
}

/// Reads the whole file.
pub(crate) fn check(db: &Connection) -> Result<(), DatabaseError> {
    let verdict: String = db
        .pragma_query_value(None, "quick_check", |row| row.get(0))
        .map_err(DatabaseError::sqlite("check the state"))?;
    if verdict == "ok" { Ok(()) } else { Err(DatabaseError::Corrupt(format!("state.db: {verdict}"))) }
}
