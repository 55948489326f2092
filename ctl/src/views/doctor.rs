//! The findings of `doctor`, as a page or as table rows.

use crate::output::{Cell, Column, Row, Style, Tone, printable};
use serde::Serialize;
use std::{collections::BTreeSet, fmt::Write as _};
use waifud_api::doctor::{Check, Finding, Verdict};
use waifud_model::name::NodeName;

/// The page has every problem for at most so many nodes.
const NODES_IN_FULL: usize = 10;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct DoctorRow {
    /// A node, `cluster`, an endpoint, or `this machine`.
    pub(crate) subject: String,
    pub(crate) check: String,
    pub(crate) verdict: Verdict,
    pub(crate) seen: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) means: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remedy: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) acknowledged: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) silent_node: Option<NodeName>,
}

impl DoctorRow {
    pub(crate) fn of(subject: &str, finding: Finding) -> Self {
        let check = finding.name();
        let Finding { verdict, seen, means, remedy, acknowledged, silent_node, .. } = finding;
        Self { subject: subject.to_owned(), check, verdict, seen, means, remedy, acknowledged, silent_node }
    }

    pub(crate) fn is_silent_node(&self) -> bool {
        self.check == "node_silent"
    }

    /// Whether it is a consequence of the silent node that `other` reports.
    fn follows_from(&self, other: &Self) -> bool {
        other.is_silent_node()
            && !self.is_silent_node()
            && self.silent_node.is_some()
            && self.silent_node == other.silent_node
    }

    /// Whether it is a finding of its own, and no consequence of another.
    pub(crate) fn stands_alone(&self, all: &[Self]) -> bool {
        self.silent_node.is_none() || !all.iter().any(|other| self.follows_from(other))
    }
}

const fn tone(verdict: Verdict) -> Tone {
    match verdict {
        Verdict::Well => Tone::Good,
        Verdict::Unknown => Tone::Plain,
        Verdict::Warning => Tone::Warn,
        Verdict::Wrong => Tone::Bad,
    }
}

impl Row for DoctorRow {
    const COLUMNS: &'static [Column] = &[
        Column::text("SUBJECT"),
        Column::text("CHECK"),
        Column::text("VERDICT"),
        Column::text("SEEN"),
        Column::wide("MEANS"),
        Column::wide("REMEDY"),
    ];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        let or_none = |text: &Option<String>| text.as_deref().unwrap_or("-").into();
        vec![
            self.subject.as_str().into(),
            self.check.as_str().into(),
            Cell { text: self.verdict.to_string(), tone: tone(self.verdict) },
            format!("{}{}", self.seen, if self.acknowledged { " (acknowledged)" } else { "" }).into(),
            or_none(&self.means),
            or_none(&self.remedy),
        ]
    }

    fn name(&self) -> String {
        format!("{}/{}", self.subject, self.check)
    }
}

/// For a large cluster: the first problem of each kind, and a count of what is well.
pub(crate) fn folded(rows: &[DoctorRow]) -> Option<Vec<DoctorRow>> {
    let nodes: BTreeSet<_> = rows
        .iter()
        .map(|row| &row.subject)
        .filter(|name| *name != "cluster" && name.parse::<NodeName>().is_ok())
        .collect();
    if nodes.len() <= NODES_IN_FULL {
        return None;
    }
    let is_fine = |row: &&DoctorRow| row.acknowledged || matches!(row.verdict, Verdict::Well | Verdict::Unknown);
    let (fine, problems): (Vec<_>, Vec<_>) = rows.iter().filter(|row| row.stands_alone(rows)).partition(is_fine);
    let (mut short, mut kinds) = (Vec::new(), BTreeSet::new());
    for row in problems.iter().filter(|row| kinds.insert((&row.check, row.verdict == Verdict::Wrong))) {
        let alike = problems.iter().filter(|other| (&other.check, other.verdict) == (&row.check, row.verdict)).count();
        let more = format!(" (and {} more: waifuctl doctor check={})", alike - 1, row.check);
        short.push(DoctorRow { seen: format!("{}{}", row.seen, if alike > 1 { &more } else { "" }), ..(*row).clone() });
    }
    let seen =
        format!("{} checks found nothing new; to see those of one node: waifuctl doctor --node NAME", fine.len());
    short.push(DoctorRow::of(&format!("{} nodes", nodes.len()), Finding::well(Check::Nodes, seen).about("others")));
    Some(short)
}

/// The page with one line for all that is well. A check that could not be done stays, because it may hide a problem.
pub(crate) fn brief_page(rows: &[DoctorRow], style: &Style) -> String {
    let others: Vec<_> = rows.iter().filter(|row| row.verdict != Verdict::Well).cloned().collect();
    let page = page(&others, style);
    let sign = Tone::Good.paint("✓", style.colour);
    match rows.len() - others.len() {
        0 => page,
        1 => format!("{page}{sign} 1 check found nothing wrong; waifuctl doctor -o wide lists it\n"),
        well => format!("{page}{sign} {well} checks found nothing wrong; waifuctl doctor -o wide lists them\n"),
    }
}

/// All findings, grouped by subject; problems with their meaning and remedy.
pub(crate) fn page(rows: &[DoctorRow], style: &Style) -> String {
    let width = rows.iter().map(|row| row.check.len()).max().unwrap_or(0);
    let (mut page, mut subject) = (String::new(), None);
    for row in rows.iter().filter(|row| row.stands_alone(rows)) {
        if subject.replace(&row.subject) != Some(&row.subject) {
            let _ = writeln!(page, "{}", printable(&row.subject));
        }
        if row.acknowledged {
            let _ = writeln!(page, "  - {:width$}  {} (acknowledged)", printable(&row.check), printable(&row.seen));
            continue;
        }
        let sign = match row.verdict {
            Verdict::Well => "✓",
            Verdict::Unknown => "-",
            Verdict::Warning => "!",
            Verdict::Wrong => "✗",
        };
        let sign = tone(row.verdict).paint(sign, style.colour);
        let _ = writeln!(page, "  {sign} {:width$}  {}", printable(&row.check), printable(&row.seen));
        let consequences = rows.iter().filter(|other| other.follows_from(row)).map(|other| &other.seen);
        let consequences = consequences.collect::<BTreeSet<_>>().into_iter().map(|seen| ("also: ", seen));
        let means = row.means.iter().map(|means| ("", means));
        for (lead, text) in means.chain(consequences).chain(row.remedy.iter().map(|remedy| ("try: ", remedy))) {
            let _ = writeln!(page, "    {:width$}  {lead}{}", "", printable(text));
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        output::{Out, Terminal},
        views::vm::tests::style,
    };
    use expect_test::expect;

    #[test]
    fn consequences_of_a_silent_node_are_part_of_its_entry() {
        let of = |subject, check: &str, seen| {
            let finding =
                Finding { silent_node: "n3".parse().ok(), ..Finding::wrong(Check::Other, seen, "bad", "look") };
            DoctorRow::of(subject, finding.about(check))
        };
        let rows = [
            of("n1", "mesh", "n3 is away"),
            of("cluster", "node_silent", "n3 is silent"),
            of("n2", "mesh", "n3 is away"),
        ];
        expect![[r#"
            cluster
              ✗ node_silent  n3 is silent
                             bad
                             also: n3 is away
                             try: look
        "#]]
        .assert_eq(&page(&rows, &style(true)));
        assert!(page(&rows[..1], &style(true)).contains("n3 is away"));
    }

    #[test]
    fn large_cluster_fits_on_one_screen() {
        let of_node = |n: u32| {
            let libvirt = match n {
                7 | 9 => Finding::wrong(Check::Libvirt, "no such socket", "no VM can be started", "start it"),
                _ => Finding::well(Check::Libvirt, "it answers"),
            };
            [libvirt, Finding::well(Check::Clock, "it is right")]
                .map(|finding| DoctorRow::of(&format!("n{n}"), finding))
        };
        let rows: Vec<_> = (1..=100).flat_map(of_node).collect();
        assert_eq!(folded(&rows[..2 * NODES_IN_FULL]), None);
        expect![[r#"
            n7
              ✗ libvirt  no such socket (and 1 more: waifuctl doctor check=libvirt)
                         no VM can be started
                         try: start it
            100 nodes
              ✓ others   198 checks found nothing new; to see those of one node: waifuctl doctor --node NAME
        "#]]
        .assert_eq(&page(&folded(&rows).unwrap(), &style(true)));
    }

    #[test]
    fn acknowledged_finding_is_marked_in_a_pipe() {
        let finding = Finding::wrong(Check::Libvirt, "no such socket", "no VM can be started", "start it");
        let rows = [DoctorRow::of("n1", Finding { acknowledged: true, ..finding })];
        let text = Out::of(None, style(false), Terminal::default()).list_text(&rows).unwrap();
        assert!(text.contains("no such socket (acknowledged)"), "{text}");
    }

    #[test]
    fn page_shows_remedies_for_problems() {
        let rows = [
            DoctorRow::of("cluster", Finding::well(Check::Quorum, "n1 leads")),
            DoctorRow::of("n1", Finding::unknown(Check::Clock, "no other node is heard")),
            DoctorRow::of(
                "n1",
                Finding::wrong(Check::Libvirt, "no such socket", "no VM can be started", "systemctl start libvirtd"),
            ),
        ];
        expect![[r#"
            cluster
              ✓ quorum   n1 leads
            n1
              - clock    no other node is heard
              ✗ libvirt  no such socket
                         no VM can be started
                         try: systemctl start libvirtd
        "#]]
        .assert_eq(&page(&rows, &style(true)));
        expect![[r#"
            cluster|quorum|well|n1 leads
            n1|clock|unknown|no other node is heard
            n1|libvirt|wrong|no such socket
        "#]]
        .assert_eq(&Out::of(None, style(false), Terminal::default()).list_text(&rows).unwrap().replace('\t', "|"));
    }
}
