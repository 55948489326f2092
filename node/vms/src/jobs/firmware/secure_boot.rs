//! Switches Secure Boot on and off in a file of UEFI variables. Its boot entries stay. Pure.
//!
//! Debian's variables trust only Microsoft's certificates of 2011, so those of 2023 are added. That changes what the TPM
//! measures, so it is done only for a guest that has no keys yet. The certificates beside this file are Microsoft's, as
//! published at <https://github.com/microsoft/secureboot_objects> (BSD-2-Clause-Patent).
//!
//! The layout is that of edk2's `MdeModulePkg/Include/Guid/VariableFormat.h`.

use std::{io, ops::Range};
use uuid::{Uuid, uuid};

const AUTHENTICATED_STORE: Uuid = uuid!("aaf32c78-947b-439a-a180-2e144ec37792");
const GLOBAL: Uuid = uuid!("8be4df61-93ca-11d2-aa0d-00e098032b8c");
const IMAGE_SECURITY: Uuid = uuid!("d719b2cb-3d3a-4596-a3bc-dad00e67656f");
const X509: Uuid = uuid!("a5c059a1-94e4-4aa7-87b5-ab155c2bf072");
const MICROSOFT: Uuid = uuid!("77fa9abd-0359-4d32-bd60-28f4e78f784b");

type Key = (Uuid, &'static str);
const PLATFORM_KEY: Key = (GLOBAL, "PK");
/// The switch in the firmware's menu.
const ENABLED: Key = (uuid!("f0a30bc7-af08-4556-99c4-001009c93a44"), "SecureBootEnable");
/// The setting as it was last applied. While that stays, what people change in the menu stays too.
const APPLIED: Key = (uuid!("6d0f3f1e-52b7-4c0a-9d3e-7a1c5b8e4f29"), "WaifudSecureBoot");

const KEYS: [(Key, &[&[u8]]); 4] = [
    (PLATFORM_KEY, &[]),
    ((GLOBAL, "KEK"), &[include_bytes!("ms-kek-2023.der")]),
    (
        (IMAGE_SECURITY, "db"),
        &[
            include_bytes!("windows-2023.der"),
            include_bytes!("ms-uefi-2023.der"),
            include_bytes!("ms-uefi-rom-2023.der"),
        ],
    ),
    ((IMAGE_SECURITY, "dbx"), &[]),
];

const STORE_HEADER: usize = 28;
const HEADER: usize = 60;
const START: [u8; 2] = [0xaa, 0x55];
const ADDED: u8 = 0x3f;
/// The old value of a variable that is being replaced. It counts until the new one is complete.
const REPLACED: u8 = 0x3e;
/// Kept across boots, and hidden from the operating system.
const FOR_FIRMWARE: u8 = 0b11;

#[derive(Debug, Clone)]
struct Variable {
    header: [u8; HEADER],
    name: Vec<u8>,
    data: Vec<u8>,
}

impl Variable {
    fn flag((vendor, name): Key, is_on: bool) -> Self {
        let mut header = [0; HEADER];
        header[..5].copy_from_slice(&[START[0], START[1], ADDED, 0, FOR_FIRMWARE]);
        header[44..].copy_from_slice(&vendor.to_bytes_le());
        Self {
            header,
            name: name.encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect(),
            data: vec![is_on.into()],
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        (&self.header[44..], &self.name) == (&other.header[44..], &other.name)
    }
}

#[derive(Debug)]
struct Store {
    /// Where the variables are in the file.
    room: Range<usize>,
    variables: Vec<Variable>,
}

fn length(bytes: &[u8], at: usize) -> Option<usize> {
    u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?).try_into().ok()
}

fn bytes_of(length: usize) -> [u8; 4] {
    u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes()
}

impl Store {
    fn parse(file: &[u8]) -> Option<Self> {
        let begin = usize::from(u16::from_le_bytes(*file.get(0x30..)?.first_chunk()?));
        file.get(begin..)?.starts_with(&AUTHENTICATED_STORE.to_bytes_le()).then_some(())?;
        let room = begin + STORE_HEADER..begin + length(file, begin + 16)?;
        let mut rest = file.get(room.clone())?;
        let mut store = Self { room, variables: Vec::new() };
        // A power cut can leave a last header that is not complete.
        while let Some((variable, size)) = Self::first(rest) {
            if variable.header[2] == ADDED
                || (variable.header[2] == REPLACED && !store.variables.iter().any(|new| new.is_same(&variable)))
            {
                store.set(variable);
            }
            rest = rest.get(size.next_multiple_of(4)..).unwrap_or_default();
        }
        Some(store)
    }

    fn first(bytes: &[u8]) -> Option<(Variable, usize)> {
        let (header, rest) = bytes.split_first_chunk::<HEADER>().filter(|(header, _)| header.starts_with(&START))?;
        let (name, rest) = rest.split_at_checked(length(header, 36)?)?;
        let data = rest.get(..length(header, 40)?)?;
        Some((Variable { header: *header, name: name.to_vec(), data: data.to_vec() }, HEADER + name.len() + data.len()))
    }

    fn get(&self, key: Key) -> Option<&Variable> {
        let wanted = Variable::flag(key, false);
        self.variables.iter().find(|variable| variable.is_same(&wanted))
    }

    fn set(&mut self, new: Variable) {
        self.variables.retain(|old| !old.is_same(&new));
        self.variables.push(new);
    }

    fn written_into(&self, file: &[u8]) -> Option<Vec<u8>> {
        let mut all = Vec::new();
        for Variable { header, name, data } in &self.variables {
            all.extend(
                [
                    &START[..],
                    &[ADDED],
                    &header[3..36],
                    &bytes_of(name.len()),
                    &bytes_of(data.len()),
                    &header[44..],
                    name,
                    data,
                ]
                .concat(),
            );
            all.resize(all.len().next_multiple_of(4), 0xff);
        }
        (all.len() <= self.room.len()).then_some(())?;
        all.resize(self.room.len(), 0xff);
        Some([&file[..self.room.start], &all, &file[self.room.end..]].concat())
    }
}

/// An `EFI_SIGNATURE_LIST` with one certificate.
fn signature_list(certificate: &[u8]) -> Vec<u8> {
    let size = 16 + certificate.len();
    [
        &X509.to_bytes_le()[..],
        &bytes_of(28 + size),
        &bytes_of(0),
        &bytes_of(size),
        &MICROSOFT.to_bytes_le(),
        certificate,
    ]
    .concat()
}

/// The file with Secure Boot as wanted; none if it needs no change. `is_new` means that no guest has used it. `keys`
/// reads a file with the distribution's keys.
pub(super) fn switched(
    file: &[u8],
    is_wanted: bool,
    is_new: bool,
    keys: impl FnOnce() -> io::Result<Vec<u8>>,
) -> io::Result<Option<Vec<u8>>> {
    let unknown = || io::Error::other("the UEFI variables are full, or not in the format of edk2");
    let Some(mut store) = Store::parse(file) else { return if is_wanted { Err(unknown()) } else { Ok(None) } };
    let applied = store.get(APPLIED).map(|applied| applied.data == [1]);
    if applied.unwrap_or(false) == is_wanted {
        return Ok(None);
    }
    let needs_keys = is_wanted && (is_new || store.get(PLATFORM_KEY).is_none());
    if needs_keys {
        let keys = Store::parse(&keys()?).ok_or_else(unknown)?;
        for (key, certificates) in KEYS {
            let Some(mut variable) = keys.get(key).cloned() else { continue };
            for certificate in certificates {
                if !variable.data.windows(certificate.len()).any(|part| part == *certificate) {
                    variable.data.extend(signature_list(certificate));
                }
            }
            store.set(variable);
        }
    }
    // An imported guest keeps the switch as its owner has left it.
    if needs_keys || applied.is_some() {
        store.set(Variable::flag(ENABLED, is_wanted));
    }
    store.set(Variable::flag(APPLIED, is_wanted));
    store.written_into(file).map(Some).ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn debian(name: &str) -> io::Result<Vec<u8>> {
        std::fs::read(format!("/usr/share/OVMF/OVMF_VARS_4M{name}.fd"))
    }

    fn switch(file: &[u8], is_wanted: bool) -> Option<Vec<u8>> {
        switched(file, is_wanted, false, || debian(".ms")).unwrap()
    }

    fn value(file: &[u8], key: Key) -> Vec<u8> {
        Store::parse(file).unwrap().get(key).unwrap().data.clone()
    }

    #[test]
    fn keys_are_added_once_and_never_change() {
        let plain = debian("").unwrap();
        let db = KEYS[2].0;
        assert_eq!(switch(&plain, false), None);
        let on = switch(&plain, true).unwrap();
        assert_eq!((on.len(), value(&on, ENABLED), switch(&on, true)), (plain.len(), vec![1], None));
        assert!(value(&on, db).ends_with(KEYS[2].1[2]));
        let off = switch(&on, false).unwrap();
        assert_eq!(value(&off, ENABLED), [0]);
        assert_eq!(value(&switch(&off, true).unwrap(), db), value(&on, db));

        let imported = debian(".ms").unwrap();
        assert_eq!(value(&switch(&imported, true).unwrap(), db), value(&imported, db));
        assert!(switched(b"other", true, false, || debian(".ms")).is_err() && switch(b"other", false).is_none());
    }
}
