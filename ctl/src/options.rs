//! The options that every command accepts.
//!
//! `complete` adds the completers for their values, because it is in a higher layer.

use crate::{settings::ContextName, time::parse_span, typed::Format};
use clap::{Args, ValueEnum};
use std::{path::PathBuf, time::Duration};

/// Options that every command accepts.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// API endpoint: unix:/path or https://host:port; if several are given, the first that answers is used
    #[arg(short = 'H', long, value_name = "URL[,URL…]", global = true, conflicts_with = "context")]
    pub(crate) host: Option<String>,
    /// Context to use (see waifuctl help contexts)
    #[arg(long, value_name = "NAME", global = true)]
    pub(crate) context: Option<ContextName>,
    /// File with an API token, for https endpoints
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) token_file: Option<PathBuf>,
    /// File with the CA certificate for https endpoints; no other CA is trusted then
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) ca_file: Option<PathBuf>,
    /// Answer yes to all prompts
    #[arg(short, long, global = true)]
    pub(crate) yes: bool,
    /// Output format [default: table on a terminal, tab-separated values in a pipe]
    #[arg(short, long, value_name = "FORMAT", global = true)]
    pub(crate) output: Option<Format>,
    /// Show only these columns, in this order
    #[arg(long, value_name = "NAME[,NAME…]", value_delimiter = ',', global = true)]
    pub(crate) columns: Vec<String>,
    /// Do not wait for completion; print how to follow the operation
    #[arg(long, global = true)]
    pub(crate) no_wait: bool,
    /// How long to wait for completion: 90s, 5m, 1h [default: 5m; no limit for tasks such as backups]
    #[arg(long, value_name = "TIME", value_parser = parse_span, global = true)]
    pub(crate) timeout: Option<Duration>,
    /// Print only results and errors
    #[arg(short, long, global = true)]
    pub(crate) quiet: bool,
    /// How up to date answers must be
    #[arg(long, value_name = "HOW", value_enum, default_value_t, global = true)]
    pub(crate) consistency: Consistency,
}

/// The values of `--consistency`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Consistency {
    /// What the answering node knows; may be out of date
    #[default]
    Local,
    /// Includes every change acknowledged before the request; needs a quorum
    Linearizable,
}
