//! All documents of one VM, rendered once and then only looked up.
//!
//! [`Document`]s are found by the path that a guest requests. Paths are used as in the request line, without the
//! query; empty segments are ignored, so `//user-data` is `/user-data`. Nothing is decoded: paths must be spelled as
//! cloud-init spells them. A lookup never creates anything.

mod vendor_data;

use crate::{Instance, InstanceId, ec2, merge, nocloud, openstack};
use serde::Serialize;
use serde_json::ser::{Formatter, PrettyFormatter, Serializer};
use std::{collections::BTreeMap, fmt, io, sync::Arc};
use waifud_model::{cloud_init::Imds, ids::VmId};

#[derive(Clone, PartialEq, Eq)]
pub struct Document {
    bytes: Arc<[u8]>,
    content_type: &'static str,
}

/// Shows only the size, because a document may be user-data, which contains secrets.
impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Document({}, {} bytes)", self.content_type, self.bytes.len())
    }
}

impl Document {
    pub const fn bytes(&self) -> &Arc<[u8]> {
        &self.bytes
    }

    pub const fn content_type(&self) -> &'static str {
        self.content_type
    }

    /// A single value or a listing.
    pub(crate) fn text(text: impl AsRef<str>) -> Self {
        Self { bytes: text.as_ref().as_bytes().into(), content_type: "text/plain; charset=utf-8" }
    }

    /// Data from a user, unchanged. The generic content type keeps clients from interpreting it.
    pub(crate) fn raw(bytes: &[u8]) -> Self {
        Self { bytes: bytes.into(), content_type: "application/octet-stream" }
    }

    /// JSON that YAML parsers read as the same value.
    ///
    /// `value` must consist of structs: the key order of `serde_json`'s own maps depends on features that any crate
    /// in the build can enable.
    pub(crate) fn json(value: &impl Serialize) -> Self {
        Self { bytes: json(value).into(), content_type: "application/json" }
    }
}

/// Documents by path, without leading or trailing slash.
pub(crate) type Paths = BTreeMap<String, Document>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Documents {
    vm: VmId,
    instance_id: InstanceId,
    instance: u32,
    openstack_uuid: String,
    imds: Imds,
    nocloud: Paths,
    ec2: Paths,
    openstack: Paths,
}

impl Documents {
    /// Renders all documents. The same instance gives the same bytes on every node.
    pub fn render(instance: &Instance) -> Self {
        let user_data = merge::user_data(instance.defaults.user_data.as_ref(), instance.cloud_init.user_data.as_ref());
        let user_data = user_data.as_deref();
        let vendor_data = vendor_data::render(instance);
        Self {
            vm: instance.id,
            instance_id: instance.instance_id(),
            instance: instance.instance,
            openstack_uuid: instance.openstack_uuid(),
            imds: instance.cloud_init.imds,
            nocloud: nocloud::render(instance, user_data, &vendor_data),
            ec2: ec2::render(instance, user_data),
            openstack: openstack::render(instance, user_data, &vendor_data),
        }
    }

    pub const fn vm(&self) -> VmId {
        self.vm
    }

    pub const fn instance_id(&self) -> &InstanceId {
        &self.instance_id
    }

    pub const fn instance(&self) -> u32 {
        self.instance
    }

    /// Whether `instance_id` is this instance's id, as cloud-init reports it with any datasource.
    pub fn is_for(&self, instance_id: &str) -> bool {
        instance_id == self.instance_id.as_str() || instance_id == self.openstack_uuid
    }

    pub const fn imds(&self) -> Imds {
        self.imds
    }

    /// NoCloud's documents: `/meta-data`, `/user-data`, `/vendor-data` and `/network-config`, with any number of
    /// slashes.
    ///
    /// All four always exist; those that the VM does not have are empty.
    pub fn nocloud(&self, path: &str) -> Option<&Document> {
        self.nocloud.get(&segments(path).join("/"))
    }

    /// EC2's documents: `/` and everything under `/latest` and the dated versions, with and without a trailing slash:
    /// clients request leaves with one too (`user-data/`, `placement/availability-zone/`), and EC2 answers them.
    pub fn ec2(&self, path: &str) -> Option<&Document> {
        let mut segments = segments(path);
        // Every version has the same tree, which is stored once; a path without a version is the list of versions.
        if let Some(version) = segments.first_mut() {
            if !ec2::VERSIONS.contains(version) {
                return None;
            }
            *version = ec2::LATEST;
        }
        let leaf = segments.join("/");
        self.ec2.get(&format!("{leaf}/")).or_else(|| self.ec2.get(&leaf))
    }

    /// OpenStack's documents: `/openstack`, its versions, and the files of each.
    pub fn openstack(&self, path: &str) -> Option<&Document> {
        let mut segments = segments(path);
        if let Some(version) = segments.get_mut(1) {
            if !openstack::VERSIONS.contains(version) {
                return None;
            }
            *version = openstack::LATEST;
        }
        self.openstack.get(&segments.join("/"))
    }
}

fn segments(path: &str) -> Vec<&str> {
    path.split('/').filter(|s| !s.is_empty()).collect()
}

fn json(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    let written = value.serialize(&mut Serializer::with_formatter(&mut bytes, YamlSafe(PrettyFormatter::new())));
    // Writing structs of strings and numbers to memory cannot fail: there is no I/O, and all keys are strings.
    debug_assert!(written.is_ok(), "{written:?}");
    bytes.push(b'\n');
    bytes
}

/// Formats JSON so that PyYAML reads the same strings.
///
/// Some characters that are valid in JSON are rejected by YAML 1.1 or folded into a space (PyYAML 6 `reader.py`
/// `NON_PRINTABLE`, `scanner.py` `scan_line_break`); they are written as escapes. Other non-ASCII characters are not
/// escaped: JSON would need surrogate pairs for some, which PyYAML reads as two characters.
struct YamlSafe(PrettyFormatter<'static>);

impl YamlSafe {
    const fn must_escape(c: char) -> bool {
        matches!(c, '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
    }
}

impl Formatter for YamlSafe {
    fn write_string_fragment<W: ?Sized + io::Write>(&mut self, writer: &mut W, fragment: &str) -> io::Result<()> {
        for c in fragment.chars() {
            if Self::must_escape(c) {
                write!(writer, "\\u{:04x}", u32::from(c))?;
            } else {
                writer.write_all(c.encode_utf8(&mut [0; 4]).as_bytes())?;
            }
        }
        Ok(())
    }

    fn begin_array<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.begin_array(writer)
    }

    fn end_array<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_array(writer)
    }

    fn begin_array_value<W: ?Sized + io::Write>(&mut self, writer: &mut W, first: bool) -> io::Result<()> {
        self.0.begin_array_value(writer, first)
    }

    fn end_array_value<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_array_value(writer)
    }

    fn begin_object<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.begin_object(writer)
    }

    fn end_object<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_object(writer)
    }

    fn begin_object_key<W: ?Sized + io::Write>(&mut self, writer: &mut W, first: bool) -> io::Result<()> {
        self.0.begin_object_key(writer, first)
    }

    fn begin_object_value<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.begin_object_value(writer)
    }

    fn end_object_value<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0.end_object_value(writer)
    }
}

#[cfg(test)]
mod tests;
