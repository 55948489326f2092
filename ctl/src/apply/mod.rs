//! `waifuctl apply`, which brings the cluster to the state that files describe, and `waifuctl export`, which writes such files.
//!
//! ```text
//!   files ──> read/    YAML and TOML as trees with line numbers ──> typed documents, or all errors
//!               │
//!               v
//!   API ──> survey.rs  reads the current state, checks changes with dry runs ──> plan.rs  one step for each object
//!               │        compare.rs  (pure) differences between a document and a VM
//!               │        stacks.rs   differences of an app's files, which its guest finds
//!               v
//!             show.rs  the plan as text ──> confirmed ──> run.rs  kind by kind; a failed step does not stop the others
//!
//!   API ──> export.rs  (pure) objects as documents ──> YAML, TOML
//! ```
//!
//! Nothing is stored between runs: each plan compares the files with the current state. Without `--exact`, fields that a file
//! leaves out are not changed, and nothing is deleted that was not requested by name, by `--prune` or by `--exact`.

pub(crate) mod compare;
pub(crate) mod defaults;
pub(crate) mod execute;
pub(crate) mod expiry;
pub(crate) mod export;
mod forwards;
mod network;
mod objects;
pub(crate) mod plan;
mod prune;
pub(crate) mod read;
mod restore;
mod rules;
pub(crate) mod run;
pub(crate) mod show;
pub(crate) mod stacks;
pub(crate) mod survey;
mod templates;
