//! Errors of commands: the message on stderr, and the exit code.

use crate::terminal::{Terminal, Tone, printable, stderr};
use std::{fmt::Write as _, io, path::PathBuf};
use waifud_api::{
    client::{ClientError, Refusal, SetupError, UNTRUSTED},
    exit::Exit,
    problem::{FieldError, Problem},
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The API refused, or could not be reached.
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error("{0}")]
    Usage(String),
    #[error("{path}: {source}")]
    File { path: String, source: io::Error },
    #[error("{what}: {source}")]
    Io { what: &'static str, source: io::Error },
    /// Any other failure.
    #[error("{message}")]
    Ended {
        exit: Exit,
        message: String,
        /// What to do next; usually a command.
        hint: Option<String>,
    },
    /// The command failed, and the text that the user wrote is saved in a file.
    #[error("{cause}")]
    Kept {
        path: PathBuf,
        /// The command that continues with the text.
        again: String,
        cause: Box<Failure>,
    },
    /// The reader has closed the pipe. Not reported.
    #[error("the output was closed")]
    Closed,
    #[error("some of it failed")]
    Reported(Exit),
}

impl Failure {
    pub(crate) fn ended(exit: Exit, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Ended { exit, message: message.into(), hint: Some(hint.into()) }
    }

    pub(crate) fn exit(&self) -> Exit {
        match self {
            // A missing file is usually a mistyped argument. Other file errors are not usage errors.
            Self::File { source, .. } | Self::Client(ClientError::File { source, .. })
                if source.kind() == io::ErrorKind::NotFound =>
            {
                Exit::Usage
            }
            Self::Client(error) => error.exit(),
            Self::Setup(SetupError::Http(_)) => Exit::Failed,
            Self::Setup(_) | Self::Usage(_) => Exit::Usage,
            Self::File { .. } | Self::Io { .. } => Exit::Failed,
            Self::Ended { exit, .. } | Self::Reported(exit) => *exit,
            Self::Kept { cause, .. } => cause.exit(),
            Self::Closed => Exit::Closed,
        }
    }

    /// The server's error, if the server refused the request.
    pub(crate) fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Client(error) => error.problem(),
            _ => None,
        }
    }
}

/// Prints the error on stderr and returns the exit code.
pub(crate) fn report(failure: &Failure, terminal: Terminal) -> Exit {
    if !matches!(failure, Failure::Reported(_) | Failure::Closed) {
        stderr(&render(failure, terminal.colour_err));
    }
    failure.exit()
}

/// The message: cause, evidence, what to do.
pub(crate) fn render(failure: &Failure, colour: bool) -> String {
    if let Failure::Kept { path, again, cause } = failure {
        let (path, again) = (printable(&path.display().to_string()), printable(again));
        return format!("{}your text is saved in {path}\nto continue: {again}\n", render(cause, colour));
    }
    // A wait that timed out must not look like a failure: the operation continues, and the message says how to follow it.
    if let Failure::Ended { exit: Exit::TimedOut, message, hint } = failure {
        let follow = hint.as_ref().map(|hint| format!("follow: {}\n", printable(hint))).unwrap_or_default();
        return format!("{}\n{follow}", printable(message));
    }
    let mut text = format!("{} ", Tone::Bad.paint("error:", colour));
    match failure {
        Failure::Client(ClientError::Problem(problem)) => render_problem(&mut text, problem),
        Failure::Client(ClientError::Unreachable(refusals)) => {
            text.push_str("no endpoint answers [unreachable]\n");
            render_refusals(&mut text, refusals);
            text.push_str(if refusals.iter().any(|refusal| refusal.reason == UNTRUSTED) {
                "try: waifuctl login https://host:7443, to check and save the cluster's CA; or use --ca-file\n"
            } else {
                "try: set --host or WAIFU_HOST to a running node: unix:/run/waifud/api.sock or https://host:7443\n"
            });
        }
        Failure::Client(ClientError::Unanswered(refusals)) => {
            text.push_str("the request was sent but not answered; it may or may not have been done [unanswered]\n");
            render_refusals(&mut text, refusals);
            text.push_str("try: check whether it was done before you repeat it\n");
        }
        Failure::Client(ClientError::File { path, source }) => {
            let _ = writeln!(text, "{}: {}", path.display(), without_number(&source.to_string()));
        }
        Failure::Ended { message, hint, .. } => {
            let _ = writeln!(text, "{}", printable(message));
            if let Some(hint) = hint {
                let _ = writeln!(text, "try: {}", printable(hint));
            }
        }
        other => {
            let _ = writeln!(text, "{}", printable(without_number(&other.to_string())));
        }
    }
    text
}

/// Removes the error number from a system error such as `No such file or directory (os error 2)`.
pub(crate) fn without_number(text: &str) -> &str {
    text.rfind(" (os error ").filter(|_| text.ends_with(')')).map_or(text, |at| &text[..at])
}

/// The error's detail without the reasons of the nodes, which are listed separately below it.
pub(crate) fn cause(problem: &Problem) -> &str {
    let reasons: Vec<_> = problem.nodes.iter().map(|node| format!("{} {}", node.node, node.reason)).collect();
    let listed = format!(": {}", reasons.join("; "));
    problem.detail.strip_suffix(&listed).filter(|_| !reasons.is_empty()).unwrap_or(&problem.detail)
}

/// The errors of single fields, without those that the detail already contains.
pub(crate) fn field_errors(problem: &Problem) -> impl Iterator<Item = &FieldError> {
    problem.errors.iter().filter(|error| !problem.detail.contains(&format!("{}: {}", error.field, error.message)))
}

fn render_problem(text: &mut String, problem: &Problem) {
    let _ = writeln!(text, "{} [{}]", printable(cause(problem)), problem.code);
    for error in field_errors(problem) {
        let _ = writeln!(text, "  {}: {}", printable(&error.field), printable(&error.message));
    }
    let width = problem.nodes.iter().map(|n| n.node.as_str().len()).max().unwrap_or(0);
    if !matches!(problem.nodes.as_slice(), [only] if cause(problem).ends_with(&only.reason)) {
        for node in &problem.nodes {
            let _ = writeln!(text, "  {:width$}  {}", node.node, printable(&node.reason));
        }
    }
    if let Some(remedy) = &problem.remedy {
        let _ = writeln!(text, "try: {}", printable(remedy));
    }
    // The server's log only helps with internal errors.
    if let (500, Some(id)) = (problem.status, &problem.request_id) {
        let _ = writeln!(text, "for details, search the server's log for request {}", printable(id));
    }
}

fn render_refusals(text: &mut String, refusals: &[Refusal]) {
    for refusal in refusals {
        let _ = writeln!(text, "  {}  {}", refusal.endpoint, printable(&refusal.reason));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use waifud_api::problem::ProblemCode;
    use waifud_model::name::NodeName;

    #[test]
    fn error_shows_cause_evidence_and_remedy() {
        let problem = Problem::new(ProblemCode::NoNodeFits, "no node has 64 GiB of memory free\u{1b}[31m")
            .with_remedy("waifuctl node list")
            .with_field("memory", "at most 31 GiB")
            .with_node(NodeName::new("n1").unwrap(), "cordoned")
            .with_node(NodeName::new("host-10").unwrap(), "12 GiB free");
        let failure = Failure::Client(ClientError::Problem(Box::new(problem)));
        assert_eq!(failure.exit(), Exit::Failed);
        expect![[r#"
            error: no node has 64 GiB of memory free [31m [no_node_fits]
              memory: at most 31 GiB
              n1       cordoned
              host-10  12 GiB free
            try: waifuctl node list
        "#]]
        .assert_eq(&render(&failure, false));
    }

    #[test]
    fn error_repeats_nothing() {
        let problem = Problem::new(ProblemCode::NoNodeFits, "no node can take the VM: n1 is full; n2 is cordoned")
            .with_node(NodeName::new("n1").unwrap(), "is full")
            .with_node(NodeName::new("n2").unwrap(), "is cordoned");
        expect![[r#"
            error: no node can take the VM [no_node_fits]
              n1  is full
              n2  is cordoned
        "#]]
        .assert_eq(&render(&Failure::Client(ClientError::Problem(Box::new(problem))), false));
        let problem = Problem::new(ProblemCode::NoNodeFits, "node n1 cannot take the VM: it is full")
            .with_node(NodeName::new("n1").unwrap(), "is full");
        expect![[r#"
            error: node n1 cannot take the VM: it is full [no_node_fits]
        "#]]
        .assert_eq(&render(&Failure::Client(ClientError::Problem(Box::new(problem))), false));
        let problem = Problem::new(ProblemCode::Invalid, "disk: too small").with_field("disk", "too small");
        expect![[r#"
            error: disk: too small [invalid]
        "#]]
        .assert_eq(&render(&Failure::Client(ClientError::Problem(Box::new(problem))), false));
        let source = io::Error::from_raw_os_error(2);
        let missing = Failure::File { path: "x.yaml".to_owned(), source };
        assert_eq!(render(&missing, false), "error: x.yaml: No such file or directory\n");
    }

    #[test]
    fn unknown_ca_suggests_login() {
        let reason = UNTRUSTED.to_owned();
        let refusal = Refusal { endpoint: "https://n1".parse().unwrap(), reason };
        expect![[r#"
            error: no endpoint answers [unreachable]
              https://n1:7443  its certificate is signed by an unknown CA
            try: waifuctl login https://host:7443, to check and save the cluster's CA; or use --ca-file
        "#]]
        .assert_eq(&render(&Failure::Client(ClientError::Unreachable(vec![refusal])), false));
    }

    #[test]
    fn unreachable_endpoints_show_their_reasons() {
        let refusal =
            |endpoint: &str, reason: &str| Refusal { endpoint: endpoint.parse().unwrap(), reason: reason.to_owned() };
        let failure = Failure::Client(ClientError::Unreachable(vec![
            refusal("unix:/run/waifud/api.sock", "there is no such socket; is waifud running here?"),
            refusal("https://n1", "connection refused; is waifud running there?"),
        ]));
        assert_eq!(failure.exit(), Exit::Unreachable);
        expect![[r#"
            error: no endpoint answers [unreachable]
              unix:/run/waifud/api.sock  there is no such socket; is waifud running here?
              https://n1:7443  connection refused; is waifud running there?
            try: set --host or WAIFU_HOST to a running node: unix:/run/waifud/api.sock or https://host:7443
        "#]]
        .assert_eq(&render(&failure, false));
    }
}
