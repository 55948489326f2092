//! What each kind of resource does, and what it has for that.

use crate::{protocol::Attribute, value::Object};
use std::{cell::RefCell, collections::BTreeSet, ops::Deref, rc::Rc};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use waifuctl::managed::{Call, Error};
use waifud_api::exit::Exit;

pub(crate) type Result<T> = std::result::Result<T, Error>;

pub(crate) trait Resource {
    /// Its type in a configuration, without `waifud_`.
    fn name(&self) -> &str;

    fn about(&self) -> &str;

    fn attributes(&self) -> Vec<Attribute>;

    /// Checks a configuration without the cluster. Parts of it may be unknown.
    fn validate(&self, config: &Object) -> Result<()>;

    /// The present state; none if the object is gone.
    async fn read(&self, job: &Job, state: &Object) -> Result<Option<Object>>;

    async fn import(&self, job: &Job, id: &str) -> Result<Object>;

    /// The state after the apply. Each attribute that the configuration sets must have that value, or the prior one.
    async fn plan(&self, job: &Job, prior: Option<&Object>, config: &Object) -> Result<Object>;

    async fn plan_deletion(&self, _job: &Job, _prior: &Object) -> Result<()> {
        Ok(())
    }

    /// Creates or changes the object. Returns values for the attributes that the plan has left unknown.
    async fn apply(&self, job: &Job, prior: Option<&Object>, planned: &Object, config: &Object) -> Result<Object>;

    async fn delete(&self, job: &Job, prior: &Object) -> Result<()>;
}

/// One call of OpenTofu.
pub(crate) struct Job {
    call: Call,
    /// Cancelled at Ctrl-C.
    stop: CancellationToken,
    warnings: RefCell<Vec<String>>,
    pub(crate) claims: Claims,
}

/// The ids of the rules, forwards and objects that resources have applied in this run. These follow from their content, so one can pass
/// from a resource to another, as when a list with `count` shifts. Its former resource must not delete it then. Holding the lock
/// keeps their changes apart.
pub(crate) type Claims = Rc<Mutex<BTreeSet<String>>>;

impl Deref for Job {
    type Target = Call;

    fn deref(&self) -> &Call {
        &self.call
    }
}

impl Job {
    pub(crate) fn new(call: Call, stop: CancellationToken, claims: Claims) -> Self {
        Self { call, stop, warnings: RefCell::default(), claims }
    }

    pub(crate) fn warn(&self, text: impl ToString) {
        self.warnings.borrow_mut().push(text.to_string());
    }

    pub(crate) fn into_warnings(self) -> Vec<String> {
        [self.warnings.into_inner(), self.call.warnings()].concat()
    }

    /// Gives up at Ctrl-C. Only for long waits: the answer to a change must reach the state.
    pub(crate) async fn unless_stopped<T>(&self, what: &str, wait: impl Future<Output = Result<T>>) -> Result<T> {
        let end = self.stop.run_until_cancelled(wait).await;
        end.unwrap_or_else(|| Err(Error::usage(format!("stopped waiting for {what}; the cluster continues"))))
    }

    /// Decides what the refusal of a dry run means for the plan. Other resources of the same plan may still add the template, or
    /// free the memory, that it lacks.
    pub(crate) fn judge(&self, refusal: Error) -> Result<()> {
        match refusal.exit {
            Exit::NotFound => {}
            Exit::Failed | Exit::NotAllowed | Exit::Conflict => {
                self.warn(format!("{refusal}\nThe apply fails too, unless the cause is gone by then."));
            }
            _ => return Err(refusal),
        }
        Ok(())
    }
}

/// Refuses to create what exists. Taking it over silently would let a later `destroy` delete it.
pub(crate) fn exists(object: &str, id: &str) -> Error {
    Error::usage(format!(
        "{object} exists, but is not in the state of this resource\n\
         If you have renamed its resource, add a moved block. If this apply has freed the name, apply again.\n\
         If it is the one that you mean, as after an apply that was killed, import it to the address above:\n  \
         tofu import 'ADDRESS' {id}"
    ))
}
