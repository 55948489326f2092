//! The order in which a guest's firmware looks for a system to start.

use super::devices::{DeviceError, parse};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootDevice {
    /// The root disk.
    Disk,
    Cd,
    /// The first network card.
    Network,
}

/// At least one device, and none twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BootOrder(Vec<BootDevice>);

/// An empty disk cannot boot, so this order starts an installer first and the installed system afterwards.
const USUAL: [BootDevice; 2] = [BootDevice::Disk, BootDevice::Cd];

impl Default for BootOrder {
    fn default() -> Self {
        Self(USUAL.into())
    }
}

impl BootOrder {
    pub fn is_usual(&self) -> bool {
        self.0 == USUAL
    }

    pub fn devices(&self) -> impl Iterator<Item = BootDevice> + '_ {
        self.0.iter().copied()
    }

    #[must_use]
    pub fn with_cd_first(&self) -> Self {
        Self([BootDevice::Cd].into_iter().chain(self.devices().filter(|device| *device != BootDevice::Cd)).collect())
    }
}

impl fmt::Display for BootDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Disk => "disk",
            Self::Cd => "cd",
            Self::Network => "network",
        })
    }
}

impl fmt::Display for BootOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.iter().map(BootDevice::to_string).collect::<Vec<_>>().join(","))
    }
}

impl FromStr for BootOrder {
    type Err = DeviceError;

    fn from_str(text: &str) -> Result<Self, DeviceError> {
        let mut devices = Vec::new();
        for word in text.split(',') {
            let device = parse(&[BootDevice::Disk, BootDevice::Cd, BootDevice::Network], word.trim())?;
            if !devices.contains(&device) {
                devices.push(device);
            }
        }
        Ok(Self(devices))
    }
}

crate::stored_as_text!(BootOrder);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boot_order_has_each_known_device_once() {
        let order: BootOrder = "network, disk,network,cd".parse().unwrap();
        assert_eq!([order.to_string(), order.with_cd_first().to_string()], ["network,disk,cd", "cd,network,disk"]);
        assert_eq!("".parse::<BootOrder>().unwrap_err().to_string(), "\"\" is not one of disk, cd, network");
    }
}
