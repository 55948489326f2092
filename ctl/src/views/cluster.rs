//! The page for `cluster status`.

use super::node;
use crate::output::{Cell, Column, Details, Row, Style, aligned_text, printable};
use serde::Serialize;
use std::fmt::Write as _;
use waifud_api::cluster::{ClusterStatus, Member};

#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct MemberRow<'a>(pub(crate) &'a Member);

impl Row for MemberRow<'_> {
    const COLUMNS: &'static [Column] = &[
        Column::text("NODE"),
        Column::text("STATUS"),
        Column::text("ROLE"),
        Column::number("APPLIED"),
        Column::text("VERSION"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let member = self.0;
        vec![
            member.name.to_string().into(),
            node::status(member.alive, member.since, false, style),
            member.role.to_string().into(),
            Cell::or_dash(member.applied),
            member.version.as_deref().unwrap_or("-").into(),
        ]
    }

    fn name(&self) -> String {
        self.0.name.to_string()
    }
}

/// The page: details, members, problems and advice. `problems` are the problems of VMs.
pub(crate) fn status(cluster: &ClusterStatus, problems: &[String], style: &Style) -> String {
    let quorum = if cluster.quorum { "yes" } else { "NO: it answers, but accepts no changes" };
    let leader = cluster.leader.as_ref().map_or_else(|| "unknown".to_owned(), ToString::to_string);
    let mut page = Details::default()
        .with("cluster", cluster.id)
        .with("quorum", quorum)
        .with("leader", format!("{leader} (term {})", cluster.term))
        .with("vms", cluster.vms)
        .with("addresses", cluster.cidr)
        .with_some("ca", Some(&cluster.ca).filter(|ca| !ca.0.is_empty()))
        .with("state", format!("{} at {}", style.digest(cluster.state.digest), cluster.state.index))
        .with("answered by", &cluster.answered_by)
        .with("features", format!("level {}", cluster.feature_level))
        .render();
    let members: Vec<_> = cluster.members.iter().map(MemberRow).collect();
    let _ = write!(page, "\n{}", aligned_text(&members, style));
    if !problems.is_empty() {
        let _ = writeln!(page);
    }
    for problem in problems {
        let _ = writeln!(page, "{}", printable(problem));
    }
    for advice in &cluster.advice {
        let _ = writeln!(page, "\n{} [{}]", printable(&advice.message), printable(&advice.code));
        if let Some(remedy) = &advice.remedy {
            let _ = writeln!(page, "try: {}", printable(remedy));
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::vm::tests::style;
    use expect_test::expect;

    #[test]
    fn status_without_quorum() {
        let cluster: ClusterStatus = serde_json::from_str(
            r#"{
                "id": "01010101-0101-4101-8101-010101010101", "cidr": "10.77.0.0/16", "answered_by": "n2",
                "quorum": false, "leader": null, "term": 3, "vms": 2,
                "members": [
                    { "name": "n1", "role": "voter", "alive": false, "since": "2026-03-01T12:48:00Z", "applied": null, "version": null },
                    { "name": "n2", "role": "learner", "alive": true, "since": null, "applied": 812, "version": "0.1.0" }
                ],
                "feature_level": 4,
                "state": { "index": 812, "digest": "9f3c21ab01cd0000000000000000000000000000000000000000000000000000" },
                "advice": [ { "code": "no_quorum", "message": "n1 is the only voter and silent", "remedy": "start n1" } ]
            }"#,
        )
        .unwrap();
        expect![[r#"
            cluster      01010101-0101-4101-8101-010101010101
            quorum       NO: it answers, but accepts no changes
            leader       unknown (term 3)
            vms          2
            addresses    10.77.0.0/16
            state        9f3c21ab01cd at 812
            answered by  n2
            features     level 4

            NODE  STATUS            ROLE     APPLIED  VERSION
            n1    silent for 12min  voter          -  -
            n2    alive             learner      812  0.1.0

            web-1 on n2 has failed: no space left on device

            n1 is the only voter and silent [no_quorum]
            try: start n1
        "#]]
        .assert_eq(&status(&cluster, &["web-1 on n2 has failed: no space left on device".to_owned()], &style(true)));
    }
}
