//! Replaces the CA that signs the nodes' certificates for each other. One step is enough, because members know each
//! other by their keys.

use super::https_ca_change::generated;
use crate::{app::App, problem::Failure};
use waifud_consensus::Committed;
use waifud_control::{
    error::ControlError,
    propose::{Author, Done},
};
use waifud_model::command::Command;

/// Generates a new CA and replaces the present one. This also revokes all join tokens.
pub(crate) async fn run(app: &App, author: &Author) -> Result<Done<()>, Failure> {
    let cluster = app.consensus.read(|view| view.cluster()).await?.ok_or(ControlError::NotInitialised)?;
    let new = generated(app.ca_generator.node_ca(cluster.id))?;
    let Committed { index, replayed, .. } = author.propose(&app.consensus, Command::ReplaceNodeCa(new)).await?;
    Ok(Done { index, replayed, value: () })
}
