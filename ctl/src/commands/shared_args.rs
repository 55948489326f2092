//! Types for the arguments that several commands have: restart policy, firmware, changes to labels, placement.

use super::selection::labels;
use crate::exit::Failure;
use waifud_model::{
    firewall::spelled,
    hardware::Firmware,
    labels::{Label, LabelPatch, RequiredLabels, check},
    name::VmName,
    vm::RestartPolicy,
};

/// The values of `--restart`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum Restart {
    /// Restart after a crash
    #[default]
    OnFailure,
    /// Restart in any case
    Always,
    /// Leave it stopped
    Never,
}

impl From<Restart> for RestartPolicy {
    fn from(word: Restart) -> Self {
        match word {
            Restart::OnFailure => Self::OnFailure,
            Restart::Always => Self::Always,
            Restart::Never => Self::Never,
        }
    }
}

/// The values of `--firmware`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum FirmwareArg {
    /// BIOS (on Arm: UEFI)
    #[default]
    Bios,
    /// UEFI, without Secure Boot
    Uefi,
    /// UEFI with Secure Boot
    Secure,
}

impl From<FirmwareArg> for Firmware {
    fn from(word: FirmwareArg) -> Self {
        match word {
            FirmwareArg::Bios => Self::Bios,
            FirmwareArg::Uefi | FirmwareArg::Secure => Self::Uefi,
        }
    }
}

/// One argument of `label` and `node label`.
#[derive(Debug, Clone)]
pub(crate) enum LabelChange {
    Set(Label),
    Remove(String),
}

impl std::str::FromStr for LabelChange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_removal = |part: &&str| part.trim().strip_suffix('-').is_some_and(|key| check(key, "").is_ok());
        if let Some(removal) = text.split([',', ' ']).skip(1).find(is_removal).filter(|_| !text.contains("=\"")) {
            return Err(format!(
                "write {} as an argument of its own, or double quotes around the value",
                removal.trim()
            ));
        }
        let change = match text.strip_suffix('-') {
            _ if text.contains('=') => text.parse().map(Self::Set),
            Some(key) => check(key, "").map(|()| Self::Remove(key.to_owned())),
            None => return Err(format!("{text}=VALUE sets a label, {text}- removes it")),
        };
        change.map_err(|error| error.to_string())
    }
}

impl std::fmt::Display for LabelChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Set(label) => label.fmt(f),
            Self::Remove(key) => write!(f, "{key}-"),
        }
    }
}

pub(crate) fn patch(words: &[LabelChange]) -> Result<LabelPatch, Failure> {
    let (mut patch, mut given) = (LabelPatch::default(), Vec::new());
    for word in words {
        match word {
            LabelChange::Set(label) => given.push(label.clone()),
            LabelChange::Remove(key) => drop(patch.0.insert(key.clone(), None)),
        }
    }
    for (key, value) in labels(given)?.iter() {
        if patch.0.insert(key.to_owned(), Some(value.to_owned())).is_some() {
            return Err(Failure::Usage(format!("the label {key} is both set and removed")));
        }
    }
    Ok(patch)
}

/// Joins the values of `--node-label`. An empty one stands for none.
pub(super) fn required_labels(given: &[String]) -> Result<RequiredLabels, Failure> {
    label_list(&given.join("\n")).map_err(|error| Failure::Usage(format!("--node-label: {error}")))
}

/// An empty text stands for none.
pub(super) fn label_list(text: &str) -> Result<RequiredLabels, waifud_model::labels::LabelError> {
    if text.trim().is_empty() { "".parse() } else { text.parse().and_then(|all| spelled(&all).parse()) }
}

/// A new name, as the last word or after `--as`.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct NewName {
    /// The new name
    new: Option<VmName>,
    #[arg(long = "as", value_name = "NEW", hide = true)]
    after_as: Option<VmName>,
}

impl NewName {
    pub(super) fn get(&self) -> Result<VmName, Failure> {
        self.new.clone().or(self.after_as.clone()).ok_or_else(|| Failure::Usage("give the new name".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patched(words: &[&str]) -> Result<String, Failure> {
        let words: Vec<LabelChange> = words.iter().map(|word| word.parse().unwrap()).collect();
        Ok(serde_json::to_string(&patch(&words)?).unwrap())
    }

    #[test]
    fn labels_are_set_and_removed() {
        let patch = patched(&["env=prod,team = web", "tier-", "a=b-"]).unwrap();
        assert_eq!(patch, r#"{"a":"b-","env":"prod","team":"web","tier":null}"#);
        assert!("nothing".parse::<LabelChange>().is_err() && "a-,b-".parse::<LabelChange>().is_err());
        assert!("tier=web env-".parse::<LabelChange>().is_err());
        assert!("tier=web,env-".parse::<LabelChange>().is_err() && r#"a="b,c-""#.parse::<LabelChange>().is_ok());
    }

    #[test]
    fn labels_that_contradict_each_other_are_refused() {
        assert!(patched(&["env=prod", "env=test"]).unwrap_err().to_string().contains("two values"));
        assert!(patched(&["env=prod", "env-"]).unwrap_err().to_string().contains("both set and removed"));
    }
}
