//! Deletes a disk that no VM uses. The cluster first records who requested it, then the disk's node deletes it.

use super::owner::WORK_WITHIN;
use crate::{app::App, problem::Failure, request::forward::at_node, view};
use axum::response::{IntoResponse as _, Response};
use http::{HeaderMap, Method, StatusCode};
use waifud_api::disk::HostDisk;
use waifud_control::{error::ControlError, propose::Author};
use waifud_model::{command::Command, name::NodeName};

pub(crate) async fn run(
    app: &App,
    author: &Author,
    caller: &crate::Caller,
    (node, file): (NodeName, String),
    (path, headers): (&str, &HeaderMap),
) -> Result<Response, Failure> {
    let record = {
        let node = node.clone();
        crate::request::lookup::look_up(app, move |view| view::find_node(view, &node))
            .await?
            .map_err(ControlError::Missing)?
    };
    if record.id != app.node {
        return at_node(app, caller, &record, Method::DELETE, path.to_owned(), headers, WORK_WITHIN).await;
    }
    let disks = view::own_disks(app).await?;
    let refuse = |why| Err(ControlError::Field { field: "file", why }.into());
    match disks.iter().find(|disk| disk.file == file) {
        None => return refuse(format!("there is no disk {file} on {node}")),
        Some(disk) if disk.standing == HostDisk::USED => {
            return refuse("a VM uses it: waifuctl disk remove, or delete".to_owned());
        }
        Some(_) => {}
    }
    author.propose(&app.consensus, Command::DeleteDisk { node: record.id, disk: file.clone() }).await?;
    app.disks.delete(&file).await.map_err(Failure::Disks)?;
    app.disks.forget_detached(&file).await;
    Ok(StatusCode::NO_CONTENT.into_response())
}
