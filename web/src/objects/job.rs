//! The change of one object, as its kind sees it.

use super::{Request, Result};
use crate::{app::App, caller::Caller};
use waifud_control::{
    error::ControlError,
    propose::{self, Author, Done},
};
use waifud_model::{
    command::{Command, RequestKey},
    digest::Blake3,
};

pub(super) struct Job<'a> {
    pub(super) app: &'a App,
    pub(super) caller: &'a Caller,
    pub(super) dry_run: bool,
    pub(super) notes: Vec<String>,
    pub(super) losses: Vec<String>,
    /// That of its last command.
    pub(super) index: u64,
    /// The name of its object.
    pub(super) name: String,
    key: &'a RequestKey,
}

impl<'a> Job<'a> {
    pub(super) fn new(Request { app, caller, key, query, .. }: &'a Request) -> Self {
        let (notes, losses, name) = (Vec::new(), Vec::new(), String::new());
        Self { app, caller, dry_run: query.dry_run, notes, losses, index: 0, name, key }
    }

    /// The author of one step. A repeated request repeats no step, and makes those that the first one has not reached.
    pub(super) fn author(&self, step: &str) -> Author {
        let key = Blake3::of(format!("{:?}", [&self.key.key, &self.name, step]).as_bytes()).to_string();
        self.caller.author(RequestKey { key, ..self.key.clone() })
    }

    /// Proposes a command, or in a dry run asks its rules. A job can have each verb once.
    pub(super) async fn propose(&mut self, command: Command) -> Result<()> {
        self.propose_step(command.verb(), command).await
    }

    /// The same for a verb that it has several times.
    pub(super) async fn propose_step(&mut self, step: &str, command: Command) -> Result<()> {
        if self.dry_run {
            return self.check(command).await;
        }
        self.index = self.author(step).propose(&self.app.consensus, command).await?.index;
        Ok(())
    }

    /// Asks the rules of a command.
    pub(super) async fn check(&self, command: Command) -> Result<()> {
        let (consensus, actor) = (&self.app.consensus, self.caller.actor.clone());
        consensus.check_level(command.level()).map_err(ControlError::Propose)?;
        propose::dry_run(consensus, &self.caller.scope, move |view| view.try_setting(&actor, &command)).await?;
        Ok(())
    }

    /// Takes the result of an operation that has proposed its own command.
    pub(super) fn done<T>(&mut self, done: Done<T>) -> T {
        self.index = done.index;
        done.value
    }
}
