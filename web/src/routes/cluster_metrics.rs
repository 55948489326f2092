//! `/metrics?cluster=true`: the metrics of all nodes in one text, for a monitoring system that knows only one address.
//!
//! Other nodes are asked through the [`Forwarder`](crate::forwarder::Forwarder) and have one second to answer. Each sample
//! gets the label `node`, metric families are merged as OpenMetrics requires, and `waifud_up` says which members
//! answered. What describes the whole cluster is reported once. A node that is silent or has another version does not
//! affect the metrics of the others.

use crate::{app::App, caller::Caller, forwarder::ForwardError};
use axum::body::{Body, to_bytes};
use futures::future::join_all;
use http::{Request, StatusCode};
use std::{collections::HashMap, fmt::Write as _, time::Duration};
use waifud_api::paths;
use waifud_model::{ids::NodeId, name::NodeName};

/// How long a node may take. Its metrics come from memory, and a monitoring system considers a slower node down.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The largest text accepted from a node. A running VM takes about a kilobyte.
const TEXT_MAX: usize = 4 << 20;

/// The last line. A text without it is incomplete.
const EOF: &str = "# EOF";

const LABEL: &str = "node";

/// The new name of a sample's own label `node`. Prometheus uses the same name.
const THEIR_LABEL: &str = "exported_node";

/// How the names of families begin that describe the whole cluster. Every node reports the same, so they are taken
/// only from the node that answers: sums would otherwise be multiples of the truth.
const CLUSTER: &str = "waifud_cluster_";

#[derive(Debug, thiserror::Error)]
enum GatherError {
    #[error("the request could not be made")]
    Request(#[from] http::Error),
    #[error("it could not be reached")]
    Forward(#[from] ForwardError),
    #[error("it answered {0}")]
    Status(StatusCode),
    #[error("the answer is incomplete")]
    Body(#[from] axum::Error),
    #[error("the answer is not UTF-8")]
    Text(#[from] std::string::FromUtf8Error),
    #[error("the answer was cut off")]
    CutOff,
    #[error("it took longer than {TIMEOUT:?}")]
    Late,
}

/// The metrics of all `members`. `own` are those of this node.
pub(crate) async fn gather(app: &App, caller: &Caller, members: &[(NodeId, NodeName)], own: String) -> String {
    // All nodes are asked in parallel, because a scrape must end within its second.
    let asked = members.iter().filter(|(node, _)| *node != app.node).map(async |(node, name)| {
        let result = match tokio::time::timeout(TIMEOUT, ask(app, caller, *node)).await {
            Ok(result) => result,
            Err(_) => Err(GatherError::Late),
        };
        if let Err(error) = &result {
            let error = error as &dyn std::error::Error;
            tracing::debug!(error, node = %name, "a node did not send its metrics");
        }
        (name, result.ok())
    });
    let others = join_all(asked).await;
    let mut texts: Vec<(&NodeName, Option<String>)> = vec![(&app.name, Some(own))];
    texts.extend(others);
    texts.sort_by_key(|(name, _)| *name);
    merge(&texts, &app.name)
}

async fn ask(app: &App, caller: &Caller, node: NodeId) -> Result<String, GatherError> {
    let request = Request::get(paths::METRICS).body(Body::empty())?;
    let response = app.forward(node, caller, request).await?;
    if response.status() != StatusCode::OK {
        return Err(GatherError::Status(response.status()));
    }
    let text = String::from_utf8(to_bytes(response.into_body(), TEXT_MAX).await?.into())?;
    if text.trim_end().ends_with(EOF) { Ok(text) } else { Err(GatherError::CutOff) }
}

/// A metric family, merged from all nodes.
#[derive(Debug, Default)]
struct Family {
    /// The `# HELP`, `# TYPE` and `# UNIT` lines of the first node that has the family.
    about: String,
    samples: String,
}

/// Merges the texts of all nodes, of which `own` is this one. A node without a text is reported as down.
fn merge(texts: &[(&NodeName, Option<String>)], own: &NodeName) -> String {
    let mut out = "# HELP waifud_up 1 if the node sent its metrics in time.\n# TYPE waifud_up gauge\n".to_owned();
    for (node, text) in texts {
        // Writing to a string does not fail.
        let _ = writeln!(out, "waifud_up{{{LABEL}=\"{node}\"}} {}", u8::from(text.is_some()));
    }
    let mut families: Vec<Family> = Vec::new();
    let mut places: HashMap<&str, usize> = HashMap::new();
    for (node, text) in texts {
        let Some(text) = text else { continue };
        // Families that earlier nodes have described are not described again.
        let known = families.len();
        let mut current = None;
        for line in text.lines().take_while(|line| *line != EOF) {
            if let Some(about) = line.strip_prefix("# ") {
                current = None;
                let Some(name) = about.split(' ').nth(1) else { continue };
                if *node != own && name.starts_with(CLUSTER) {
                    continue;
                }
                let place = *places.entry(name).or_insert(families.len());
                if place == families.len() {
                    families.push(Family::default());
                }
                if place >= known {
                    families[place].about.push_str(line);
                    families[place].about.push('\n');
                }
                current = Some(place);
            } else if let Some(family) = current.and_then(|place| families.get_mut(place))
                && let Some(sample) = labelled(line, node)
            {
                family.samples.push_str(&sample);
                family.samples.push('\n');
            }
        }
    }
    for family in &families {
        out.push_str(&family.about);
        out.push_str(&family.samples);
    }
    out.push_str(EOF);
    out.push('\n');
    out
}

/// Adds the node's label to a sample. `None` if the line is not a sample.
fn labelled(line: &str, node: &NodeName) -> Option<String> {
    let end = line.find(['{', ' '])?;
    let (name, rest) = line.split_at(end);
    let Some(inner) = rest.strip_prefix('{') else {
        return Some(format!("{name}{{{LABEL}=\"{node}\"}}{rest}"));
    };
    let mut labels = format!("{LABEL}=\"{node}\"");
    let mut rest = inner;
    while !rest.starts_with('}') {
        let (label, value) = rest.split_once("=\"")?;
        let (value, after) = value.split_at(closing_quote(value)?);
        let label = if label == LABEL { THEIR_LABEL } else { label };
        // Omits the sample's own label if it has the same value.
        if label != THEIR_LABEL || value != node.as_str() {
            let _ = write!(labels, ",{label}=\"{value}\"");
        }
        rest = after.strip_prefix('"')?;
        rest = rest.trim_prefix(',');
    }
    Some(format!("{name}{{{labels}{rest}"))
}

/// Where a label's value ends: at the first quote that is not escaped.
fn closing_quote(value: &str) -> Option<usize> {
    let mut escaped = false;
    value.bytes().position(|byte| {
        let ends = byte == b'"' && !escaped;
        escaped = byte == b'\\' && !escaped;
        ends
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_get_node_label() {
        let node: NodeName = "n1".parse().unwrap();
        for (line, wanted) in [
            ("a_total 1", Some("a_total{node=\"n1\"} 1")),
            ("a{} 1", Some("a{node=\"n1\"} 1")),
            ("a{b=\"c\"} 1 1700000000.5", Some("a{node=\"n1\",b=\"c\"} 1 1700000000.5")),
            (r#"a{b="}\",\\",c="d"} 1"#, Some(r#"a{node="n1",b="}\",\\",c="d"} 1"#)),
            ("a{node=\"n1\",v=\"2\"} 1", Some("a{node=\"n1\",v=\"2\"} 1")),
            ("a{node=\"n9\"} 1", Some("a{node=\"n1\",exported_node=\"n9\"} 1")),
            ("", None),
            ("a{b=\"c", None),
            ("a{b} 1", None),
        ] {
            assert_eq!(labelled(line, &node).as_deref(), wanted, "{line}");
        }
    }

    #[test]
    fn families_are_merged() {
        let (one, two, three) = ("n1".parse().unwrap(), "n2".parse().unwrap(), "n3".parse().unwrap());
        let about_all = "# HELP waifud_cluster_vms V.\n# TYPE waifud_cluster_vms gauge\nwaifud_cluster_vms 9\n";
        let first = "# HELP a A.\n# TYPE a counter\na_total 1\n# HELP b B.\n# TYPE b gauge\nb 2\n# EOF\n";
        let second = "# HELP c C.\n# TYPE c gauge\nc 3\n# HELP a Other.\n# TYPE a counter\na_total 4\n# EOF\n";
        let texts = [first, second].map(|text| Some(format!("{about_all}{text}")));
        let [first, second] = texts;
        let result = merge(&[(&one, first), (&two, second), (&three, None)], &two);
        expect_test::expect![[r#"
            # HELP waifud_up 1 if the node sent its metrics in time.
            # TYPE waifud_up gauge
            waifud_up{node="n1"} 1
            waifud_up{node="n2"} 1
            waifud_up{node="n3"} 0
            # HELP a A.
            # TYPE a counter
            a_total{node="n1"} 1
            a_total{node="n2"} 4
            # HELP b B.
            # TYPE b gauge
            b{node="n1"} 2
            # HELP waifud_cluster_vms V.
            # TYPE waifud_cluster_vms gauge
            waifud_cluster_vms{node="n2"} 9
            # HELP c C.
            # TYPE c gauge
            c{node="n2"} 3
            # EOF
        "#]]
        .assert_eq(&result);
    }
}
