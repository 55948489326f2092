//! Agents of fake guests. They run the commands and open the files of the machine that runs the test, so that the
//! scripts for guests meet a real shell.

use super::FakeHypervisor;
use crate::{AgentError, HypervisorError};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    fs::File,
    io::{self, Read as _, Write as _},
    os::unix::process::ExitStatusExt as _,
    process::{Child, Command, Stdio},
    sync::Arc,
    thread::JoinHandle,
};
use waifud_api::agent::Base64;
use waifud_model::ids::VmId;

#[derive(Debug, Default)]
pub(super) struct Agents(BTreeMap<VmId, Arc<Mutex<FakeAgent>>>);

#[derive(Debug, Default)]
struct FakeAgent {
    blocks: BTreeSet<String>,
    files: BTreeMap<i64, File>,
    processes: BTreeMap<i64, Process>,
    /// Whether each of the guest's CPUs is online.
    cpus: Vec<bool>,
}

#[derive(Debug)]
struct Process {
    child: Child,
    errors: JoinHandle<io::Result<Vec<u8>>>,
}

impl FakeHypervisor {
    /// The guest gets an agent that blocks these commands.
    pub fn start_agent(&self, vm: VmId, blocks: &[&str]) {
        let blocks = blocks.iter().map(ToString::to_string).collect();
        let agent = FakeAgent { blocks, cpus: vec![true], ..FakeAgent::default() };
        self.world.lock().agents.0.insert(vm, Arc::new(Mutex::new(agent)));
    }

    /// The guest registers new CPUs, which are offline.
    pub fn register_cpus(&self, vm: VmId, count: usize) {
        let agent = self.world.lock().agents.0.get(&vm).cloned();
        if let Some(agent) = agent {
            let mut agent = agent.lock();
            let all = agent.cpus.len() + count;
            agent.cpus.resize(all, false);
        }
    }

    pub(super) fn answer_agent(&self, vm: VmId, request: &str) -> Result<String, AgentError> {
        match self.with(vm, |guest| Ok(guest.state.is_active())) {
            Ok(true) => {}
            Ok(false) | Err(HypervisorError::NoDomain(_)) => return Err(AgentError::Off),
            Err(error) => return Err(error.into()),
        }
        let agent = self.world.lock().agents.0.get(&vm).cloned().ok_or(AgentError::Absent)?;
        let request: Value = serde_json::from_str(request).map_err(refused)?;
        let name = request["execute"].as_str().unwrap_or_default();
        let answer = agent.lock().answer(name, &request["arguments"])?;
        Ok(json!({ "return": answer }).to_string())
    }
}

fn refused(error: impl Display) -> AgentError {
    AgentError::Refused(error.to_string())
}

fn bytes(value: &Value) -> Result<Vec<u8>, AgentError> {
    serde_json::from_value::<Option<Base64>>(value.clone()).map(|data| data.unwrap_or_default().0).map_err(refused)
}

impl FakeAgent {
    fn answer(&mut self, name: &str, given: &Value) -> Result<Value, AgentError> {
        if self.blocks.contains(name) {
            return Err(AgentError::Blocked(name.to_owned()));
        }
        let text = |field: &str| given[field].as_str().unwrap_or_default().to_owned();
        match name {
            "guest-info" => {
                let blocked = self.blocks.iter().map(|name| json!({ "name": name, "enabled": false }));
                let known = blocked.chain([json!({ "name": "guest-info", "enabled": true })]);
                Ok(json!({ "version": "7.2.0", "supported_commands": known.collect::<Vec<_>>() }))
            }
            "guest-exec" => self.exec(given),
            "guest-exec-status" => self.status(given["pid"].as_i64().unwrap_or_default()),
            "guest-file-open" => {
                let path = text("path");
                let mode = text("mode");
                let file = if mode == "w" { File::create(path) } else { File::open(path) }.map_err(refused)?;
                let handle = self.files.last_key_value().map_or(1000, |(last, _)| last + 1);
                self.files.insert(handle, file);
                Ok(handle.into())
            }
            "guest-file-read" => {
                let mut data = Vec::new();
                let most = given["count"].as_u64().unwrap_or_default();
                self.file(given)?.take(most).read_to_end(&mut data).map_err(refused)?;
                Ok(json!({ "count": data.len(), "eof": data.is_empty(), "buf-b64": Base64(data) }))
            }
            "guest-file-write" => {
                let data = bytes(&given["buf-b64"])?;
                self.file(given)?.write_all(&data).map_err(refused)?;
                Ok(json!({ "count": data.len(), "eof": false }))
            }
            "guest-file-flush" => self.file(given)?.flush().map(|()| json!({})).map_err(refused),
            "guest-file-close" => {
                let handle = given["handle"].as_i64().unwrap_or_default();
                self.files.remove(&handle).map(|_| json!({})).ok_or_else(|| refused("there is no such handle"))
            }
            "guest-get-vcpus" => {
                let cpus = self.cpus.iter().enumerate();
                Ok(cpus.map(|(id, online)| json!({ "logical-id": id, "online": online })).collect())
            }
            "guest-set-vcpus" => {
                let changes = given["vcpus"].as_array().map(Vec::as_slice).unwrap_or_default();
                for change in changes {
                    let id = change["logical-id"].as_u64().and_then(|id| usize::try_from(id).ok());
                    if let Some(cpu) = id.and_then(|id| self.cpus.get_mut(id)) {
                        *cpu = change["online"] == true;
                    }
                }
                Ok(changes.len().into())
            }
            _ => Err(AgentError::Blocked(name.to_owned())),
        }
    }

    fn file(&mut self, given: &Value) -> Result<&mut File, AgentError> {
        let handle = given["handle"].as_i64().unwrap_or_default();
        self.files.get_mut(&handle).ok_or_else(|| refused("there is no such handle"))
    }

    fn exec(&mut self, given: &Value) -> Result<Value, AgentError> {
        let words = given["arg"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let mut command = Command::new(given["path"].as_str().unwrap_or_default());
        command.args(words).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(refused)?;
        let stdin = child.stdin.take();
        let stderr = child.stderr.take();
        let input = bytes(&given["input-data"])?;
        // The command may end without reading its input.
        std::thread::spawn(move || stdin.map(|mut stdin| stdin.write_all(&input)));
        let errors = std::thread::spawn(move || -> io::Result<Vec<u8>> {
            let mut output = Vec::new();
            stderr.map_or(Ok(0), |mut stderr| stderr.read_to_end(&mut output))?;
            Ok(output)
        });
        let pid = i64::from(child.id());
        self.processes.insert(pid, Process { child, errors });
        Ok(json!({ "pid": pid }))
    }

    /// A process has ended once nothing holds its standard error open any more, as with the real agent.
    fn status(&mut self, pid: i64) -> Result<Value, AgentError> {
        let process = self.processes.get_mut(&pid).ok_or_else(|| refused("there is no such process"))?;
        let ended = process.child.try_wait().map_err(refused)?;
        let status = match ended {
            Some(status) if process.errors.is_finished() => status,
            _ => return Ok(json!({ "exited": false })),
        };
        let output = self.processes.remove(&pid).and_then(|process| process.errors.join().ok());
        let output = output.transpose().map_err(refused)?;
        let mut answer = json!({ "exited": true, "err-data": Base64(output.unwrap_or_default()) });
        if let Some(code) = status.code() {
            answer["exitcode"] = code.into();
        }
        if let Some(signal) = status.signal() {
            answer["signal"] = signal.into();
        }
        Ok(answer)
    }
}
