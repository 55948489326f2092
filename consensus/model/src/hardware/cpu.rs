//! CPU models: the host's own, those that libvirt knows, and baselines that many CPUs have in common.

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use std::{fmt, str::FromStr};

/// The CPU model that a guest sees.
///
/// - `host` is the closest named model to the host's own CPU. The guest can only move to hosts with the same features.
/// - `Skylake-Server` and the like are names of libvirt.
/// - `x86-64-v3` and other [`Baseline`]s are the same on every host that has them. Mitigations of CPU flaws can follow:
///   `x86-64-v3.spec-ctrl.ssbd`. The guest gets those that its host has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct CpuModel(String);

const HOST: &str = "host";

/// Separates mitigations. No name of a model contains it.
const SEPARATOR: char = '.';

/// The mitigations that a model can name, by libvirt's names. With these features, a guest's kernel protects itself
/// against flaws of the CPU, or does so at a lower cost (`pcid`).
const MITIGATIONS: [&str; 6] = ["pcid", "spec-ctrl", "ibpb", "stibp", "ssbd", "md-clear"];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a CPU model: {HOST}, or a name of virsh cpu-models (letters, digits, '.', '_', '-'; at most 63)")]
pub struct CpuModelError(String);

impl CpuModel {
    /// A baseline with some of the mitigations that are known here.
    pub fn of(baseline: Baseline, has: impl Fn(&str) -> bool) -> Self {
        let mut name = baseline.name().to_owned();
        for mitigation in MITIGATIONS.into_iter().filter(|mitigation| has(mitigation)) {
            name.push(SEPARATOR);
            name.push_str(mitigation);
        }
        Self(name)
    }

    /// No model: the cluster chooses one. Only requests can have this value; it is never stored.
    pub const fn unspecified() -> Self {
        Self(String::new())
    }

    pub const fn is_unspecified(&self) -> bool {
        self.0.is_empty()
    }

    /// The model's name; none for the host's own.
    pub fn named(&self) -> Option<&str> {
        Some(self.0.as_str()).filter(|name| *name != HOST)
    }

    pub fn baseline(&self) -> Option<Baseline> {
        let name = self.0.split(SEPARATOR).next()?;
        Baseline::ALL.into_iter().find(|baseline| baseline.name() == name)
    }

    pub fn mitigations(&self) -> impl Iterator<Item = &'static str> + '_ {
        MITIGATIONS.into_iter().filter(move |mitigation| self.has(mitigation))
    }

    fn has(&self, mitigation: &str) -> bool {
        self.0.split(SEPARATOR).skip(1).any(|word| word == mitigation)
    }

    /// What two baselines have in common; none if one of the models is not a baseline.
    pub fn common(&self, other: &Self) -> Option<Self> {
        let baseline = self.baseline()?.min(other.baseline()?);
        Some(Self::of(baseline, |mitigation| self.has(mitigation) && other.has(mitigation)))
    }

    /// This baseline, raised to `least` if it is lower. Other models stay as they are.
    pub fn at_least(&self, least: Baseline) -> Self {
        match self.baseline() {
            Some(baseline) if baseline < least => Self::of(least, |mitigation| self.has(mitigation)),
            _ => self.clone(),
        }
    }
}

impl Default for CpuModel {
    fn default() -> Self {
        Self(HOST.to_owned())
    }
}

impl FromStr for CpuModel {
    type Err = CpuModelError;

    fn from_str(text: &str) -> Result<Self, CpuModelError> {
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if (1..=63).contains(&text.len()) && text.chars().all(allowed) {
            Ok(Self(text.to_owned()))
        } else {
            Err(CpuModelError(text.chars().take(80).collect()))
        }
    }
}

impl fmt::Display for CpuModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl<'de> Deserialize<'de> for CpuModel {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        String::deserialize(d)?.parse().map_err(D::Error::custom)
    }
}

/// A set of CPU features that the x86-64 ABI defines, lowest first. Neither libvirt nor QEMU know these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Baseline {
    /// About 2009: Nehalem.
    #[serde(rename = "x86-64-v2")]
    V2,
    /// The same with AES, which the ABI leaves out and nearly all such CPUs have.
    #[serde(rename = "x86-64-v2-AES")]
    V2Aes,
    /// About 2013: Haswell, Zen.
    #[serde(rename = "x86-64-v3")]
    V3,
}

/// The features of [`Baseline::V3`] beyond those of every x86-64 CPU, by libvirt's names. Lower baselines have only the
/// first ones.
const FEATURES: [&str; 17] = [
    "cx16", "lahf_lm", "pni", "popcnt", "sse4.1", "sse4.2", "ssse3", "aes", "abm", "avx", "avx2", "bmi1", "bmi2",
    "f16c", "fma", "movbe", "xsave",
];

impl Baseline {
    /// All baselines, lowest first.
    pub const ALL: [Self; 3] = [Self::V2, Self::V2Aes, Self::V3];

    pub const fn name(self) -> &'static str {
        match self {
            Self::V2 => "x86-64-v2",
            Self::V2Aes => "x86-64-v2-AES",
            Self::V3 => "x86-64-v3",
        }
    }

    /// Its features beyond those of every x86-64 CPU, by libvirt's names.
    pub fn features(self) -> impl Iterator<Item = &'static str> {
        let count = match self {
            Self::V2 => 7,
            Self::V2Aes => 8,
            Self::V3 => FEATURES.len(),
        };
        FEATURES.into_iter().take(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn model(name: &str) -> CpuModel {
        name.parse().unwrap()
    }

    #[test]
    fn cpu_models_are_names() {
        assert_eq!(model("host").named(), None);
        assert_eq!(model("Skylake-Server").named(), Some("Skylake-Server"));
        assert_eq!(model("Skylake-Server").baseline(), None);
        assert!("a b".parse::<CpuModel>().is_err() && "".parse::<CpuModel>().is_err());
    }

    #[test]
    fn baselines_name_their_mitigations() {
        let all = CpuModel::of(Baseline::V2Aes, |_| true);
        assert_eq!(all.to_string().parse(), Ok(all.clone()), "the longest name is valid");
        let some = model("x86-64-v3.ssbd.spec-ctrl.other");
        assert_eq!(some.baseline(), Some(Baseline::V3));
        assert_eq!(some.mitigations().collect::<Vec<_>>(), ["spec-ctrl", "ssbd"]);
        assert_eq!(all.common(&some), Some(model("x86-64-v2-AES.spec-ctrl.ssbd")));
        assert_eq!(all.common(&model("host")), None);
    }

    #[test]
    fn baselines_can_be_raised() {
        assert_eq!(model("x86-64-v2.ssbd").at_least(Baseline::V3), model("x86-64-v3.ssbd"));
        for unchanged in ["x86-64-v3.ssbd", "host", "Haswell"] {
            assert_eq!(model(unchanged).at_least(Baseline::V2), model(unchanged));
        }
        assert!(Baseline::V2.features().all(|feature| Baseline::V3.features().any(|other| other == feature)));
        assert!(Baseline::V2.features().all(|feature| feature != "aes"));
    }
}
