//! What is known about the system in an image: its default user, and the CPU and firmware that it needs. Users can
//! state it; otherwise it is derived from the names of the image's file and of its template.

use crate::{
    hardware::{Baseline, Firmware, GuestOs},
    node::Arch,
};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// The system in an image. A missing value is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GuestSystem {
    /// The account that gets the SSH keys.
    pub user: Option<UserName>,
    pub arch: Option<Arch>,
    /// The least CPU on which it starts.
    pub least_cpu: Option<Baseline>,
    /// `Uefi` if it does not start with a BIOS.
    pub firmware: Option<Firmware>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub os: Option<GuestOs>,
}

impl GuestSystem {
    /// What the name of a file, a directory or a template shows of the CPU.
    pub fn cpu_in(name: &str) -> Self {
        Self { arch: arch_in(name), least_cpu: least_cpu_in(name), ..Self::default() }
    }

    /// What the name of an image's file shows.
    pub fn of_file(name: &str) -> Self {
        let word = name.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
        Self { user: user_of(|image| word.eq_ignore_ascii_case(image)), ..Self::cpu_in(name) }
    }

    /// What the name of a template shows.
    pub fn of_template(name: &str) -> Self {
        Self { user: user_of(|image| name.starts_with(image)), ..Self::cpu_in(name) }
    }

    /// What the URL of an image and the name of its template show. The file's name says more than the directories.
    pub fn of_names(template: &str, url: &str) -> Self {
        let path = url.split(['?', '#']).next().unwrap_or_default();
        path.rsplit('/').map(Self::cpu_in).fold(Self::default(), Self::or).or(Self::of_template(template))
    }

    /// Takes the unknown values from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            user: self.user.or(other.user),
            arch: self.arch.or(other.arch),
            least_cpu: self.least_cpu.or(other.least_cpu),
            firmware: self.firmware.or(other.firmware),
            os: self.os.or(other.os),
        }
    }

    /// Only the values that `other` does not have too.
    #[must_use]
    pub fn without(self, other: &Self) -> Self {
        Self {
            user: self.user.filter(|user| other.user.as_ref() != Some(user)),
            arch: self.arch.filter(|arch| other.arch != Some(*arch)),
            least_cpu: self.least_cpu.filter(|cpu| other.least_cpu != Some(*cpu)),
            firmware: self.firmware.filter(|firmware| other.firmware != Some(*firmware)),
            os: self.os.filter(|os| other.os != Some(*os)),
        }
    }

    pub fn is_unknown(&self) -> bool {
        *self == Self::default()
    }

    /// The names of the fields, and their values as texts.
    pub fn fields(&self) -> [(&'static str, Option<String>); 5] {
        [
            ("user", self.user.as_ref().map(UserName::to_string)),
            ("arch", self.arch.map(|arch| arch.to_string())),
            ("least_cpu", self.least_cpu.map(|cpu| cpu.name().to_owned())),
            ("firmware", self.firmware.map(|firmware| firmware.to_string())),
            ("os", self.os.map(|os| os.to_string())),
        ]
    }
}

/// The name of an account in a guest. It becomes an argument of ssh, so it cannot look like an option.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct UserName(String);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("that is not a user name: use up to 32 letters, digits, '_', '-' and '.', and do not begin with '-' or '.'")]
pub struct UserNameError;

impl TryFrom<String> for UserName {
    type Error = UserNameError;

    fn try_from(name: String) -> Result<Self, UserNameError> {
        let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let is_valid = (1..=32).contains(&name.len()) && name.chars().all(fits) && !name.starts_with(['-', '.']);
        is_valid.then_some(Self(name)).ok_or(UserNameError)
    }
}

impl FromStr for UserName {
    type Err = UserNameError;

    fn from_str(name: &str) -> Result<Self, UserNameError> {
        name.to_owned().try_into()
    }
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// The default users of cloud images, by distribution (source: the distributions' documentation).
const USERS: [(&str, &str); 14] = [
    ("debian", "debian"),
    ("ubuntu", "ubuntu"),
    ("fedora", "fedora"),
    ("centos", "cloud-user"),
    ("rocky", "rocky"),
    ("almalinux", "almalinux"),
    ("alma", "almalinux"),
    ("rhel", "cloud-user"),
    ("alpine", "alpine"),
    ("arch", "arch"),
    ("opensuse", "opensuse"),
    ("freebsd", "freebsd"),
    ("gentoo", "gentoo"),
    ("cirros", "cirros"),
];

fn user_of(is_distribution: impl Fn(&str) -> bool) -> Option<UserName> {
    USERS.iter().find(|(name, _)| is_distribution(name)).map(|(_, user)| UserName((*user).to_owned()))
}

/// Red Hat Enterprise Linux, and what is built from it.
const ENTERPRISE_LINUXES: [&str; 7] = ["rhel", "centos", "almalinux", "rocky", "rockylinux", "oraclelinux", "ol"];

/// The least CPU of an Enterprise Linux from version 10 on. AlmaLinux also builds one for older CPUs, with `v2` in its
/// name.
fn least_cpu_in(name: &str) -> Option<Baseline> {
    let name = name.to_ascii_lowercase();
    let mut words = name.split(|c: char| !c.is_ascii_alphanumeric());
    // The version follows the name, either immediately or as the next number.
    let number = words.by_ref().find_map(|word| {
        let (letters, rest) = word.split_at(word.find(|c: char| c.is_ascii_digit()).unwrap_or(word.len()));
        let digits = rest.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
        ENTERPRISE_LINUXES.contains(&letters).then(|| digits.parse::<u32>().ok())
    })?;
    let version = number.or_else(|| words.clone().find_map(|word| word.parse().ok()))?;
    let is_for_older = words.any(|word| word == "v2");
    (version >= 10).then_some(if is_for_older { Baseline::V2 } else { Baseline::V3 })
}

/// The names of instruction sets in the names of images.
const ARCHES: [(&str, Arch); 5] = [
    ("x86_64", Arch::X86_64),
    ("x86-64", Arch::X86_64),
    ("amd64", Arch::X86_64),
    ("aarch64", Arch::Aarch64),
    ("arm64", Arch::Aarch64),
];

/// The only instruction set that a name contains.
fn arch_in(name: &str) -> Option<Arch> {
    let name = name.to_ascii_lowercase();
    let begins_word = |at: usize| !name[..at].ends_with(|c: char| c.is_ascii_alphanumeric());
    let contains = |word: &str| name.match_indices(word).any(|(at, _)| begins_word(at));
    let mut found = ARCHES.iter().filter(|(word, _)| contains(word)).map(|(_, arch)| *arch);
    let first = found.next()?;
    found.all(|other| other == first).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_show_the_default_user() {
        assert_eq!(GuestSystem::of_template("ubuntu-24.04-minimal").user, "ubuntu".parse().ok());
        assert_eq!(GuestSystem::of_template("golden").user, None);
        assert_eq!(GuestSystem::of_file("CentOS-Stream-GenericCloud-9.qcow2").user, "cloud-user".parse().ok());
        assert_eq!(GuestSystem::of_file("archive.qcow2").user, None);
    }
}
