//! The fields that describe the system in an image. Several requests and answers have them. serde cannot flatten a struct
//! into one that refuses unknown fields, so a macro adds them.

/// Defines a struct with these fields after its own, and a method `system` that returns them.
macro_rules! with_system {
    ($(#[$($attribute:tt)*])* pub struct $name:ident { $($fields:tt)* } described by $described:ident) => {
        $(#[$($attribute)*])*
        pub struct $name {
            $($fields)*
            /// The account in the image that gets the SSH keys.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[$described(value_type = Option<String>)]
            pub user: Option<waifud_model::template::UserName>,
            /// The instruction set of the image: `x86_64` or `aarch64`.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[$described(value_type = Option<String>)]
            pub arch: Option<waifud_model::node::Arch>,
            /// The least CPU on which the image starts: `x86-64-v2`, `x86-64-v2-AES` or `x86-64-v3`.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[$described(value_type = Option<String>)]
            pub least_cpu: Option<waifud_model::hardware::Baseline>,
            /// `uefi` if the image does not start with a BIOS; otherwise `bios`.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[$described(value_type = Option<String>)]
            pub firmware: Option<waifud_model::hardware::Firmware>,
            /// `windows` gives VMs from the image what Windows needs.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[$described(value_type = Option<String>)]
            pub os: Option<waifud_model::hardware::GuestOs>,
        }

        impl $name {
            pub fn system(&self) -> waifud_model::template::GuestSystem {
                let Self { user, arch, least_cpu, firmware, os, .. } = self.clone();
                waifud_model::template::GuestSystem { user, arch, least_cpu, firmware, os }
            }

            #[must_use]
            pub fn with_system(self, system: waifud_model::template::GuestSystem) -> Self {
                let waifud_model::template::GuestSystem { user, arch, least_cpu, firmware, os } = system;
                Self { user, arch, least_cpu, firmware, os, ..self }
            }
        }
    };
}

pub(crate) use with_system;
