//! Errors when reading the state.

/// The state could not be read. A retry does not help in either case.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the state database failed")]
    Sqlite(#[from] rusqlite::Error),
    /// A row holds something that apply never wrote: the file is damaged, or was written by a newer build.
    #[error("table {table} holds a value that does not read")]
    Corrupt { table: &'static str, source: Box<dyn std::error::Error + Send + Sync> },
}

/// The value is allowed by its column, but not by its type in the model.
#[derive(Debug, thiserror::Error)]
#[error("{what} is out of its range")]
pub(super) struct OutOfRange {
    pub(super) what: &'static str,
}

pub(super) fn corrupt<E>(table: &'static str) -> impl FnOnce(E) -> ReadError
where
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    move |source| ReadError::Corrupt { table, source: source.into() }
}
