//! Webhooks and mail, against servers on loopback.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, mpsc},
};

use serde_json::{Value, json};

use super::{servers::*, *};
use crate::notify::{NotifyError::*, *};

fn message() -> Message {
    Message {
        subject: "Backup of web failed\r\nBcc: x@example.org".to_owned(),
        body: "<!channel> & more\n.\nlast line".to_owned(),
        fields: json!({ "vm": "web" }),
    }
}

#[test]
fn webhook_posts_text_and_fields() {
    let (sender, received) = mpsc::channel();
    let server = Fake::new(move |request| {
        sender.send((format!("{} {}", request.method, request.path), request.body.clone())).unwrap();
        Reply::Status(204, Vec::new())
    });
    let message =
        Message { subject: "Failed".to_owned(), body: format!("<!channel> {}", "ä".repeat(3000)), ..message() };
    webhook(&format!("http://{}/hook?token=1", server.address), &message).unwrap();
    let (line, body) = received.try_recv().unwrap();
    let document: Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(line, "POST /hook?token=1");
    assert_eq!((&document["vm"], &document["subject"]), (&json!("web"), &json!("Failed")));
    assert!(document["text"].as_str().unwrap().starts_with("Failed\n&lt;!channel&gt; ää"));
    assert_eq!(document["content"].as_str().unwrap().chars().count(), 2000);
    assert_eq!(document.get("priority"), None, "Mattermost would refuse it");
    webhook(&format!("http://{}/message?token=1", server.address), &message).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&received.try_recv().unwrap().1).unwrap()["priority"], 8);
}

#[test]
fn webhook_errors_hide_the_url_and_redirects_fail() {
    for (status, cause) in [(307, "final URL"), (500, "500"), (0, "closed")] {
        let server = Fake::new(move |request| match status {
            _ if request.path == "/moved" => Reply::Status(200, Vec::new()),
            0 => Reply::Hangup,
            _ => Reply::Status(status, request.path.clone().into()),
        });
        let error = webhook(&format!("http://me:hunter2@{}/hunter2?hunter2", server.address), &message()).unwrap_err();
        assert!(error.to_string().contains(cause) && !format!("{error:?}").contains("hunter2"), "{error}");
    }
    check_webhook("https://example.org/hook").unwrap();
    assert_fails!(check_webhook("example.org/hook"), Invalid(_), "https://");
    assert_fails!(check_webhook("file:///etc/passwd"), Invalid(_));
}

/// Answers SMTP until the client leaves or asks for TLS, and returns the lines that it sent.
fn smtp(stream: impl Read + Write, greet: bool, offers: &str) -> Vec<String> {
    let mut stream = BufReader::new(stream);
    let mut lines: Vec<String> = Vec::new();
    let mut answer = if greet { "220 hello\r\n".to_owned() } else { String::new() };
    let mut in_data = false;
    loop {
        let mut line = String::new();
        let answered = stream.get_mut().write_all(answer.as_bytes());
        let upgraded = lines.last().is_some_and(|line| line == "STARTTLS");
        if answered.is_err() || upgraded || stream.read_line(&mut line).unwrap_or(0) == 0 {
            return lines;
        }
        let line = line.trim_end();
        answer = match line.split(' ').next().unwrap() {
            _ if in_data && line != "." => String::new(),
            "EHLO" => format!("250-hello\r\n{offers}250 AUTH PLAIN\r\n"),
            "STARTTLS" => "220 go on\r\n".to_owned(),
            "AUTH" => "235 welcome\r\n".to_owned(),
            "RCPT" if line.contains("unknown@") => "550 no such user\r\n".to_owned(),
            "DATA" => "354 go on\r\n".to_owned(),
            _ => "250 ok\r\n".to_owned(),
        };
        in_data = (in_data || line == "DATA") && line != ".";
        lines.push(line.to_owned());
    }
}

fn mail_server(
    talk: impl FnOnce(TcpStream) -> Vec<String> + Send + 'static,
) -> (String, thread::JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    (listener.local_addr().unwrap().to_string(), thread::spawn(move || talk(listener.accept().unwrap().0)))
}

#[test]
fn mail_reaches_all_recipients_and_escapes_the_text() {
    let (address, server) = mail_server(|stream| smtp(stream, true, ""));
    let to = "a@example.org, Bea <b@example.org>";
    mail(&format!("smtp://me%40x:p%2Fw@{address}"), "waifud <vm@example.org>", to, &message()).unwrap();
    let lines = server.join().unwrap();
    // The base64 is that of "\0me@x\0p/w".
    for expected in [
        "AUTH PLAIN AG1lQHgAcC93",
        "MAIL FROM:<vm@example.org>",
        "RCPT TO:<a@example.org>",
        "RCPT TO:<b@example.org>",
        "Subject: Backup of web failed  Bcc: x@example.org",
        "..",
        "last line",
    ] {
        assert!(lines.iter().any(|line| line == expected), "{expected}: {lines:#?}");
    }

    let (address, _) = mail_server(|stream| smtp(stream, true, ""));
    let result = mail(&format!("smtp://{address}"), "vm@example.org", "unknown@example.org", &message());
    assert_fails!(result, Failed(_), "no such user");
}

#[test]
fn mail_with_tls_needs_a_trusted_server() {
    let send = |scheme: &str, address: &str| {
        mail(&format!("{scheme}://me:hunter2@{address}"), "vm@example.org", "a@example.org", &message())
    };
    let Some(dir) = std::env::var_os(INNER).map(PathBuf::from) else {
        let (address, server) = mail_server(|stream| smtp(stream, true, ""));
        assert_fails!(send("smtp+starttls", &address), Failed(_), "STARTTLS");
        assert!(!server.join().unwrap().concat().contains("AUTH"));
        // The host's certificates can be replaced only through the environment.
        let dir = tempfile::tempdir().unwrap();
        let printed = run_again(&["env"], dir.path()).env("SSL_CERT_FILE", dir.path().join("ca")).output().unwrap();
        return assert!(String::from_utf8_lossy(&succeeded(printed)).contains("1 passed"));
    };
    let [trusted, unknown] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    fs::write(dir.join("ca"), trusted.cert.pem()).unwrap();
    for (scheme, identity, accepted) in
        [("smtps", &trusted, true), ("smtp+starttls", &trusted, true), ("smtps", &unknown, false)]
    {
        let config = rustls::ServerConfig::builder_with_provider(waifud_common::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![identity.cert.der().clone()],
                identity.signing_key.serialize_der().try_into().unwrap(),
            );
        let connection = rustls::ServerConnection::new(Arc::new(config.unwrap())).unwrap();
        let (address, server) = mail_server(move |stream| {
            if scheme != "smtps" {
                smtp(&stream, true, "250-STARTTLS\r\n");
            }
            smtp(rustls::StreamOwned::new(connection, stream), scheme == "smtps", "")
        });
        let result = send(scheme, &address);
        assert_eq!(result.is_ok(), accepted, "{scheme}: {result:?}");
        assert_eq!(server.join().unwrap().contains(&"last line".to_owned()), accepted);
    }
}

#[test]
fn mail_settings_are_checked_without_showing_the_password() {
    let check = |server| check_mail(server, "vm@example.org", "a@example.org");
    for server in ["smtp://relay", "smtps://me:pw@[::1]:1465/", "smtp+starttls://me:pw@example.org"] {
        check(server).unwrap();
    }
    for server in
        ["example.org", "https://me:hunter2@x", "smtp://me:hunter2@x", "smtps://me:1/hunter2@x", "smtps://me@x"]
    {
        assert!(!check(server).unwrap_err().to_string().contains("hunter2"));
    }
    assert_fails!(check_mail("smtp://relay", "vm", "a@example.org"), Invalid(_), "\"vm\"");
    assert_fails!(check_mail("smtp://relay", "vm@example.org", ""), Invalid(_));
}
