//! USB devices. Their numbers change whenever they are plugged in, so they are known by serial number or port.

use super::{Found, name_of, targets, text, used_by_node};
use crate::UsbPlug;
use std::{os::unix::fs::MetadataExt as _, path::PathBuf};
use waifud_model::host::DeviceSource;

const HUB: &str = "09";

#[derive(Debug)]
struct Device {
    place: PathBuf,
    id: String,
    serial: Option<String>,
}

fn present() -> Vec<Device> {
    let read = |place: PathBuf| {
        text(place.join("bDeviceClass")).filter(|class| class != HUB)?;
        let id = format!("{}:{}", text(place.join("idVendor"))?, text(place.join("idProduct"))?);
        Some(Device { id, serial: text(place.join("serial")), place })
    };
    targets("/sys/bus/usb/devices").into_iter().filter_map(read).collect()
}

pub(super) fn all() -> Vec<Found> {
    let all = present();
    let found = |Device { place, id, serial }: &Device| {
        // Cheap devices all have the same serial number.
        let is_unique =
            serial.is_some() && all.iter().filter(|other| (&other.id, &other.serial) == (id, serial)).count() == 1;
        let words = [Some(id.clone()), text(place.join("manufacturer")), text(place.join("product"))];
        Found {
            source: DeviceSource::Usb {
                id: id.clone(),
                serial: serial.clone(),
                port: (!is_unique).then(|| name_of(place)),
            },
            ids: vec![name_of(place), id.clone()],
            description: words.into_iter().flatten().collect::<Vec<_>>().join(" "),
            obstacle: used_by_node(place),
            places: vec![place.clone()],
        }
    };
    all.iter().map(found).collect()
}

/// The device as it is plugged in now. The error says why no guest can have it.
pub fn plug(id: &str, serial: Option<&str>, port: Option<&str>) -> Result<UsbPlug, String> {
    let mut all = present();
    all.retain(|device| {
        (device.id.as_str(), device.serial.as_deref()) == (id, serial)
            && port.is_none_or(|port| name_of(&device.place) == port)
    });
    let absent = || "it is not plugged in".to_owned();
    let place = match &all[..] {
        [] => return Err(absent()),
        [device] => &device.place,
        _ => return Err("another device has its serial number; add it again by its port, with --replace".to_owned()),
    };
    let number = |file| text(place.join(file))?.parse().ok();
    let plug =
        || Some(UsbPlug { bus: number("busnum")?, device: number("devnum")?, inode: place.metadata().ok()?.ino() });
    used_by_node(place).map_or_else(|| plug().ok_or_else(absent), Err)
}
