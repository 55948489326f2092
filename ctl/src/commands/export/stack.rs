//! `export --with-user-data`: reads the files of an app from its guest.

use crate::{context::Context, exit::Failure};
use serde::Deserialize;
use waifud_api::{
    agent::{ExecOutput, ExecRequest},
    app::{AppState, PROGRAM},
    document::{ComposeDocument, ForwardDocument},
    exit::Exit,
    vm::Vm,
};
use waifud_model::observed::VmState;

const FIELDS: [&str; 6] = ["files", "compose_files", "env_files", "profiles", "variables", "registries"];

/// What the guest's program prints.
#[derive(Deserialize)]
struct Files {
    #[serde(default)]
    left_out: Vec<String>,
    /// The fields of a request that a document has too, and `origin`.
    #[serde(flatten)]
    fields: serde_json::Map<String, serde_json::Value>,
}

/// The field `compose` of a VM's document. Names what it leaves out. Fails only if the caller may not read the files.
pub(super) async fn describe(
    context: &Context,
    vm: &Vm,
    forwards: &[ForwardDocument],
) -> Result<Option<ComposeDocument>, Failure> {
    let name = &vm.name;
    let why = match vm.status.app.as_ref().map(|health| health.state) {
        None => return Ok(None),
        _ if vm.status.state != VmState::Running => "it does not run".to_owned(),
        Some(AppState::Empty) => return Ok(None),
        Some(AppState::Down) => "its stack is down, and apply would start it".to_owned(),
        _ => match read(context, vm).await {
            Ok((compose, _)) if compose.files.is_empty() => "it has no files of text".to_owned(),
            Ok((mut compose, left_out)) => {
                if !left_out.is_empty() {
                    let paths = left_out.join(", ");
                    context.hint(&format!(
                        "these files of app {name} are left out, because they are binary or too large: {paths}"
                    ));
                }
                // A cluster that does not take the floating address opens the ports on its hosts, which must admit no more.
                let own = Vec::from_iter(forwards.iter().filter(|one| one.forward.vm.as_ref() == Some(name)));
                if let Some(floating) = own.iter().find(|one| one.exclusive)
                    && own.iter().all(|one| one.forward.from == floating.forward.from)
                {
                    compose.from.clone_from(&floating.forward.from);
                }
                return Ok(Some(compose));
            }
            Err(failure) if failure.exit() == Exit::NotAllowed => return Err(failure),
            Err(failure) => format!("they could not be read: {failure}"),
        },
    };
    context.hint(&format!("the files of app {name} are left out, because {why}"));
    Ok(None)
}

/// The files that are small texts, and the paths of the others.
async fn read(context: &Context, vm: &Vm) -> Result<(ComposeDocument, Vec<String>), Failure> {
    let failed = |message: String| Failure::Ended { exit: Exit::Failed, message, hint: None };
    let request = ExecRequest { command: vec![PROGRAM.to_owned(), "files".to_owned()], stdin: None };
    let mut exec = context.client.exec(&vm.name, &request).await?;
    let mut json = Vec::new();
    loop {
        match exec.next().await? {
            ExecOutput::Stdout { data } => json.extend(data.0),
            ExecOutput::Exited { code: 0 } => break,
            ExecOutput::Exited { code } => return Err(failed(format!("{PROGRAM} files has exited with {code}"))),
            ExecOutput::Lost { detail } => return Err(failed(detail)),
            ExecOutput::Stderr { .. } | ExecOutput::Other => {}
        }
    }
    // The parser's message could quote a secret.
    let invalid = |_| failed("the guest's answer could not be parsed".to_owned());
    let Files { left_out, mut fields } = serde_json::from_slice(&json).map_err(invalid)?;
    // The guest must not name a `path`: `apply` would send it the files there.
    fields.retain(|name, _| FIELDS.contains(&name.as_str()));
    Ok((serde_json::from_value(fields.into()).map_err(invalid)?, left_out))
}
