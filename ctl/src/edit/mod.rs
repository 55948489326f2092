//! Edits documents of the cluster, in an editor or from files. Must never lose text that the user wrote, or overwrite another
//! user's changes without showing them.
//!
//! ```text
//!             ┌────────────────────────────────────────────────────────────────── merge, with conflicts marked ─────┐
//!             v                                                                                                     │
//!   read ──> draft ──> editor ──> save ──┬── accepted                                                               │
//!             ^                          ├── changed meanwhile: read again ──┬── other fields: save again           │
//!             └── with the error on top ─┼── invalid                         └── same text ─────────────────────────┘
//!                                        └── other failure: keep the text in a file, and print its path
//! ```
//!
//! A [`Target`] defines what is edited. The server, not this module, checks whether a document is valid.

mod draft;
mod merge;
mod notes;
mod program;

use crate::{confirm, context::Context, documents::user_data, exit::Failure};
use draft::Draft;
use program::Editor;
use std::{future::Future, path::Path};
use waifud_api::{
    cloud_init::CloudInitSaved,
    exit::Exit,
    problem::{Problem, ProblemCode},
    user_data::UserDataIn,
};
use waifud_model::ids::Generation;

/// How often to save again if other fields were changed meanwhile, for example by starting the VM. People do not cause this many
/// changes within a moment.
const TRIES: usize = 5;
/// The initial text for an empty document.
const BLANK: &str = "#cloud-config\n";

pub(crate) trait Target {
    /// The documents, which are read and replaced together.
    type Documents: Clone + PartialEq;

    /// A description of the edited text: `user-data of web-1`.
    fn what(&self) -> String;
    /// A short name for the temporary file.
    fn stem(&self) -> String;
    fn text<'a>(&self, documents: &'a Self::Documents) -> Option<&'a UserDataIn>;
    fn set_text(&self, documents: &mut Self::Documents, text: Option<UserDataIn>);
    /// Asks the user for missing choices. Called only if something changes; must not ask if the documents are invalid.
    fn decide(
        &mut self,
        context: &Context,
        documents: &Self::Documents,
        expect: Generation,
    ) -> impl Future<Output = Result<(), Failure>>;
    fn read(&self, context: &Context) -> impl Future<Output = Result<(Self::Documents, Generation), Failure>>;
    /// Replaces the documents if they still have this generation.
    fn save(
        &self,
        context: &Context,
        documents: &Self::Documents,
        expect: Generation,
    ) -> impl Future<Output = Result<CloudInitSaved, Failure>>;
    /// The command that continues with a text that was kept in a file.
    fn again(&self, path: &Path) -> String;
}

/// Applies `change` without an editor. Returns none if nothing changes, unless `always` is set.
pub(crate) async fn at_once<T: Target>(
    context: &Context,
    target: &mut T,
    change: impl Fn(&mut T::Documents),
    always: bool,
) -> Result<Option<CloudInitSaved>, Failure> {
    let (base, mut generation) = target.read(context).await?;
    let mut wanted = base.clone();
    change(&mut wanted);
    if wanted == base && !always {
        return Ok(None);
    }
    target.decide(context, &wanted, generation).await?;
    for _ in 0..TRIES {
        match target.save(context, &wanted, generation).await {
            Err(failure) if has_code(&failure, ProblemCode::Stale) => {
                let (now, at) = target.read(context).await?;
                if now != base {
                    show_difference(context, target, &base, &now);
                    return Err(failure);
                }
                generation = at;
            }
            end => return end.map(Some),
        }
    }
    Err(too_many_changes(&target.what()))
}

/// Keeps a text from stdin after a failure, because there is no other copy.
pub(crate) fn keep<T: Target>(target: &T, text: &UserDataIn, failure: Failure) -> Failure {
    let Ok(text) = std::str::from_utf8(text.0.as_bytes()) else { return failure };
    match Draft::new(&target.stem(), text, "") {
        Ok(draft) => draft.keep(failure, |path| target.again(path)),
        Err(_) => failure,
    }
}

/// Opens the text in an editor. Returns none if the user changed nothing.
pub(crate) async fn by_hand<T: Target>(context: &Context, target: &mut T) -> Result<Option<CloudInitSaved>, Failure> {
    let editor = Editor::find()?;
    let (documents, generation) = target.read(context).await?;
    let text = text_of(target, &documents)?;
    let given = if text.is_empty() { BLANK.to_owned() } else { text.clone() };
    let draft = Draft::new(&target.stem(), &given, &given)?;
    let mut work = Work { context, editor, documents, generation, text, given, draft, mine: None, refused: None };
    match work.through(target).await {
        Ok(saved) => Ok(saved),
        Err(failure) => Err(work.draft.keep(failure, |path| target.again(path))),
    }
}

struct Work<'a, D> {
    context: &'a Context,
    editor: Editor,
    /// The original documents and their generation.
    documents: D,
    generation: Generation,
    /// The text among them.
    text: String,
    /// The initial text in the editor.
    given: String,
    draft: Draft,
    /// The user's text before it was merged with another change; kept until the end.
    mine: Option<Draft>,
    refused: Option<String>,
}

impl<D: Clone + PartialEq> Work<'_, D> {
    async fn through<T: Target<Documents = D>>(&mut self, target: &mut T) -> Result<Option<CloudInitSaved>, Failure> {
        loop {
            self.editor.open(self.draft.path(), self.context.terminal).await?;
            let text = self.draft.text()?;
            if text == self.given || text == self.text {
                return Ok(None);
            }
            if merge::is_marked(&text) {
                let words = "Conflicting changes are marked below. Resolve them and remove the markers.";
                self.refuse(&text, words.to_owned(), || Failure::Ended {
                    exit: Exit::Conflict,
                    message: "the text still contains conflict markers".to_owned(),
                    hint: None,
                })
                .await?;
                continue;
            }
            let document = match document(&text) {
                Ok(document) => document,
                Err(words) => {
                    self.refuse(&text, words.clone(), || Failure::Usage(words.clone())).await?;
                    continue;
                }
            };
            if document.is_none() {
                confirm::agree(self.context, &format!("The text is empty. Remove the {}?", target.what())).await?;
            }
            match self.save(target, document).await {
                Err(failure) if has_code(&failure, ProblemCode::Stale) => self.merge(target, &text).await?,
                Err(failure) if is_refusal(&failure) => {
                    let words = failure.problem().map(describe).unwrap_or_default();
                    self.refuse(&text, words, move || failure).await?;
                }
                end => return end.map(Some),
            }
        }
    }

    /// Saves the text, and retries if only other fields were changed meanwhile.
    async fn save<T: Target<Documents = D>>(
        &mut self,
        target: &mut T,
        document: Option<UserDataIn>,
    ) -> Result<CloudInitSaved, Failure> {
        for _ in 0..TRIES {
            let mut wanted = self.documents.clone();
            target.set_text(&mut wanted, document.clone());
            target.decide(self.context, &wanted, self.generation).await?;
            match target.save(self.context, &wanted, self.generation).await {
                Err(failure) if has_code(&failure, ProblemCode::Stale) => {
                    let (now, at) = target.read(self.context).await?;
                    let same = text_of(target, &now)? == self.text;
                    if !same {
                        return Err(failure);
                    }
                    (self.documents, self.generation) = (now, at);
                }
                end => return end,
            }
        }
        Err(too_many_changes(&target.what()))
    }

    /// Another user changed the same text meanwhile: merges both changes into the draft.
    async fn merge<T: Target<Documents = D>>(&mut self, target: &T, mine: &str) -> Result<(), Failure> {
        let (now, at) = target.read(self.context).await?;
        let theirs = text_of(target, &now)?;
        show_difference(self.context, target, &self.documents, &now);
        let merged = merge::merge(&self.text, mine, &theirs);
        let kept = Draft::new(&format!("{}-mine", target.stem()), mine, "")?;
        let how = if merged.clean {
            "The text below contains both changes. Check that they fit together, and save."
        } else {
            "Conflicting changes are marked below. Resolve them and remove the markers."
        };
        let words = vec![
            format!("Someone else changed the {} in the meantime.", target.what()),
            how.to_owned(),
            format!("Until you are done, your original text is in {}.", kept.path().display()),
        ];
        self.draft.put(&words, &merged.text)?;
        (self.documents, self.generation, self.text) = (now, at, theirs);
        (self.mine, self.refused) = (Some(kept), None);
        // The merged text must be kept even if the user does not edit it further.
        self.given = String::new();
        Ok(())
    }

    /// Shows the error above the text for the next attempt. Fails if the text is unchanged since the last error, or if the user
    /// does not want to continue.
    async fn refuse(&mut self, text: &str, words: String, end: impl FnOnce() -> Failure) -> Result<(), Failure> {
        if self.refused.as_deref() == Some(text) {
            return Err(end());
        }
        self.refused = Some(text.to_owned());
        words.lines().for_each(|line| self.context.hint(line));
        if text.starts_with("#cloud-config") {
            let how = "Lines count from #cloud-config. To give up, exit the editor without changes: your text is kept.";
            return self.draft.put(&[words, how.to_owned()], text);
        }
        // Notes would break a script or a MIME message.
        self.draft.put(&[], text)?;
        match confirm::ask("Edit it again? [Y/n] ").await?.as_deref() {
            Some("" | "y" | "Y" | "yes") => Ok(()),
            _ => Err(end()),
        }
    }
}

/// The edited text; fails for binary data.
fn text_of<T: Target>(target: &T, documents: &T::Documents) -> Result<String, Failure> {
    let bytes = target.text(documents).map(|data| data.0.as_bytes()).unwrap_or_default();
    String::from_utf8(bytes.to_vec()).map_err(|_| {
        let message = format!("the {} is binary data, perhaps compressed, and cannot be edited", target.what());
        Failure::ended(Exit::Failed, message, "replace it with --file")
    })
}

/// Converts the text to a document; none if it is empty.
fn document(text: &str) -> Result<Option<UserDataIn>, String> {
    if text.trim().is_empty() {
        return Ok(None);
    }
    user_data(text.as_bytes().to_vec()).map(Some)
}

pub(crate) fn has_code(failure: &Failure, code: ProblemCode) -> bool {
    failure.problem().is_some_and(|problem| problem.code == code)
}

/// Whether the server refused the text itself.
fn is_refusal(failure: &Failure) -> bool {
    [ProblemCode::Invalid, ProblemCode::TooLarge].into_iter().any(|code| has_code(failure, code))
}

fn describe(problem: &Problem) -> String {
    let errors = problem.errors.iter().map(|error| format!("{}: {}", error.field, error.message));
    let errors = errors.filter(|error| *error != problem.detail);
    let lines: Vec<_> = std::iter::once(problem.detail.clone()).chain(errors).collect();
    lines.join("\n")
}

fn too_many_changes(what: &str) -> Failure {
    let message = format!("could not save the {what}: other settings changed {TRIES} times in the meantime");
    Failure::Ended { exit: Exit::Conflict, message, hint: Some("waifuctl events".to_owned()) }
}

/// Prints another user's changes on stderr.
fn show_difference<T: Target>(context: &Context, target: &T, before: &T::Documents, after: &T::Documents) {
    let (Ok(before), Ok(after)) = (text_of(target, before), text_of(target, after)) else { return };
    let lines = merge::difference(&before, &after);
    if lines.is_empty() {
        context.hint(&format!("Someone else changed other settings next to the {} in the meantime.", target.what()));
    } else {
        context.hint(&format!("Someone else changed the {} in the meantime:", target.what()));
        lines.iter().for_each(|line| context.hint(line));
    }
}
