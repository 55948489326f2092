//! The network interfaces of guests, and the packet filters that libvirt maintains on them (nwfilter bindings). The
//! `virt` crate has no wrapper for bindings, so the `unsafe` code for them is here.

#![allow(unsafe_code, reason = "libvirt is a C library")]

use super::{calls::CallError, filter, layout::FILTER};
use nix::libc;
use serde::Deserialize;
use std::{
    collections::BTreeSet,
    ffi::{CStr, CString, c_char, c_void},
    ptr,
};
use virt::{
    connect::Connect,
    error::{Error, ErrorNumber},
    sys,
};

/// A network interface of a guest of this cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    /// Its name on the host, for example `vnet0`.
    pub(super) interface: String,
    /// True for the card on the guests' network. Other cards are connected to bridges of the host.
    pub(super) is_ours: bool,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Binding {
    owner: Owner,
    portdev: Device,
    filterref: Filter,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Owner {
    uuid: String,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Device {
    #[serde(rename = "@name")]
    name: String,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Filter {
    #[serde(rename = "@filter")]
    filter: String,
}

/// The interfaces of our guests that libvirt has to filter, sorted by name; none if this driver has no packet
/// filters.
pub(super) fn list(libvirt: &Connect) -> Result<Option<Vec<Port>>, CallError> {
    let Some(descriptions) = descriptions(libvirt)? else { return Ok(None) };
    let read: Result<Vec<Binding>, _> = descriptions.iter().map(|xml| quick_xml::de::from_str(xml)).collect();
    Ok(Some(ours(&read?)))
}

/// A guest is ours if one of its cards has our filter; its other cards have filters that libvirt provides.
fn ours(bindings: &[Binding]) -> Vec<Port> {
    let is_ours = |binding: &&Binding| binding.filterref.filter == FILTER;
    let owners: BTreeSet<&str> = bindings.iter().filter(is_ours).map(|binding| binding.owner.uuid.as_str()).collect();
    let of_ours = bindings.iter().filter(|binding| owners.contains(binding.owner.uuid.as_str()));
    let port = |binding: &Binding| Port { interface: binding.portdev.name.clone(), is_ours: is_ours(&binding) };
    of_ours.map(port).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Makes libvirt rewrite the packet filters of these interfaces.
pub(super) fn filter_again(libvirt: &Connect, ports: &[Port]) -> Result<(), CallError> {
    if ports.iter().any(|port| port.is_ours) {
        filter::rebuild(libvirt)?;
    }
    // We must not redefine the filters that libvirt provides. Recreating a binding also rewrites its rules.
    for port in ports.iter().filter(|port| !port.is_ours) {
        bind_again(libvirt, &port.interface)?;
    }
    Ok(())
}

fn bind_again(libvirt: &Connect, interface: &str) -> Result<(), Error> {
    let Ok(name) = CString::new(interface) else { return Ok(()) };
    // SAFETY: the connection is valid for as long as it is borrowed, and the name is a C string that outlives the call.
    let binding = unsafe { sys::virNWFilterBindingLookupByPortDev(libvirt.as_ptr(), name.as_ptr()) };
    if binding.is_null() {
        let error = Error::last_error();
        // The guest was stopped meanwhile.
        return if error.code() == ErrorNumber::NoNwfilterBinding.into() { Ok(()) } else { Err(error) };
    }
    let binding = Handle(binding);
    let xml = binding.xml()?;
    // SAFETY: the handle is valid until it is dropped.
    if unsafe { sys::virNWFilterBindingDelete(binding.0) } < 0 {
        return Err(Error::last_error());
    }
    // SAFETY: as above, and the description is a C string that outlives the call.
    let made = unsafe { sys::virNWFilterBindingCreateXML(libvirt.as_ptr(), xml.as_ptr(), 0) };
    if made.is_null() {
        return Err(Error::last_error());
    }
    drop(Handle(made));
    Ok(())
}

/// A binding's handle, which is freed when dropped.
struct Handle(sys::virNWFilterBindingPtr);

impl Handle {
    fn xml(&self) -> Result<CString, Error> {
        // SAFETY: the handle is valid until it is dropped.
        let xml = unsafe { sys::virNWFilterBindingGetXMLDesc(self.0, 0) };
        // SAFETY: libvirt returns null or a C string that is the caller's to free.
        unsafe { taken(xml) }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: each handle is the caller's to free, once.
        unsafe { sys::virNWFilterBindingFree(self.0) };
    }
}

/// # Safety
/// The pointer must be null after an error, or of a C string that was allocated with malloc and belongs to the caller.
unsafe fn taken(text: *mut c_char) -> Result<CString, Error> {
    if text.is_null() {
        return Err(Error::last_error());
    }
    // SAFETY: as the caller promises.
    let copy = unsafe { CStr::from_ptr(text) }.to_owned();
    // SAFETY: as the caller promises; nothing refers to it any more.
    unsafe { libc::free(text.cast::<c_void>()) };
    Ok(copy)
}

/// The XML of all bindings; none if this driver has none.
fn descriptions(libvirt: &Connect) -> Result<Option<Vec<String>>, Error> {
    let mut list: *mut sys::virNWFilterBindingPtr = ptr::null_mut();
    // SAFETY: the connection is valid for the call, and `list` is a local that libvirt points to an array of its own.
    let count = unsafe { sys::virConnectListAllNWFilterBindings(libvirt.as_ptr(), &mut list, 0) };
    let Ok(count) = usize::try_from(count) else {
        let error = Error::last_error();
        return if error.code() == ErrorNumber::NoSupport.into() { Ok(None) } else { Err(error) };
    };
    // SAFETY: the array has `count` handles, which are the caller's; a slice needs a pointer that is not null.
    let found = if count == 0 { &[][..] } else { unsafe { std::slice::from_raw_parts(list, count) } };
    let bindings: Vec<Handle> = found.iter().map(|binding| Handle(*binding)).collect();
    // SAFETY: the array was allocated by libvirt with malloc, and is the caller's to free; its handles were copied.
    unsafe { libc::free(list.cast::<c_void>()) };
    // If a guest is stopped meanwhile, its binding is removed and needs no filter any more.
    let read = bindings.iter().filter_map(|binding| match binding.xml() {
        Err(error) if error.code() == ErrorNumber::NoNwfilterBinding.into() => None,
        read => Some(read.map(|xml| xml.to_string_lossy().into_owned())),
    });
    read.collect::<Result<_, _>>().map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_interfaces_of_our_guests_are_listed() {
        let binding = |owner: &str, interface: &str, filter: &str| {
            let xml = format!(
                "<filterbinding><owner><name>x</name><uuid>{owner}</uuid></owner><portdev name='{interface}'/>
                 <mac address='52:54:0a:4d:03:02'/><filterref filter='{filter}'><parameter name='IP' value='10.77.3.2'/>
                 </filterref></filterbinding>"
            );
            quick_xml::de::from_str::<Binding>(&xml).unwrap()
        };
        let all = [
            binding("a", "vnet1", "no-mac-spoofing"),
            binding("a", "vnet0", "waifud-guest"),
            binding("b", "vnet2", "no-mac-spoofing"),
            binding("c", "vnet3", "clean-traffic"),
        ];
        let port = |interface: &str, is_ours| Port { interface: interface.to_owned(), is_ours };
        assert_eq!(ours(&all), [port("vnet0", true), port("vnet1", false)]);
    }

    #[test]
    fn driver_without_filters_has_no_ports() {
        virt::error::clear_error_callback();
        let libvirt = Connect::open(Some("test:///default")).unwrap();
        assert_eq!(list(&libvirt).unwrap(), None);
    }
}
