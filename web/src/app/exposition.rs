//! The two text formats of `/metrics`: OpenMetrics 1.0.0, and the older format 0.0.4 of Prometheus, which some programs
//! only understand. A client chooses with `Accept`.

use http::{HeaderMap, header};
use std::{collections::BTreeSet, fmt::Write as _};

/// A text format for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exposition {
    /// Also for clients that do not say what they accept.
    OpenMetrics,
    /// The format 0.0.4.
    Text,
}

impl Exposition {
    pub(crate) fn wanted(headers: &HeaderMap) -> Self {
        let lines = headers.get_all(header::ACCEPT).into_iter().filter_map(|line| line.to_str().ok());
        let ranges: Vec<Range<'_>> = lines.flat_map(|line| line.split(',')).map(Range::parse).collect();
        let open_metrics = quality(&ranges, "application", "openmetrics-text");
        if quality(&ranges, "text", "plain") > open_metrics { Self::Text } else { Self::OpenMetrics }
    }

    pub(crate) const fn content_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Text => "text/plain; version=0.0.4; charset=utf-8",
        }
    }

    /// Writes metrics in this format.
    pub(crate) fn write(self, open_metrics: String) -> String {
        match self {
            Self::OpenMetrics => open_metrics,
            Self::Text => text(&open_metrics),
        }
    }
}

/// A media range in `Accept` (RFC 9110, 12.5.1).
#[derive(Debug)]
struct Range<'a> {
    kind: &'a str,
    subtype: &'a str,
    quality: f32,
}

impl<'a> Range<'a> {
    fn parse(text: &'a str) -> Self {
        let mut parts = text.split(';').map(str::trim);
        let (kind, subtype) = parts.next().and_then(|range| range.split_once('/')).unwrap_or_default();
        let quality = parts.find_map(|parameter| parameter.strip_prefix("q=")?.parse().ok());
        Self { kind, subtype, quality: quality.unwrap_or(1.0) }
    }
}

/// How much a client wants a media type. The most specific range counts.
fn quality(ranges: &[Range<'_>], kind: &str, subtype: &str) -> f32 {
    let of = |kind: &str, subtype: &str| {
        let fitting = ranges
            .iter()
            .filter(|range| range.kind.eq_ignore_ascii_case(kind) && range.subtype.eq_ignore_ascii_case(subtype));
        fitting.map(|range| range.quality).reduce(f32::max)
    };
    of(kind, subtype).or_else(|| of(kind, "*")).or_else(|| of("*", "*")).unwrap_or(0.0)
}

/// Converts OpenMetrics to the format 0.0.4. There, a counter's family has the name of its samples, which end in
/// `_total`; and there are neither units nor an end mark.
fn text(open_metrics: &str) -> String {
    let types = open_metrics.lines().filter_map(|line| line.strip_circumfix("# TYPE ", " counter"));
    let counters: BTreeSet<&str> = types.collect();
    let mut out = String::with_capacity(open_metrics.len());
    for line in open_metrics.lines().filter(|line| *line != "# EOF" && !line.starts_with("# UNIT ")) {
        let mut words = line.splitn(4, ' ');
        // Writing to a string does not fail.
        let _ = match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some(about), Some(name), Some(rest)) if counters.contains(name) => {
                writeln!(out, "# {about} {name}_total {rest}")
            }
            _ => writeln!(out, "{line}"),
        };
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn client_chooses_the_format() {
        let wanted = |accept: &'static str| {
            Exposition::wanted(&HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static(accept))]))
        };
        assert_eq!(Exposition::wanted(&HeaderMap::new()), Exposition::OpenMetrics);
        for accept in [
            "*/*",
            "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,\
             text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
            "text/html,application/xhtml+xml,*/*;q=0.8",
            "application/json",
        ] {
            assert_eq!(wanted(accept), Exposition::OpenMetrics, "{accept}");
        }
        for accept in [
            "text/plain;version=0.0.4",
            "text/plain",
            "TEXT/*",
            "application/openmetrics-text;q=0.2, text/plain; q=0.3",
        ] {
            assert_eq!(wanted(accept), Exposition::Text, "{accept}");
        }
    }

    #[test]
    fn counters_are_renamed_for_the_older_format() {
        let open_metrics = "# HELP a All requests.\n# TYPE a counter\n# UNIT a requests\na_total{b=\"c d\"} 1\n\
                            # HELP d D.\n# TYPE d gauge\nd 2\n# EOF\n";
        let text = "# HELP a_total All requests.\n# TYPE a_total counter\na_total{b=\"c d\"} 1\n\
                    # HELP d D.\n# TYPE d gauge\nd 2\n";
        assert_eq!(Exposition::Text.write(open_metrics.to_owned()), text);
        assert_eq!(Exposition::OpenMetrics.write(open_metrics.to_owned()), open_metrics);
    }
}
