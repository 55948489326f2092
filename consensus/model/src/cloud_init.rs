//! The cloud-init data that users give for a VM, and how it is served to the guest. Documents are size-limited bytes
//! here; another crate renders them.

pub mod ssh_keys;

use crate::{
    digest::Blake3,
    ids::{Generation, VmId},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{fmt, str::FromStr};

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CloudInit {
    /// cloud-init user-data, byte for byte as the guest gets it.
    pub user_data: Option<UserData>,
    /// cloud-init network-config, byte for byte; none means that the guest uses DHCP.
    pub network_config: Option<UserData>,
    /// OpenSSH public keys for the default user.
    pub ssh_keys: Vec<String>,
    /// The cloud that the host presents itself as.
    pub datasource: Datasource,
    /// Which requests for EC2 metadata are answered.
    pub imds: Imds,
}

/// Settings that contradict each other: the field, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {why}")]
pub struct Contradiction {
    pub field: &'static str,
    /// The rule, and an acceptable value.
    pub why: String,
}

impl CloudInit {
    /// The user-data, if it is an answer file for Windows Setup, in UTF-8 or UTF-16.
    pub fn answer_file(&self) -> Option<&[u8]> {
        let bytes = self.user_data.as_ref()?.as_bytes();
        let text: String = bytes.iter().filter(|byte| byte.is_ascii_graphic()).map(|byte| char::from(*byte)).collect();
        (text.starts_with('<') && text.contains("<unattend")).then_some(bytes)
    }

    /// Checks that the settings fit together.
    pub fn check(&self) -> Result<(), Contradiction> {
        let datasource = self.datasource;
        if self.network_config.is_some() && datasource != Datasource::NoCloud {
            let why = format!("the datasource {datasource} has no place for one; no_cloud has");
            return Err(Contradiction { field: "network_config", why });
        }
        if self.imds == Imds::V2 && datasource != Datasource::Ec2 {
            let why =
                format!("the datasource {datasource} knows no session tokens, so v2 would hide everything; ec2 does");
            return Err(Contradiction { field: "imds", why });
        }
        Ok(())
    }
}

/// The cloud-init data that every guest of the cluster gets in addition to its own.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CloudDefaults {
    /// User-data that is merged with each VM's own; the VM's own wins.
    pub user_data: Option<UserData>,
    /// Vendor-data; a VM's user can reject it.
    pub vendor_data: Option<UserData>,
    /// Increases with every change; zero before the first.
    pub generation: Generation,
}

/// The cloud that the host presents itself as. Every guest can fetch the documents of all clouds. This setting
/// decides what the firmware reports, and thus which documents a stock image asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Datasource {
    /// cloud-init's own datasource, found by the URL in the SMBIOS serial number.
    #[default]
    NoCloud,
    /// Amazon EC2: a UUID and serial number that begin with `ec2`.
    Ec2,
    /// OpenStack: the product name `OpenStack Nova`.
    OpenStack,
}

/// Which requests for EC2 metadata are answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Imds {
    /// Plain requests (`IMDSv1`) and those with a session token (`IMDSv2`).
    #[default]
    Any,
    /// Only requests with a session token: a server in the guest that is tricked into fetching a URL does not send
    /// one.
    V2,
}

macro_rules! words {
    ($name:ident, $what:literal, $(($value:ident, $word:literal)),+) => {
        impl $name {
            /// All values, with their names in the API and on the command line.
            pub const ALL: &'static [(Self, &'static str)] = &[$((Self::$value, $word)),+];

            /// The name in the API and on the command line.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$value => $word),+
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl FromStr for $name {
            type Err = WordError;

            fn from_str(text: &str) -> Result<Self, WordError> {
                let found = Self::ALL.iter().find(|(_, word)| *word == text).map(|(value, _)| *value);
                found.ok_or_else(|| WordError { text: text.chars().take(40).collect(), what: $what })
            }
        }
    };
}

words!(
    Datasource,
    "a datasource (no_cloud, ec2 or open_stack)",
    (NoCloud, "no_cloud"),
    (Ec2, "ec2"),
    (OpenStack, "open_stack")
);
words!(Imds, "a version of the metadata service (any or v2)", (Any, "any"), (V2, "v2"));

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not {what}")]
pub struct WordError {
    text: String,
    what: &'static str,
}

/// The instance id by which cloud-init tells a VM's `instance`th life from the others, in EC2's form: `i-` and 17
/// hexadecimal digits.
///
/// The digits are the last 68 bits of the VM's id, XORed with `instance`. All of these bits are random except the two
/// of the UUID's variant. So two lives of one VM always differ, and two VMs share an id only by chance.
pub fn instance_id(vm: VmId, instance: u32) -> String {
    let digits = (u128::from_be_bytes(*vm.as_bytes()) & ((1 << 68) - 1)) ^ u128::from(instance);
    format!("i-{digits:017x}")
}

/// cloud-init user-data. The `Debug` form shows only size and digest, because user-data often holds secrets, which
/// must not be logged.
#[derive(Clone, PartialEq, Eq)]
pub struct UserData(Vec<u8>);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it has {0} bytes; at most {max} are allowed", max = UserData::MAX)]
pub struct UserDataTooLarge(pub usize);

impl UserData {
    /// 64 KiB, OpenStack's limit. Every datasource serves a document of this size, except Amazon's own cloud.
    pub const MAX: usize = 64 << 10;

    /// Wraps the bytes unchanged. Refuses more than [`Self::MAX`].
    pub fn new(bytes: Vec<u8>) -> Result<Self, UserDataTooLarge> {
        if bytes.len() > Self::MAX { Err(UserDataTooLarge(bytes.len())) } else { Ok(Self(bytes)) }
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<Vec<u8>> for UserData {
    type Error = UserDataTooLarge;

    fn try_from(bytes: Vec<u8>) -> Result<Self, UserDataTooLarge> {
        Self::new(bytes)
    }
}

impl Serialize for UserData {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        crate::bytes::serialize(&self.0, s)
    }
}

impl<'de> Deserialize<'de> for UserData {
    /// Checks the size, as the constructor does.
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        crate::bytes::deserialize(d)
    }
}

impl From<UserData> for Vec<u8> {
    fn from(data: UserData) -> Self {
        data.0
    }
}

impl fmt::Debug for UserData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "UserData({} bytes, {})", self.0.len(), Blake3::of(&self.0).short())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_data_is_not_printed() {
        let secret = UserData::new(b"password: hunter2".to_vec()).unwrap();
        assert!(!format!("{secret:?}").contains("hunter2"));
        assert!(UserData::new(vec![0; UserData::MAX + 1]).is_err());
        let packed = rmp_serde::to_vec(&secret).unwrap();
        assert_eq!(rmp_serde::from_slice::<UserData>(&packed).unwrap(), secret);
        let large = rmp_serde::to_vec(&UserData(vec![0; UserData::MAX + 1])).unwrap();
        assert!(rmp_serde::from_slice::<UserData>(&large).is_err());
    }

    #[test]
    fn settings_unsupported_by_datasource_are_refused() {
        let cloud_init = |datasource, imds, config: bool| CloudInit {
            network_config: config.then(|| UserData::new(Vec::new()).unwrap()),
            datasource,
            imds,
            ..CloudInit::default()
        };
        let field = |cloud_init: CloudInit| cloud_init.check().err().map(|found| found.field);
        assert_eq!(field(cloud_init(Datasource::NoCloud, Imds::Any, true)), None);
        assert_eq!(field(cloud_init(Datasource::Ec2, Imds::V2, false)), None);
        assert_eq!(field(cloud_init(Datasource::Ec2, Imds::Any, true)), Some("network_config"));
        assert_eq!(field(cloud_init(Datasource::NoCloud, Imds::V2, false)), Some("imds"));
        assert_eq!(field(cloud_init(Datasource::OpenStack, Imds::V2, false)), Some("imds"));
    }

    #[test]
    fn each_life_has_its_own_instance_id() {
        let id = |vm: u8, instance| instance_id(VmId::from_random([vm; 16]), instance);
        assert_eq!(id(2, 1), "i-28202020202020203");
        assert!(id(2, 1) != id(2, 2) && id(2, 1) != id(3, 1));
        assert_eq!(id(255, u32::MAX).len(), 19);
    }

    #[test]
    fn words_round_trip_and_match_the_api() {
        for (value, word) in Datasource::ALL {
            assert_eq!(word.parse(), Ok(*value));
            assert_eq!(serde_json::to_string(value).unwrap(), format!("\"{word}\""));
        }
        for (value, word) in Imds::ALL {
            assert_eq!(word.parse(), Ok(*value));
            assert_eq!(serde_json::to_string(value).unwrap(), format!("\"{word}\""));
        }
        assert!("azure".parse::<Datasource>().is_err());
    }
}
