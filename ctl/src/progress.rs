//! Progress on stderr: named phases with the time that each took.
//!
//! On a terminal, a phase is a line with a running clock that becomes `✓ …` when it is done. Otherwise only completed phases are
//! printed, as plain lines. With `--quiet` nothing is printed.

use crate::{
    terminal::{Echo, Terminal, Tone, printable, stderr},
    time::elapsed,
};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use std::time::{Duration, Instant};

/// How often to redraw a running clock.
const TICK: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Progress {
    mode: Mode,
    /// The lines that are redrawn. They are cleared while other text is printed.
    bars: MultiProgress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Terminal { colour: bool },
    Plain,
    Quiet,
}

/// A running phase. If it is dropped without [`Phase::done`], its line disappears.
#[derive(Debug)]
pub(crate) struct Phase {
    mode: Mode,
    bars: MultiProgress,
    bar: Option<ProgressBar>,
    start: Instant,
    /// Restores the terminal at the end of the phase; none if stdin is not a terminal.
    _echo: Option<Echo>,
}

impl Progress {
    pub(crate) fn new(terminal: Terminal, quiet: bool) -> Self {
        let mode = match (quiet, terminal.err) {
            (true, _) => Mode::Quiet,
            (false, true) => Mode::Terminal { colour: terminal.colour_err },
            (false, false) => Mode::Plain,
        };
        Self { mode, bars: MultiProgress::new() }
    }

    /// Starts a phase of unknown duration.
    pub(crate) fn phase(&self, doing: &str) -> Phase {
        let style = ProgressStyle::with_template("{spinner} {msg}  {elapsed}");
        self.begin(doing, ProgressBar::new_spinner(), style)
    }

    pub(crate) fn transfer(&self, doing: &str) -> Phase {
        let style = ProgressStyle::with_template(
            "{spinner} {msg}  {bytes}/{total_bytes}  {bytes_per_sec}  {wide_bar}  {eta} left",
        );
        self.begin(doing, ProgressBar::no_length(), style)
    }

    fn begin(
        &self,
        doing: &str,
        bar: ProgressBar,
        style: Result<ProgressStyle, indicatif::style::TemplateError>,
    ) -> Phase {
        let bar = matches!(self.mode, Mode::Terminal { .. }).then(|| {
            let bar = self.bars.add(bar);
            // The templates are the constants above. If one were invalid, the default style would be used.
            if let Ok(style) = style {
                bar.set_style(style);
            }
            bar.set_message(printable(doing));
            bar.enable_steady_tick(TICK);
            bar
        });
        let echo = bar.as_ref().and_then(|_| Echo::no_signals().ok());
        Phase { mode: self.mode, bars: self.bars.clone(), bar, start: Instant::now(), _echo: echo }
    }

    pub(crate) fn say(&self, text: &str) {
        self.mode.print(&self.bars, &format!("{}\n", printable(text)));
    }

    /// Reports a completed phase without a duration.
    pub(crate) fn done(&self, what: &str, detail: &str) {
        self.mode.print(&self.bars, &line(self.mode, what, detail, None));
    }
}

impl Phase {
    pub(crate) fn doing(&self, doing: &str) {
        if let Some(bar) = &self.bar {
            bar.set_message(printable(doing));
        }
    }

    /// Returns a function that reports the number of transferred bytes and the total.
    pub(crate) fn meter(&self) -> impl Fn(u64, u64) + Send + Sync + 'static {
        let bar = self.bar.clone();
        move |done, all| {
            if let Some(bar) = &bar {
                bar.set_length(all);
                bar.set_position(done);
            }
        }
    }

    /// Reports a completed part of the phase, and restarts the clock.
    pub(crate) fn step(&mut self, what: &str, detail: &str) {
        let text = line(self.mode, what, detail, Some(self.start.elapsed()));
        self.mode.print(&self.bars, &text);
        self.start = Instant::now();
    }

    pub(crate) fn done(mut self, what: &str, detail: &str) {
        self.step(what, detail);
    }
}

impl Drop for Phase {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

impl Mode {
    fn print(self, bars: &MultiProgress, text: &str) {
        if self != Self::Quiet {
            bars.suspend(|| stderr(text));
        }
    }
}

fn line(mode: Mode, what: &str, detail: &str, took: Option<Duration>) -> String {
    let (what, detail) = (printable(what), printable(detail));
    let took = took.map(elapsed).unwrap_or_default();
    let text = match mode {
        Mode::Terminal { colour } => {
            let mark = Tone::Good.paint("✓", colour);
            format!("{mark} {what:<20} {detail:<46} {took:>6}")
        }
        Mode::Plain | Mode::Quiet => {
            let detail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
            let took = if took.is_empty() { String::new() } else { format!(" ({took})") };
            format!("{what}{detail}{took}")
        }
    };
    format!("{}\n", text.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn completed_phases_on_terminal_and_in_log() {
        let steps = [
            ("placed on n2", "most free memory of 3 (n3 full, n1 cordoned)", None),
            ("template debian-12", "version 9f3c21ab01cd", Some(Duration::from_millis(1_900))),
            ("disk 10 GiB", "", Some(Duration::from_millis(100))),
            ("booted", "10.77.2.14", Some(Duration::from_secs(83))),
        ];
        let all = |mode| steps.map(|(what, detail, took)| line(mode, what, detail, took)).concat();
        expect![[r#"
            ✓ placed on n2         most free memory of 3 (n3 full, n1 cordoned)
            ✓ template debian-12   version 9f3c21ab01cd                             1.9s
            ✓ disk 10 GiB                                                           0.1s
            ✓ booted               10.77.2.14                                        83s
        "#]]
        .assert_eq(&all(Mode::Terminal { colour: false }));
        expect![[r#"
            placed on n2: most free memory of 3 (n3 full, n1 cordoned)
            template debian-12: version 9f3c21ab01cd (1.9s)
            disk 10 GiB (0.1s)
            booted: 10.77.2.14 (83s)
        "#]]
        .assert_eq(&all(Mode::Plain));
    }
}
