//! Types for the arguments that several commands have: restart policy, firmware, changes to labels, placement.

use crate::exit::Failure;
use waifud_model::{
    hardware::Firmware,
    labels::{Label, LabelPatch, RequiredLabels},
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
pub(crate) struct LabelChange(String, Option<String>);

impl std::str::FromStr for LabelChange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.strip_suffix('-').filter(|key| !key.contains('=')) {
            Some(key) => Ok(Self(key.to_owned(), None)),
            None if !text.contains('=') => Err(format!("{text}=VALUE sets a label, {text}- removes it")),
            None => text.parse().map(|Label { key, value }| Self(key, Some(value))).map_err(|e| e.to_string()),
        }
    }
}

impl std::fmt::Display for LabelChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self(key, Some(value)) => write!(f, "{key}={value}"),
            Self(key, None) => write!(f, "{key}-"),
        }
    }
}

/// A warning about a label's value that contains another label, as in `env=prod,team=web`. `option` stands before each
/// label on the command line.
pub(crate) fn list_warning(label: &Label, option: &str) -> Option<String> {
    let labels: Vec<_> = label.split().iter().map(|label| format!("{option}{label}")).collect();
    (labels.len() > 1).then(|| {
        let (key, value) = (&label.key, &label.value);
        format!("warning: {key} is set to {value:?}; to set several labels, write {}", labels.join(" "))
    })
}

impl LabelChange {
    /// See [`list_warning`].
    pub(crate) fn warning(&self) -> Option<String> {
        let Self(key, value) = self;
        let label = Label { key: key.clone(), value: value.clone()? };
        list_warning(&label, "")
    }
}

pub(crate) fn patch(words: &[LabelChange]) -> LabelPatch {
    LabelPatch(words.iter().map(|LabelChange(key, value)| (key.clone(), value.clone())).collect())
}

/// Joins the values of `--node-label`.
pub(super) fn required_labels(given: &[String]) -> Result<RequiredLabels, Failure> {
    given.join(",").parse().map_err(|error| Failure::Usage(format!("--node-label: {error}")))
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

    #[test]
    fn labels_are_set_and_removed() {
        let words: Vec<LabelChange> = ["env=prod", "tier-", "a=b-"].iter().map(|word| word.parse().unwrap()).collect();
        let patch = serde_json::to_string(&patch(&words)).unwrap();
        assert_eq!(patch, r#"{"a":"b-","env":"prod","tier":null}"#);
        assert!("nothing".parse::<LabelChange>().is_err());
    }

    #[test]
    fn value_with_another_label_causes_a_warning() {
        let warning = |text: &str| text.parse::<LabelChange>().unwrap().warning();
        let wanted = "warning: env is set to \"prod,team=web\"; to set several labels, write env=prod team=web";
        assert_eq!(warning("env=prod,team=web").as_deref(), Some(wanted));
        assert_eq!((warning("team=a,b"), warning("env-")), (None, None));
    }
}
