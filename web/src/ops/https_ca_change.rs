//! Replaces the CA for HTTPS in two steps. Nodes announce the new one as soon as it is added, so that clients can store
//! it, and use it once the old one is retired.

use crate::{app::App, problem::Failure, view};
use std::error::Error;
use waifud_api::cluster::HttpsCas;
use waifud_consensus::Committed;
use waifud_control::{
    error::ControlError,
    ports::GenerateCaError,
    propose::{Author, Done},
};
use waifud_model::{ca::CertificateAuthority, command::Command};

/// Generates the CA that will replace the one in use.
pub(crate) async fn add(app: &App, author: &Author) -> Result<Done<HttpsCas>, Failure> {
    let cluster = app.consensus.read(|view| view.cluster()).await?.ok_or(ControlError::NotInitialised)?;
    let new = generated(app.ca_generator.https_ca(cluster.id))?;
    propose(app, author, Command::AddHttpsCa(new)).await
}

/// Replaces the CA in use with the added one.
pub(crate) async fn retire(app: &App, author: &Author) -> Result<Done<HttpsCas>, Failure> {
    propose(app, author, Command::RetireHttpsCa).await
}

/// The new CA, or a failure whose cause is only logged.
pub(super) fn generated(
    result: Result<CertificateAuthority, GenerateCaError>,
) -> Result<CertificateAuthority, Failure> {
    Ok(result.map_err(|error| {
        tracing::error!(error = &error as &dyn Error, "the cluster's CA cannot be replaced");
        ControlError::Internal("a CA could not be generated")
    })?)
}

async fn propose(app: &App, author: &Author, command: Command) -> Result<Done<HttpsCas>, Failure> {
    let Committed { index, replayed, .. } = author.propose(&app.consensus, command).await?;
    Ok(Done { index, replayed, value: view::https_cas(&app.consensus).await? })
}
