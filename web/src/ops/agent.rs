//! Runs commands and transfers files in guests, through their agents. Each is recorded like an opened console.
//!
//! The caller's right to the VM was checked before. What the agent may do in the guest is decided there.

use super::console_open;
use crate::{app::App, caller::Caller, problem::Failure, request::upload::upload};
use axum::body::Body;
use bytes::Bytes;
use futures::stream::BoxStream;
use std::io;
use waifud_api::agent::{ExecOutput, ExecRequest, FileQuery, STDIN_MAX};
use waifud_control::{
    error::ControlError,
    ports::{AgentError, NewFile},
};
use waifud_model::vm::{Console, Vm};

/// The largest total size of a command's arguments. Linux allows no more than 2 MiB.
const ARGUMENTS_MAX: usize = 1 << 20;

/// Starts a command. Dropping the stream ends it.
pub(crate) async fn exec(
    app: &App,
    caller: &Caller,
    vm: &Vm,
    request: ExecRequest,
) -> Result<BoxStream<'static, ExecOutput>, Failure> {
    check(&request)?;
    let output = app.agents.exec(vm.id, request).await.map_err(|error| failure(vm, error))?;
    console_open::record(app, caller, vm, Console::Command);
    Ok(output)
}

pub(crate) async fn read(
    app: &App,
    caller: &Caller,
    vm: &Vm,
    query: FileQuery,
) -> Result<BoxStream<'static, io::Result<Bytes>>, Failure> {
    let NewFile { path, mode } = file(query)?;
    if mode.is_some() {
        return Err(ControlError::Field { field: "mode", why: "only for writing".to_owned() }.into());
    }
    let contents = app.agents.read(vm.id, path).await.map_err(|error| failure(vm, error))?;
    console_open::record(app, caller, vm, Console::FileRead);
    Ok(contents)
}

pub(crate) async fn write(
    app: &App,
    caller: &Caller,
    vm: &Vm,
    query: FileQuery,
    contents: Body,
) -> Result<(), Failure> {
    let written = app.agents.write(vm.id, file(query)?, upload(contents)).await;
    // After an error, the file may still have changed.
    if written.as_ref().err().is_none_or(AgentError::may_have_acted) {
        console_open::record(app, caller, vm, Console::FileWrite);
    }
    written.map_err(|error| failure(vm, error))
}

fn failure(vm: &Vm, error: AgentError) -> Failure {
    Failure::Agent { vm: vm.name.clone(), error }
}

fn check(ExecRequest { command, stdin }: &ExecRequest) -> Result<(), Failure> {
    let wrong = |field, why: String| Err(ControlError::Field { field, why }.into());
    if command.first().is_none_or(String::is_empty) {
        return wrong("command", "it needs at least the name of a program".to_owned());
    }
    if command.iter().any(|word| word.contains('\0')) {
        return wrong("command", "an argument cannot contain a null byte".to_owned());
    }
    if command.iter().map(String::len).sum::<usize>() > ARGUMENTS_MAX {
        return wrong("command", "the arguments are longer than 1 MiB; write them to a file instead".to_owned());
    }
    if stdin.as_ref().is_some_and(|stdin| stdin.0.len() > STDIN_MAX) {
        let why = format!("it is larger than {} MiB; write it to a file instead", STDIN_MAX >> 20);
        return wrong("stdin", why);
    }
    Ok(())
}

fn file(FileQuery { path, mode }: FileQuery) -> Result<NewFile, Failure> {
    let path = path.unwrap_or_default();
    // Guests with Windows have paths like C:\file.
    if !(path.starts_with('/') || path.get(1..3) == Some(":\\")) || path.contains('\0') {
        let why = "it must be the absolute path of a file in the guest, such as /etc/motd".to_owned();
        return Err(ControlError::Field { field: "path", why }.into());
    }
    let parse = |text: String| match u32::from_str_radix(&text, 8) {
        Ok(mode) if mode <= 0o7777 && text.bytes().all(|digit| digit.is_ascii_digit()) => Ok(mode),
        _ => Err(ControlError::Field { field: "mode", why: "it must be octal, such as 644".to_owned() }),
    };
    Ok(NewFile { path, mode: mode.map(parse).transpose()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_api::agent::Base64;

    #[test]
    fn invalid_commands_and_files_are_refused() {
        let command =
            |words: &[&str]| ExecRequest { command: words.iter().map(ToString::to_string).collect(), stdin: None };
        assert!(check(&command(&["printf", "%s", "", "a b"])).is_ok());
        let long = "x".repeat(ARGUMENTS_MAX);
        for bad in [&[""][..], &["a\0b"], &["echo", long.as_str()], &[]] {
            assert!(check(&command(bad)).is_err(), "{} words", bad.len());
        }
        let large = ExecRequest { stdin: Some(Base64(vec![0; STDIN_MAX + 1])), ..command(&["cat"]) };
        assert!(matches!(check(&large), Err(Failure::Control(ControlError::Field { field: "stdin", .. }))));

        let file = |path: &str, mode: Option<&str>| {
            file(FileQuery { path: Some(path.to_owned()), mode: mode.map(str::to_owned) })
        };
        assert_eq!(file("/etc/a b", Some("0640")).unwrap(), NewFile { path: "/etc/a b".to_owned(), mode: Some(0o640) });
        assert_eq!(file("C:\\x", None).unwrap().mode, None);
        for (path, mode) in [("", None), ("etc/motd", None), ("/a\0b", None), ("/a", Some("rw")), ("/a", Some("+644"))]
        {
            assert!(file(path, mode).is_err(), "{path:?} {mode:?}");
        }
    }
}
