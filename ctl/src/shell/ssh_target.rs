//! The `ssh` command line for one guest, and checks whether its SSH server answers.

use std::{io, net::Ipv4Addr, process::Stdio, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    net::TcpStream,
    process::Command,
};

/// The time limit for a check: a connection through a jump host and the server's first line.
const CHECK_LIMIT: Duration = Duration::from_secs(5);
/// How long to wait for a refused connection: one round trip. After that, ssh itself waits.
const REFUSAL_LIMIT: Duration = Duration::from_millis(500);
/// The first bytes that an SSH server sends (RFC 4253, 4.2).
const GREETING: &[u8] = b"SSH-";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SshTarget {
    pub(crate) ip: Ipv4Addr,
    pub(crate) port: u16,
    pub(crate) user: Option<String>,
    /// The jump host.
    pub(crate) through: Option<String>,
    pub(crate) identity: Option<String>,
    pub(crate) options: Vec<String>,
    /// The name under which the guest's host key is stored.
    pub(crate) host_key_alias: String,
    pub(crate) known_hosts: Option<String>,
}

impl SshTarget {
    /// The command line, starting with `ssh`. `more` are further options, `words` the command to run in the guest.
    pub(crate) fn line(&self, more: &[&str], words: &[String]) -> Vec<String> {
        let mut line = vec!["ssh".to_owned()];
        let mut option = |text: String| line.extend(["-o".to_owned(), text]);
        // The user's options come first, because ssh uses the first value of each option.
        self.options.iter().cloned().for_each(&mut option);
        option(format!("HostKeyAlias={}", self.host_key_alias));
        if let Some(file) = &self.known_hosts {
            option(format!("UserKnownHostsFile={file}"));
        }
        // Accepts the first key under a name and refuses a different one later. The address is not checked.
        option("StrictHostKeyChecking=accept-new".to_owned());
        option("CheckHostIP=no".to_owned());
        more.iter().map(|text| (*text).to_owned()).for_each(&mut option);
        let mut flag = |flag: &str, value: &Option<String>| {
            line.extend(value.iter().flat_map(|value| [flag.to_owned(), value.clone()]));
        };
        flag("-J", &self.through);
        flag("-i", &self.identity);
        flag("-l", &self.user);
        flag("-p", &Some(self.port).filter(|port| *port != 22).map(|port| port.to_string()));
        line.push(self.ip.to_string());
        if !words.is_empty() {
            line.push("--".to_owned());
            line.extend_from_slice(words);
        }
        line
    }
}

/// Checks whether the guest's SSH server answers, or returns a short reason.
pub(crate) async fn answers(target: &SshTarget) -> Result<(), String> {
    let connected = async {
        match &target.through {
            None => {
                let stream = TcpStream::connect((target.ip, target.port)).await.map_err(|e| e.to_string())?;
                read_greeting(stream).await
            }
            Some(through) => {
                // The jump host forwards the bytes, so the first ones show whether an SSH server answers.
                let mut command = Command::new("ssh");
                command.args(["-o", "BatchMode=yes", "-W", &format!("{}:{}", target.ip, target.port), through]);
                command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
                let mut child = command.spawn().map_err(|e| format!("ssh: {e}"))?;
                let stream = child.stdout.take().ok_or("ssh has no output")?;
                read_greeting(stream).await.map_err(|why| format!("through {through}: {why}"))
            }
        }
    };
    tokio::time::timeout(CHECK_LIMIT, connected).await.unwrap_or_else(|_| Err("no answer".to_owned()))
}

/// Whether the guest refuses connections. Only known for guests with a direct route.
pub(crate) async fn refuses(target: &SshTarget) -> bool {
    let attempt = TcpStream::connect((target.ip, target.port));
    let refused = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    let result = tokio::time::timeout(REFUSAL_LIMIT, attempt).await;
    target.through.is_none() && matches!(result, Ok(Err(error)) if refused(&error))
}

async fn read_greeting(mut stream: impl AsyncRead + Unpin) -> Result<(), String> {
    let mut first = [0; GREETING.len()];
    match stream.read_exact(&mut first).await {
        Ok(_) if first == GREETING => Ok(()),
        Ok(_) => Err("the answer is not from an SSH server".to_owned()),
        Err(_) => Err("the connection was closed".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{io::AsyncWriteExt as _, net::TcpListener};

    fn target() -> SshTarget {
        SshTarget {
            ip: Ipv4Addr::new(10, 77, 2, 14),
            port: 22,
            user: Some("debian".to_owned()),
            through: None,
            identity: None,
            options: vec!["ForwardAgent=yes".to_owned()],
            host_key_alias: "waifu-1".to_owned(),
            known_hosts: Some("\"/s/known_hosts\"".to_owned()),
        }
    }

    #[test]
    fn ssh_command_line() {
        let plain = target().line(&[], &[]).join(" ");
        assert_eq!(
            plain,
            "ssh -o ForwardAgent=yes -o HostKeyAlias=waifu-1 -o UserKnownHostsFile=\"/s/known_hosts\" \
             -o StrictHostKeyChecking=accept-new -o CheckHostIP=no -l debian 10.77.2.14"
        );
        let far = SshTarget { through: Some("root@n1".to_owned()), port: 2222, options: vec![], ..target() };
        let far = far.line(&["BatchMode=yes"], &["uptime".to_owned(), "-p".to_owned()]).join(" ");
        assert!(far.ends_with("-o BatchMode=yes -J root@n1 -l debian -p 2222 10.77.2.14 -- uptime -p"), "{far}");
    }

    #[tokio::test]
    async fn ssh_server_is_recognised_by_its_first_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = |port| SshTarget { ip: Ipv4Addr::LOCALHOST, port, ..target() };
        let port = listener.local_addr().unwrap().port();
        for (said, good) in [(&b"SSH-2.0-OpenSSH_9.2\r\n"[..], true), (b"HTTP/1.1 200 OK\r\n", false), (b"", false)] {
            let target = at(port);
            let (met, ()) = tokio::join!(answers(&target), async {
                listener.accept().await.unwrap().0.write_all(said).await.unwrap();
            });
            assert_eq!(met.is_ok(), good, "{said:?}");
        }
        assert!(!refuses(&at(port)).await);
        drop(listener);
        assert!(answers(&at(port)).await.is_err() && refuses(&at(port)).await);
        assert!(!refuses(&SshTarget { through: Some("n1".to_owned()), ..at(port) }).await, "unknown via a jump host");
    }
}
