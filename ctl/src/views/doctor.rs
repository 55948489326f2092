//! The findings of `doctor`, as a page or as table rows.

use crate::output::{Cell, Column, Row, Style, Tone, printable};
use serde::Serialize;
use std::fmt::Write as _;
use waifud_api::doctor::{Finding, Verdict};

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
}

impl DoctorRow {
    pub(crate) fn of(subject: &str, finding: Finding) -> Self {
        let check = finding.name();
        let Finding { verdict, seen, means, remedy, .. } = finding;
        Self { subject: subject.to_owned(), check, verdict, seen, means, remedy }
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
            self.seen.as_str().into(),
            or_none(&self.means),
            or_none(&self.remedy),
        ]
    }

    fn name(&self) -> String {
        format!("{}/{}", self.subject, self.check)
    }
}

/// All findings, grouped by subject; problems with their meaning and remedy.
pub(crate) fn page(rows: &[DoctorRow], style: &Style) -> String {
    let width = rows.iter().map(|row| row.check.len()).max().unwrap_or(0);
    let (mut page, mut subject) = (String::new(), None);
    for row in rows {
        if subject.replace(&row.subject) != Some(&row.subject) {
            let _ = writeln!(page, "{}", printable(&row.subject));
        }
        let sign = match row.verdict {
            Verdict::Well => "✓",
            Verdict::Unknown => "-",
            Verdict::Warning => "!",
            Verdict::Wrong => "✗",
        };
        let sign = tone(row.verdict).paint(sign, style.colour);
        let _ = writeln!(page, "  {sign} {:width$}  {}", printable(&row.check), printable(&row.seen));
        for (lead, text) in [("", &row.means), ("try: ", &row.remedy)] {
            if let Some(text) = text {
                let _ = writeln!(page, "    {:width$}  {lead}{}", "", printable(text));
            }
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
    use waifud_api::doctor::Check;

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
