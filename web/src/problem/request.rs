//! Problems for requests that are invalid or not allowed.

use super::Failure;
use http::StatusCode;
use waifud_api::problem::{Problem, ProblemCode};
use waifud_control::error::{fields, unprocessable};

/// How many characters of a client's own text are repeated in an answer.
const ECHO: usize = 200;

/// The request itself is at fault.
pub(super) fn describe(failure: &Failure) -> Problem {
    match failure {
        Failure::Unauthenticated => Problem::new(
            ProblemCode::Unauthenticated,
            "the request carries no token, or one that is unknown, expired or revoked",
        )
        .with_remedy("with single sign-on: waifuctl login --sso. Otherwise waifuctl token create makes one on a node; give it to waifuctl login or --token-file, or send Authorization: Bearer TOKEN"),
        Failure::NotAllowed { needed, role } => {
            Problem::new(ProblemCode::NotAllowed, format!("this needs the role {needed}, and the caller is {role}"))
                .with_remedy(format!("ask an admin to do it, or for a token with the role {needed}"))
        }
        Failure::NoSuchPath(path) => {
            Problem::new(ProblemCode::NoSuchEndpoint, format!("there is nothing at {}", cut(path)))
                .with_remedy("all paths are listed in /api/v1/openapi.json")
        }
        Failure::Method(method) => {
            let detail = format!("{method} is not possible here; the Allow header lists what is");
            Problem {
                status: StatusCode::METHOD_NOT_ALLOWED.as_u16(),
                ..Problem::new(ProblemCode::NoSuchEndpoint, detail)
            }
        }
        Failure::MediaType { wanted } => {
            Problem::new(ProblemCode::UnsupportedMedia, format!("the body must be {wanted}, as Content-Type says it"))
        }
        Failure::TooLarge { limit } => {
            Problem::new(ProblemCode::TooLarge, format!("the body has more than {limit}, which is the most taken here"))
        }
        Failure::Syntax(why) => Problem::new(ProblemCode::Invalid, format!("the body is not JSON: {}", cut(why))),
        Failure::Shape(why) => {
            unprocessable(Problem::new(ProblemCode::Invalid, format!("the body is not valid: {}", cut(why))))
        }
        Failure::Document { field, why, remedy } => {
            let problem = Problem::new(ProblemCode::Invalid, format!("{field}: {why}"));
            unprocessable(problem.with_field(*field, why.as_str()).with_remedy(*remedy))
        }
        Failure::BrokenOff => Problem::new(ProblemCode::Invalid, "the connection closed before the end of the body"),
        Failure::Query(why) => query(why),
        Failure::Parameters(errors) => fields(INVALID_QUERY, errors),
        Failure::Path(why) => Problem::new(ProblemCode::Invalid, cut(why)),
        Failure::Header { name, why } => {
            Problem::new(ProblemCode::Invalid, format!("the header {name} is not valid: {why}"))
                .with_field(*name, why.as_str())
        }
        Failure::Plain { status, text } => plain(*status, text),
        Failure::Changed { seen, now } => Problem::new(
            ProblemCode::Stale,
            format!("it was changed in between: it is at revision {now}, and the request was made for {seen}"),
        )
        .with_remedy("read it again, and make the change to what is there now"),
        Failure::TimedOut(after) => Problem::new(
            ProblemCode::TimedOut,
            format!("there was no answer within {} s; the work may still continue", after.as_secs()),
        )
        .with_remedy("check whether it was done before sending it again, or send it with the same Idempotency-Key"),
        Failure::TooSlow(after) => {
            let detail = format!("the body did not arrive within {} s", after.as_secs());
            let problem = Problem::new(ProblemCode::TimedOut, detail).with_remedy("send it again");
            Problem { status: StatusCode::REQUEST_TIMEOUT.as_u16(), ..problem }
        }
        Failure::TooMany(wait) => Problem::new(
            ProblemCode::TooMany,
            format!("too many requests from this client; the next one is allowed in {} ms", wait.as_millis() + 1),
        )
        .with_remedy("wait a moment; to watch for changes, follow the events instead of polling"),
        // `Failure::problem` handles all other failures before it calls this function.
        other => Problem::new(ProblemCode::Internal, other.to_string()),
    }
}

/// The beginning of all messages about queries.
const INVALID_QUERY: &str = "the query is not valid: ";

/// The reason often begins with the parameter's name.
fn query(why: &str) -> Problem {
    let why = cut(why);
    let problem = Problem::new(ProblemCode::Invalid, format!("{INVALID_QUERY}{why}"));
    let is_name = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
    match why.split_once(": ") {
        Some((name, why)) if is_name(name) => problem.with_field(name, why),
        _ => problem,
    }
}

/// An error of a library that does not write problem documents. The status is kept, and the text becomes the detail.
fn plain(status: StatusCode, text: &str) -> Problem {
    let code = match status {
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => ProblemCode::NoSuchEndpoint,
        StatusCode::PAYLOAD_TOO_LARGE => ProblemCode::TooLarge,
        StatusCode::UNSUPPORTED_MEDIA_TYPE => ProblemCode::UnsupportedMedia,
        _ if status.is_client_error() => ProblemCode::Invalid,
        _ => ProblemCode::Internal,
    };
    let detail = match (code, text.is_empty()) {
        (ProblemCode::Internal, _) => "this node could not answer, because of a fault of its own".to_owned(),
        (_, true) => status.canonical_reason().unwrap_or("the request was refused").to_owned(),
        (_, false) => cut(text),
    };
    Problem { status: status.as_u16(), ..Problem::new(code, detail) }
}

/// A text of the client, shortened for an answer.
pub(crate) fn cut(text: &str) -> String {
    text.chars().take(ECHO).collect()
}
