//! What every command needs: the API client, progress, settings, timeouts, and how `output` writes results.

use crate::{
    ca_file,
    endpoint::{Environment, Target},
    exit::Failure,
    options::Global,
    progress::Progress,
    settings::{Defaults, Settings},
    terminal::Terminal,
    time::{now, short_span},
    typed::Format,
};
use parking_lot::Mutex;
use std::{collections::BTreeSet, ops::Deref, sync::Once, time::Duration};
use waifud_api::{
    client::{Answer, Client, Freshness},
    time::Time,
};

/// What commands that use the API need.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) client: Client,
    /// Where the client's endpoints came from.
    pub(crate) target: Target,
    /// Warnings that were already printed, so that polling does not repeat them.
    warned: Mutex<BTreeSet<String>>,
    /// Done when the context's CA file was compared with the CAs of the cluster.
    cas_compared: Once,
    /// Whether `apply` sends random idempotency keys. By default they follow from the request, so that a run can be repeated.
    pub(crate) has_random_keys: bool,
    ui: Ui,
}

/// What every command needs, including those that do not use the API.
#[derive(Debug)]
pub(crate) struct Ui {
    pub(crate) out: Out,
    pub(crate) progress: Progress,
    pub(crate) terminal: Terminal,
    pub(crate) settings: Settings,
    /// Print only results and errors.
    pub(crate) quiet: bool,
    pub(crate) yes: bool,
    pub(crate) wait: bool,
    pub(crate) timeout: Option<Duration>,
}

/// How to write results. The methods that write are in `output`.
#[derive(Debug)]
pub(crate) struct Out {
    /// The value of `--output`, or the configured format on a terminal.
    pub(crate) format: Option<Format>,
    /// The columns to show; if empty, the usual ones.
    pub(crate) columns: Vec<String>,
    pub(crate) style: Style,
    pub(crate) terminal: Terminal,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Style {
    /// Short values and relative times for people, instead of full values.
    pub(crate) human: bool,
    pub(crate) colour: bool,
    /// The reference for relative times.
    pub(crate) now: Time,
}

/// Lets commands write `context.out`. Functions that need no API take [`Ui`].
impl Deref for Context {
    type Target = Ui;

    fn deref(&self) -> &Ui {
        &self.ui
    }
}

impl Out {
    /// Uses the configured format only on a terminal, so that scripts do not depend on the user's settings.
    pub(crate) fn new(global: &Global, defaults: &Defaults, terminal: Terminal) -> Self {
        // A requested table is for people, even in a pipe: `less`, `watch`, an email.
        let human = terminal.out || matches!(global.output, Some(Format::Table | Format::Wide));
        let style = Style { human, colour: terminal.colour_out, now: now() };
        let format = global.output.or_else(|| defaults.output().filter(|_| terminal.out));
        Self { format, columns: global.columns.clone(), style, terminal }
    }

    #[cfg(test)]
    pub(crate) const fn of(format: Option<Format>, style: Style, terminal: Terminal) -> Self {
        Self { format, columns: Vec::new(), style, terminal }
    }
}

impl Ui {
    pub(crate) fn new(global: &Global, terminal: Terminal) -> Result<Self, Failure> {
        let settings = Settings::load()?;
        Ok(Self {
            out: Out::new(global, &settings.defaults, terminal),
            progress: Progress::new(terminal, global.quiet),
            terminal,
            quiet: global.quiet,
            yes: global.yes,
            wait: !global.no_wait,
            timeout: global.timeout.or(settings.defaults.timeout()),
            settings,
        })
    }

    /// Prints a message on stderr that is neither data nor an error.
    pub(crate) fn hint(&self, text: &str) {
        self.progress.say(text);
    }
}

impl Context {
    pub(crate) fn new(global: &Global, terminal: Terminal) -> Result<Self, Failure> {
        let ui = Ui::new(global, terminal)?;
        let environment = Environment::read();
        let target = Target::of(global, &environment, &ui.settings)?;
        let client = target.client(global, &environment)?.resolving_names_once().planning();
        Ok(Self::of(client, target, ui))
    }

    pub(crate) fn of(client: Client, target: Target, ui: Ui) -> Self {
        Self { client, target, warned: Mutex::default(), cas_compared: Once::new(), has_random_keys: false, ui }
    }

    /// The server's warnings so far.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.warned.lock().iter().cloned().collect()
    }

    pub(crate) fn batching(self) -> Self {
        Self { client: self.client.batching(), ..self }
    }

    pub(crate) fn unchecked(self, unchecked: bool) -> Self {
        Self { client: self.client.unchecked(unchecked), ..self }
    }

    /// Returns the value of an answer. Prints the server's warnings, and a note if the answer may be out of date.
    pub(crate) fn value<T>(&self, answer: Answer<T>) -> T {
        self.follow_cas();
        self.show_warnings(&answer.freshness);
        if let Some(note) = self.staleness(&answer.freshness)
            && self.warned.lock().insert("stale".to_owned())
        {
            self.hint(&note);
        }
        answer.value
    }

    /// Whether an answer may have been out of date.
    pub(crate) fn was_stale(&self) -> bool {
        self.warned.lock().contains("stale")
    }

    /// Stores the CAs that the node has announced, in case the cluster replaces its CA for HTTPS.
    fn follow_cas(&self) {
        let (Some(cas), Some(file)) = (self.client.announced_cas(), self.target.kept_ca_file(&self.settings)) else {
            return;
        };
        self.cas_compared.call_once(|| match ca_file::update(file, cas) {
            Ok(true) => self.hint("the cluster replaces its CA for HTTPS; this context trusts the announced CAs now"),
            Ok(false) => {}
            Err(error) => self.hint(&format!("warning: the cluster's new CA for HTTPS could not be saved: {error}")),
        });
    }

    /// Prints the server's warnings, each only once.
    pub(crate) fn show_warnings(&self, freshness: &Freshness) {
        let mut warned = self.warned.lock();
        for warning in &freshness.warnings {
            if warned.insert(warning.clone()) {
                self.hint(&format!("warning: {warning}"));
            }
        }
    }

    /// Explains why an answer may be out of date.
    pub(crate) fn staleness(&self, freshness: &Freshness) -> Option<String> {
        let why = freshness.stale.as_ref()?;
        let node = freshness.node.as_deref().unwrap_or("the node");
        let why = if why == "no_quorum" { "there is no quorum" } else { "the node lags behind" };
        let age = freshness.age.map_or(String::new(), |age| format!(" {} ago", short_span(age)));
        Some(format!("stale: {why}; {node} shows what it knew{age}"))
    }
}
