//! What guests use, as table rows.

use crate::output::{Cell, Column, Row, Style};
use serde::Serialize;
use waifud_api::usage::{UsageHistory, UsageSample};
use waifud_model::{
    name::{NodeName, VmName},
    size::ByteSize,
};

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Each bar is the highest of so many samples: five minutes.
const SAMPLES_IN_BAR: usize = 10;

/// The last hour of a VM.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct UsageRow {
    pub(crate) name: VmName,
    pub(crate) node: NodeName,
    #[serde(flatten)]
    pub(crate) history: UsageHistory,
}

impl Row for UsageRow {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("NODE"),
        Column::number("CPU"),
        Column::number("MEMORY"),
        Column::number("READ"),
        Column::number("WRITE"),
        Column::number("IN"),
        Column::number("OUT"),
        Column::text("CPU-HOUR"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let last = self.history.samples.last();
        let unit = if style.human { "/s" } else { "" };
        let rate = |of: fn(&UsageSample) -> Option<u64>| Some(style.size(ByteSize::bytes(of(last?)?)) + unit);
        let values = [
            Some(self.name()),
            Some(self.node.to_string()),
            last.and_then(|sample| sample.cpu).map(|cpu| format!("{cpu}%")),
            last.and_then(|sample| sample.memory).map(|memory| style.size(memory)),
            rate(|sample| sample.disk_read),
            rate(|sample| sample.disk_write),
            rate(|sample| sample.net_in),
            rate(|sample| sample.net_out),
            Some(chart(&self.history.samples)).filter(|chart| !chart.is_empty()),
        ];
        values.map(Cell::or_dash).into()
    }

    fn name(&self) -> String {
        self.name.to_string()
    }
}

fn chart(samples: &[UsageSample]) -> String {
    let highest =
        samples.rchunks(SAMPLES_IN_BAR).rev().filter_map(|part| part.iter().filter_map(|sample| sample.cpu).max());
    highest.map(|cpu| BARS[usize::from(cpu.min(99)) * BARS.len() / 100]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_shows_the_peak_of_each_five_minutes() {
        let sample =
            |cpu| serde_json::from_value(serde_json::json!({"at": "2026-01-01T00:00:00Z", "cpu": cpu})).unwrap();
        let samples: Vec<_> = (0..25).map(|n| sample(if n == 7 { 100 } else { n * 2 })).collect();
        assert_eq!(chart(&samples), "▁█▄");
    }
}
