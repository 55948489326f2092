//! The calls that limit the disks and cards of a running guest.

use super::Handle;
use std::ffi::{CStr, CString, c_char, c_int, c_uint};
use virt::{error::Error, sys};

impl Handle {
    /// Sets limits of a running guest's disk, which it shares with the others of its group.
    pub(in super::super) fn limit_disk(
        &self,
        target: &str,
        numbers: &[(&CStr, u64)],
        group: Option<&str>,
    ) -> Result<(), Error> {
        let group = group.and_then(|group| CString::new(group).ok());
        let number = |&(name, ul)| parameter(name, sys::VIR_TYPED_PARAM_ULLONG, RawValue { ul });
        let text = |text: &CString| {
            parameter(c"group_name", sys::VIR_TYPED_PARAM_STRING, RawValue { s: text.as_ptr().cast_mut() })
        };
        self.tune(
            sys::virDomainSetBlockIoTune,
            target,
            numbers.iter().map(number).chain(group.iter().map(text)).collect(),
        )
    }

    /// Limits a running guest's card to so many KiB per second in each direction; zero ends that.
    pub(in super::super) fn limit_card(&self, tap: &str, kib: u32) -> Result<(), Error> {
        let average = |name| parameter(name, sys::VIR_TYPED_PARAM_UINT, RawValue { ui: kib });
        self.tune(
            sys::virDomainSetInterfaceParameters,
            tap,
            [c"inbound.average", c"outbound.average"].map(average).into(),
        )
    }

    fn tune(&self, set: Tune, device: &str, mut parameters: Vec<sys::virTypedParameter>) -> Result<(), Error> {
        let device = CString::new(device).unwrap_or_default();
        let count = parameters.len() as c_int;
        // SAFETY: the handle, the name, the parameters and their texts are valid for the call, which only reads them.
        let result = unsafe {
            set(self.0.as_ptr(), device.as_ptr(), parameters.as_mut_ptr(), count, sys::VIR_DOMAIN_AFFECT_LIVE)
        };
        if result < 0 { Err(Error::last_error()) } else { Ok(()) }
    }
}

type Tune = unsafe extern "C" fn(sys::virDomainPtr, *const c_char, sys::virTypedParameterPtr, c_int, c_uint) -> c_int;
type RawValue = sys::_virTypedParameter__bindgen_ty_1;

fn parameter(name: &CStr, kind: u32, value: RawValue) -> sys::virTypedParameter {
    let field = std::array::from_fn(|at| name.to_bytes().get(at).map_or(0, |byte| *byte as c_char));
    sys::virTypedParameter { field, type_: kind.cast_signed(), value }
}
