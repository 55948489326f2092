//! Types that only the configuration uses.

use std::str::FromStr;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Accel {
    /// With KVM if possible, else emulated.
    #[default]
    Auto,
    /// With KVM only.
    Kvm,
    Tcg,
}

impl FromStr for Accel {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self::Auto),
            "kvm" => Ok(Self::Kvm),
            "tcg" => Ok(Self::Tcg),
            _ => Err("expected auto, kvm or tcg"),
        }
    }
}
