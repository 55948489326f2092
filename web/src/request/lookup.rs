//! Reads objects that may just have been created through another node.

use crate::{app::App, problem::Failure};
use std::time::Duration;
use waifud_consensus::state::{ReadError, View};
use waifud_control::error::ControlError;

/// How long a lookup may wait before it reports that an object does not exist.
const CATCH_UP: Duration = Duration::from_millis(500);

/// Reads the local replica once it has applied every acknowledged change.
pub(crate) async fn look_up_newest<T: Send + 'static>(
    app: &App,
    read: impl FnOnce(&View<'_>) -> Result<T, ReadError> + Send + 'static,
) -> Result<T, Failure> {
    app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    Ok(app.consensus.read(read).await?)
}

/// Reads the local replica. If the object is missing, waits for the replica to catch up and reads again. Without a
/// leader the first result counts.
pub(crate) async fn look_up<T, E>(
    app: &App,
    read: impl Fn(&View<'_>) -> Result<Result<T, E>, ReadError> + Clone + Send + 'static,
) -> Result<Result<T, E>, Failure>
where
    T: Send + 'static,
    E: Send + 'static,
{
    let found = app.consensus.read(read.clone()).await?;
    if found.is_err() && app.consensus.linearize(CATCH_UP).await.is_ok() {
        return Ok(app.consensus.read(read).await?);
    }
    Ok(found)
}
