//! The VMs that a command acts on: names, patterns such as `web-*`, and labels.

use crate::{
    complete,
    context::Context,
    exit::{self, Failure},
    output::Row,
};
use std::{collections::BTreeSet, fmt, str::FromStr};
use waifud_api::{
    exit::Exit,
    filter::{Filter, Term, names},
    vm::Vm,
};
use waifud_model::{
    labels::{Label, LabelError, Labels},
    name::{NameError, NodeName, VmName},
    vm::Phase,
};

/// More names than this are not listed in one line.
const LISTED: usize = 20;

/// The arguments that select VMs.
#[derive(Debug, clap::Args)]
pub(crate) struct Selection {
    /// VMs; * stands for any characters: 'web-*'
    #[arg(required_unless_present = "label", value_name = "NAME", add = complete::vms())]
    names: Vec<VmWord>,
    /// Only VMs with this label; without a name, all of them. If given several times, a VM must have all of them
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<Label>,
    /// Succeed if there is no such VM
    #[arg(long)]
    if_exists: bool,
}

/// A name, or a pattern for names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum VmWord {
    Name(VmName),
    Pattern(String),
}

impl FromStr for VmWord {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if !text.contains('*') {
            return text.parse().map(Self::Name).map_err(|error: NameError| error.to_string());
        }
        let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '*');
        if text.chars().all(fits) {
            Ok(Self::Pattern(text.to_owned()))
        } else {
            Err("a name has only lower-case letters, digits and '-', and a pattern also '*'".to_owned())
        }
    }
}

impl VmWord {
    pub(super) fn matches(&self, name: &VmName) -> bool {
        match self {
            Self::Name(own) => own == name,
            Self::Pattern(pattern) => names(pattern, name.as_str()),
        }
    }
}

/// The VMs that have all these labels; none if there is no label.
pub(super) async fn labelled(context: &Context, labels: &[Label]) -> Result<Option<Vec<Vm>>, Failure> {
    if labels.is_empty() {
        return Ok(None);
    }
    with_labels(context, labels).await.map(Some)
}

/// The VMs that have all these labels; all VMs if there is no label.
pub(super) async fn with_labels(context: &Context, labels: &[Label]) -> Result<Vec<Vm>, Failure> {
    let filter: Filter = labels.iter().cloned().map(Term::Label).collect();
    Ok(context.value(context.client.vms(&filter).await?))
}

/// The VMs whose replicas are on a node.
pub(super) async fn with_replica_on(context: &Context, node: &NodeName) -> Result<Vec<VmName>, Failure> {
    let all = with_labels(context, &[]).await?;
    let is_here = |vm: &Vm| vm.status.replica.as_ref().is_some_and(|replica| replica.node == *node);
    Ok(all.into_iter().filter(is_here).map(|vm| vm.name).collect())
}

impl fmt::Display for VmWord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => name.fmt(f),
            Self::Pattern(pattern) => f.pad(pattern),
        }
    }
}

/// The labels of an option that may be given several times, each time with a list.
pub(super) fn labels(given: Vec<Label>) -> Result<Labels, Failure> {
    if given.is_empty() {
        return Ok(Labels::default());
    }
    let lines: Vec<_> = given.into_iter().map(|label| label.to_string()).collect();
    lines.join("\n").parse().map_err(|error: LabelError| Failure::Usage(error.to_string()))
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Selected {
    pub(crate) names: Vec<VmName>,
    /// Whether the cluster was asked, so that the user may not know which VMs these are.
    pub(super) by_query: bool,
    /// The results for words that select nothing, which have been reported.
    pub(crate) ends: Vec<Exit>,
}

impl Selected {
    /// Whether there is only one result, which needs no list.
    pub(crate) fn is_single(&self) -> bool {
        self.names.len() == 1 && self.ends.is_empty()
    }

    /// Prints which VMs these are, if the user gave a pattern or a label.
    pub(crate) fn announce(&self, context: &Context) {
        if self.by_query && !self.names.is_empty() {
            context.hint(&format!("selected: {}", listed(&self.names)));
        }
    }
}

impl Selection {
    pub(crate) fn new(names: Vec<VmWord>, label: Vec<Label>, if_exists: bool) -> Self {
        Self { names, label, if_exists }
    }

    /// Finds the VMs. Names alone are not checked here, because the answer to the command itself suggests similar
    /// names.
    pub(crate) async fn find(&self, context: &Context) -> Result<Selected, Failure> {
        if !self.is_query() {
            let names = self.names.iter().filter_map(|word| match word {
                VmWord::Name(name) => Some(name.clone()),
                VmWord::Pattern(_) => None,
            });
            return Ok(Selected { names: names.collect(), ..Selected::default() });
        }
        let vms = with_labels(context, &self.label).await?;
        let (names, missing) = self.among(&vms);
        let mut ends = Vec::new();
        for what in missing {
            if self.if_exists {
                context.hint(&what);
                ends.push(Exit::Done);
            } else {
                let failure = Failure::ended(Exit::NotFound, what, "waifuctl list");
                ends.push(exit::report(&failure, context.terminal));
            }
        }
        Ok(Selected { names, by_query: true, ends })
    }

    /// Does `work` for each selected VM, even if it fails for some. Returns all rows, and how each VM ended.
    pub(super) async fn each<R: Row>(
        &self,
        context: &Context,
        work: impl AsyncFn(&VmName) -> Result<Vec<R>, Failure>,
    ) -> Result<(Vec<R>, Vec<Exit>), Failure> {
        context.out.check::<R>()?;
        let selected = self.find(context).await?;
        let mut ends = selected.ends.clone();
        let mut rows = Vec::new();
        for (at, vm) in selected.names.iter().enumerate() {
            ends.push(match work(vm).await.map(|more| rows.extend(more)) {
                Ok(()) => Exit::Done,
                Err(failure) if self.allows(context, vm, &failure) => Exit::Done,
                Err(failure) if selected.is_single() || failure.exit() == Exit::TimedOut => {
                    let rest: Vec<_> = selected.names[at + 1..].iter().map(VmName::as_str).collect();
                    if !rest.is_empty() {
                        context.hint(&format!("nothing was begun for {}", rest.join(", ")));
                    }
                    return Err(failure);
                }
                Err(failure) => exit::report(&failure, context.terminal),
            });
        }
        Ok((rows, ends))
    }

    /// Whether it has a label or a pattern.
    pub(super) fn is_query(&self) -> bool {
        !self.label.is_empty() || self.names.iter().any(|word| matches!(word, VmWord::Pattern(_)))
    }

    /// The last of several words, if it is a name.
    pub(super) fn last_of_several(&self) -> Option<&VmName> {
        if let [_, .., VmWord::Name(last)] = &self.names[..] { Some(last) } else { None }
    }

    /// Whether nothing is selected: no name, and no label.
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty() && self.label.is_empty()
    }

    /// The selected VMs among those that have the labels, and a message for each word that selects none.
    fn among(&self, vms: &[Vm]) -> (Vec<VmName>, Vec<String>) {
        let labels: Vec<_> = self.label.iter().map(ToString::to_string).collect();
        let with = if labels.is_empty() { String::new() } else { format!(" with {}", labels.join(" and ")) };
        let there: Vec<_> = vms.iter().filter(|vm| vm.phase == Phase::Live).map(|vm| &vm.name).collect();
        if self.names.is_empty() {
            let missing = if there.is_empty() { vec![format!("there is no VM{with}")] } else { Vec::new() };
            return (there.into_iter().cloned().collect(), missing);
        }
        let (mut found, mut missing) = (BTreeSet::new(), Vec::new());
        for word in &self.names {
            let matched = match word {
                // The answer to the command reports an unknown name.
                VmWord::Name(name) if self.label.is_empty() => vec![name.clone()],
                _ => there.iter().filter(|name| word.matches(name)).map(|name| (*name).clone()).collect(),
            };
            if matched.is_empty() {
                missing.push(format!("there is no VM {word}{with}"));
            }
            found.extend(matched);
        }
        (found.into_iter().collect(), missing)
    }

    /// Whether the failure only says that there is no such VM, and `--if-exists` was given. Prints a note then.
    pub(super) fn allows(&self, context: &Context, name: &VmName, failure: &Failure) -> bool {
        let allowed = self.if_exists && failure.exit() == Exit::NotFound;
        if allowed {
            context.hint(&format!("there is no VM {name}"));
        }
        allowed
    }
}

/// `web-1, web-2`; only the first if there are many.
pub(super) fn listed(names: &[VmName]) -> String {
    let first: Vec<_> = names.iter().take(LISTED).map(VmName::as_str).collect();
    match names.len().saturating_sub(LISTED) {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::vm::tests::vm;

    fn selected(words: &[&str], labels: &[&str]) -> (String, String) {
        let vms = ["db-1", "web-1", "web-2"].map(|name| Vm { name: name.parse().unwrap(), ..vm() });
        let words = words.iter().map(|word| word.parse().unwrap()).collect();
        let labels = labels.iter().map(|label| label.parse().unwrap()).collect();
        let (names, missing) = Selection::new(words, labels, false).among(&vms);
        (listed(&names), missing.join("; "))
    }

    #[test]
    fn patterns_and_labels_select_vms() {
        for (words, labels, names, missing) in [
            (&["web-*"][..], &[][..], "web-1, web-2", ""),
            (&["web-1", "web-*", "*-1"], &[], "db-1, web-1, web-2", ""),
            (&["web-*", "web-1"], &["env=prod"], "web-1, web-2", ""),
            (&["mail-*", "db-*"], &[], "db-1", "there is no VM mail-*"),
            (&["mail-1", "db-*"], &[], "db-1, mail-1", ""),
            (&["mail-1"], &["env=prod"], "", "there is no VM mail-1 with env=prod"),
            (&[], &["env=prod"], "db-1, web-1, web-2", ""),
        ] {
            assert_eq!(selected(words, labels), (names.to_owned(), missing.to_owned()), "{words:?} {labels:?}");
        }
        let none = Selection::new(Vec::new(), vec!["app=x".parse().unwrap()], false).among(&[]);
        assert_eq!(none, (Vec::new(), vec!["there is no VM with app=x".to_owned()]));
    }

    #[test]
    fn invalid_names_and_patterns_are_refused() {
        for bad in ["", "Web-1", "Web-*", "../*", "a b*", "web_1"] {
            assert!(bad.parse::<VmWord>().is_err(), "{bad}");
        }
    }

    #[test]
    fn long_lists_are_cut() {
        let names: Vec<VmName> = (1..=22).map(|n| format!("web-{n}").parse().unwrap()).collect();
        assert!(listed(&names).ends_with("web-20 and 2 more"), "{}", listed(&names));
    }
}
