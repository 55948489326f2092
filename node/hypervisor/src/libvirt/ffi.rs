//! The libvirt calls for which the `virt` crate has no usable wrapper: lifecycle events, lost connections, bulk
//! statistics (its wrapper leaks every record), a domain's state and a disk's size (its wrappers drop the error), a screen (its wrapper
//! returns a bare number), block jobs, limits and unplugging (it has none), and closing (its `Drop` panics). All `unsafe`
//! code for libvirt is in this module, and it makes no decisions.

#![allow(unsafe_code, reason = "libvirt is a C library")]

mod limits;

use std::{
    ffi::{CStr, CString, c_int, c_uint, c_void},
    mem::ManuallyDrop,
    ops::Deref,
    os::fd::{FromRawFd as _, OwnedFd},
    ptr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use virt::{connect::Connect, domain::Domain, error::Error, sys};

/// Called for every lifecycle event, with the domain's UUID and libvirt's event number. It runs on the event loop's
/// thread, so it must neither block nor call libvirt.
pub(super) type Listener = Box<dyn Fn([u8; 16], u32) + Send + Sync>;

/// A connection that closes itself when dropped, without a panic if libvirt returns an error.
#[derive(Debug)]
pub(super) struct Connection {
    connect: ManuallyDrop<Connect>,
    lifecycle: Option<c_int>,
    lost: Option<Arc<AtomicBool>>,
}

impl Deref for Connection {
    type Target = Connect;

    fn deref(&self) -> &Connect {
        &self.connect
    }
}

impl Connection {
    pub(super) fn new(connect: Connect) -> Self {
        Self { connect: ManuallyDrop::new(connect), lifecycle: None, lost: None }
    }

    /// False as soon as libvirt has noticed that the connection is lost. Makes no request.
    pub(super) fn is_alive(&self) -> bool {
        let lost = self.lost.as_ref().is_some_and(|lost| lost.load(Ordering::Acquire));
        !lost && self.connect.is_alive().unwrap_or(false)
    }

    pub(super) fn listens(&self) -> bool {
        self.lifecycle.is_some()
    }

    /// Calls `listener` for every domain's lifecycle events from now on.
    pub(super) fn listen(&mut self, listener: Listener) -> Result<(), Error> {
        // A box in a box: the outer pointer is thin and fits libvirt's `void *`.
        let opaque = Box::into_raw(Box::new(listener)).cast::<c_void>();
        let callback = on_lifecycle as unsafe extern "C" fn(_, _, _, _, _) -> _;
        // SAFETY: libvirt's API takes every event's callback as a generic function pointer and calls it with the
        // signature that belongs to the event id: for LIFECYCLE that is `virConnectDomainEventCallback`, which is
        // exactly the type of `on_lifecycle`. Function pointers are of one size.
        let generic = unsafe {
            std::mem::transmute::<
                unsafe extern "C" fn(sys::virConnectPtr, sys::virDomainPtr, c_int, c_int, *mut c_void) -> c_int,
                unsafe extern "C" fn(sys::virConnectPtr, sys::virDomainPtr, *mut c_void),
            >(callback)
        };
        // SAFETY: the connection is open; a null domain means all of them; `opaque` stays valid until libvirt calls
        // `free_listener` with it, once, when the callback is deregistered or the connection closed.
        let id = unsafe {
            sys::virConnectDomainEventRegisterAny(
                self.connect.as_ptr(),
                ptr::null_mut(),
                sys::VIR_DOMAIN_EVENT_ID_LIFECYCLE as c_int,
                Some(generic),
                opaque,
                Some(free_listener),
            )
        };
        if id < 0 {
            let error = Error::last_error();
            // SAFETY: nothing was registered, so libvirt keeps no copy of the pointer and will not free it.
            unsafe { free_listener(opaque) };
            return Err(error);
        }
        self.lifecycle = Some(id);
        Ok(())
    }

    /// Makes [`Self::is_alive`] detect a lost connection at once, including keep-alive timeouts.
    pub(super) fn notice_loss(&mut self) -> Result<(), Error> {
        let lost = Arc::new(AtomicBool::new(false));
        let opaque = Arc::into_raw(Arc::clone(&lost)).cast_mut().cast::<c_void>();
        // SAFETY: the connection is open; `opaque` is one strong count of the flag, which libvirt gives back by calling
        // `free_flag` once, when the callback is unregistered.
        let registered = unsafe {
            sys::virConnectRegisterCloseCallback(self.connect.as_ptr(), Some(on_close), opaque, Some(free_flag))
        };
        if registered < 0 {
            let error = Error::last_error();
            // SAFETY: nothing was registered, so this count is still ours.
            unsafe { free_flag(opaque) };
            return Err(error);
        }
        self.lost = Some(lost);
        Ok(())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // Deregistering sends a request to libvirtd; on a dead connection it would only add an error.
        let deregister = if self.is_alive() { self.lifecycle.take() } else { None };
        // SAFETY: the pointer is the open connection's, and it is given up last. The close callback holds a reference to
        // the connection of its own, so it has to go first or the connection would never be freed.
        let closed = unsafe {
            let connection = self.connect.as_ptr();
            if let Some(id) = deregister {
                sys::virConnectDomainEventDeregisterAny(connection, id);
            }
            if self.lost.take().is_some() {
                sys::virConnectUnregisterCloseCallback(connection, Some(on_close));
            }
            sys::virConnectClose(connection)
        };
        if closed < 0 {
            tracing::warn!(error = Error::last_error().message(), "a libvirt connection could not be closed");
        }
    }
}

/// A domain handle that frees itself when dropped, without a panic if libvirt returns an error.
#[derive(Debug)]
pub(super) struct Handle(ManuallyDrop<Domain>);

impl Handle {
    pub(super) fn new(domain: Domain) -> Self {
        Self(ManuallyDrop::new(domain))
    }

    /// libvirt's numbers for the state and the reason.
    pub(super) fn state(&self) -> Result<(u32, u32), Error> {
        let mut state = 0;
        let mut reason = 0;
        // SAFETY: the handle is valid, and both out-pointers are to locals that live across the call.
        let result = unsafe { sys::virDomainGetState(self.0.as_ptr(), &mut state, &mut reason, 0) };
        if result < 0 { Err(Error::last_error()) } else { Ok((state.cast_unsigned(), reason.cast_unsigned())) }
    }

    /// The size of a disk as the guest sees it, in bytes.
    pub(super) fn capacity(&self, disk: &str) -> Result<u64, Error> {
        let disk = CString::new(disk)?;
        let mut info = sys::virDomainBlockInfo { capacity: 0, allocation: 0, physical: 0 };
        // SAFETY: the handle, the text and `info` are valid for the call.
        checked(unsafe { sys::virDomainGetBlockInfo(self.0.as_ptr(), disk.as_ptr(), &mut info, 0) })?;
        Ok(info.capacity)
    }

    /// A new connection to the domain's first screen. It skips the password, because the caller is already
    /// authorised.
    pub(super) fn screen(&self) -> Result<OwnedFd, Error> {
        // SAFETY: the handle is valid for the call.
        let fd = unsafe {
            sys::virDomainOpenGraphicsFD(self.0.as_ptr(), 0, sys::VIR_DOMAIN_OPEN_GRAPHICS_SKIPAUTH as c_uint)
        };
        if fd < 0 {
            return Err(Error::last_error());
        }
        // SAFETY: libvirt created this descriptor for the caller, who owns it and has to close it.
        Ok(unsafe { OwnedFd::from_raw_fd(fd) })
    }

    /// Sets the timeout for answers of this guest's agent, in seconds.
    pub(super) fn limit_agent(&self, seconds: c_int) -> Result<(), Error> {
        // SAFETY: the handle is valid for the call.
        let result = unsafe { sys::virDomainAgentSetResponseTimeout(self.0.as_ptr(), seconds, 0) };
        if result < 0 { Err(Error::last_error()) } else { Ok(()) }
    }
}

impl Deref for Handle {
    type Target = Domain;

    fn deref(&self) -> &Domain {
        &self.0
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: the handle holds one reference, which is given back here and not used again.
        if unsafe { sys::virDomainFree(self.0.as_ptr()) } < 0 {
            tracing::warn!(error = Error::last_error().message(), "a libvirt domain handle could not be freed");
        }
    }
}

impl Handle {
    /// Asks the guest to release the device with this libvirt alias. Returns once the guest was asked.
    pub(super) fn unplug(&self, alias: &str) -> Result<(), Error> {
        // libvirt's own aliases contain no null byte, so an alias with one matches no device.
        let Ok(alias) = CString::new(alias) else { return Ok(()) };
        // SAFETY: the handle and the text are valid for the call.
        let result = unsafe {
            sys::virDomainDetachDeviceAlias(self.0.as_ptr(), alias.as_ptr(), sys::VIR_DOMAIN_AFFECT_LIVE as c_uint)
        };
        if result < 0 { Err(Error::last_error()) } else { Ok(()) }
    }

    /// The disks of a running guest: libvirt's names, and the sizes that the guest sees, in bytes. Does not wait:
    /// sizes that are unavailable because another operation on the guest is in progress are left out.
    pub(super) fn disk_sizes(&self) -> Result<Vec<(String, u64)>, Error> {
        let flags = sys::VIR_CONNECT_GET_ALL_DOMAINS_STATS_NOWAIT as c_uint;
        let records = statistics_of(&[self], sys::VIR_DOMAIN_STATS_BLOCK, flags)?;
        let Some(record) = records.first() else { return Ok(Vec::new()) };
        let disks = 0..record.get("block.count").unwrap_or(0);
        let read = |n| {
            Some((record.text(&format!("block.{n}.name"))?.to_owned(), record.get(&format!("block.{n}.capacity"))?))
        };
        Ok(disks.filter_map(read).collect())
    }

    /// Begins to merge `top` into `base`. Without `top`, it is the file that the guest writes to. With `is_relative`, the file above
    /// then names `base` without its directory.
    pub(super) fn commit(&self, disk: &str, top: Option<&str>, base: &str, is_relative: bool) -> Result<(), Error> {
        let disk = CString::new(disk)?;
        let base = CString::new(base)?;
        let top = top.map(CString::new).transpose()?;
        let naming = if is_relative { sys::VIR_DOMAIN_BLOCK_COMMIT_RELATIVE } else { 0 };
        let (top, flags) =
            top.as_ref().map_or((ptr::null(), sys::VIR_DOMAIN_BLOCK_COMMIT_ACTIVE), |top| (top.as_ptr(), naming));
        // SAFETY: the handle and the texts are valid for the call, and `top` may be null.
        checked(unsafe { sys::virDomainBlockCommit(self.0.as_ptr(), disk.as_ptr(), base.as_ptr(), top, 0, flags) })
            .map(drop)
    }

    /// Begins to copy a disk into an existing one. The job ends with the guest.
    pub(super) fn mirror(&self, disk: &str, target_xml: &str) -> Result<(), Error> {
        let disk = CString::new(disk)?;
        let target = CString::new(target_xml)?;
        // With synchronous writes, the job also ends if the guest writes faster than the target can.
        let flags = sys::VIR_DOMAIN_BLOCK_COPY_REUSE_EXT
            | sys::VIR_DOMAIN_BLOCK_COPY_TRANSIENT_JOB
            | sys::VIR_DOMAIN_BLOCK_COPY_SYNCHRONOUS_WRITES;
        // SAFETY: the handle and the texts are valid for the call, and there are no parameters.
        checked(unsafe {
            sys::virDomainBlockCopy(self.0.as_ptr(), disk.as_ptr(), target.as_ptr(), ptr::null_mut(), 0, flags)
        })
        .map(drop)
    }

    /// The bytes that the job of a disk has done, and all bytes; none if it has no job.
    pub(super) fn block_job(&self, disk: &str) -> Result<Option<(u64, u64)>, Error> {
        let disk = CString::new(disk)?;
        let mut info = sys::virDomainBlockJobInfo { type_: 0, bandwidth: 0, cur: 0, end: 0 };
        // SAFETY: the handle, the text and `info` are valid for the call.
        let found = checked(unsafe { sys::virDomainGetBlockJobInfo(self.0.as_ptr(), disk.as_ptr(), &mut info, 0) })?;
        Ok((found > 0).then_some((info.cur, info.end)))
    }

    /// Ends the job of a disk and waits for that. With `pivot`, the guest continues on the job's target.
    pub(super) fn end_block_job(&self, disk: &str, pivot: bool) -> Result<(), Error> {
        let disk = CString::new(disk)?;
        let flags = if pivot { sys::VIR_DOMAIN_BLOCK_JOB_ABORT_PIVOT } else { 0 };
        // SAFETY: the handle and the text are valid for the call.
        checked(unsafe { sys::virDomainBlockJobAbort(self.0.as_ptr(), disk.as_ptr(), flags) }).map(drop)
    }
}

impl Handle {
    pub(super) fn abort_job(&self) -> Result<(), Error> {
        // SAFETY: the handle is valid for the call.
        checked(unsafe { sys::virDomainAbortJob(self.0.as_ptr()) }).map(drop)
    }

    /// The milliseconds for which the last migration has paused the guest, if libvirt knows them.
    pub(super) fn downtime(&self) -> Result<Option<u64>, Error> {
        let mut kind = 0;
        let mut params = ptr::null_mut();
        let mut count = 0;
        let flags = sys::VIR_DOMAIN_JOB_STATS_COMPLETED;
        // SAFETY: the handle and the out-pointers are valid. libvirt returns `count` parameters, which are freed after use.
        unsafe {
            checked(sys::virDomainGetJobStats(self.0.as_ptr(), &mut kind, &mut params, &mut count, flags))?;
            let values = (0..usize::try_from(count).unwrap_or(0)).filter_map(|at| read_value(&*params.add(at)));
            let values: Vec<_> = values.collect();
            sys::virTypedParamsFree(params, count);
            let [whole, net] = ["downtime", "downtime_net"].map(|wanted| {
                values.iter().find_map(|value| match value {
                    (name, Value::Number(number)) if name == wanted => Some(*number),
                    _ => None,
                })
            });
            // libvirt measures the hand-over between the hosts with both their clocks. Seconds of it are a wrong clock.
            Ok(whole.filter(|whole| net.is_none_or(|net| whole.saturating_sub(net) < 5000)).or(net))
        }
    }
}

fn checked(result: c_int) -> Result<c_int, Error> {
    if result < 0 { Err(Error::last_error()) } else { Ok(result) }
}

/// One domain's statistics, with a handle for further requests.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) handle: Handle,
    pub(super) uuid: [u8; 16],
    values: Vec<(String, Value)>,
}

/// A statistic: a non-negative integer or a text. Other types are not needed here.
#[derive(Debug)]
enum Value {
    Number(u64),
    Text(String),
}

impl Record {
    /// A value by its libvirt name, such as `state.state`.
    pub(super) fn get(&self, name: &str) -> Option<u64> {
        self.find(name).and_then(|value| if let Value::Number(number) = value { Some(*number) } else { None })
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.find(name).and_then(|value| if let Value::Text(text) = value { Some(text.as_str()) } else { None })
    }

    fn find(&self, name: &str) -> Option<&Value> {
        self.values.iter().find(|(n, _)| n == name).map(|(_, value)| value)
    }
}

/// The statistics of all domains in one request.
pub(super) fn statistics(connect: &Connect, what: u32, flags: u32) -> Result<Vec<Record>, Error> {
    let mut list: *mut sys::virDomainStatsRecordPtr = ptr::null_mut();
    // SAFETY: the connection is open, and `list` is a local that libvirt points to an array of its own.
    let count =
        unsafe { sys::virConnectGetAllDomainStats(connect.as_ptr(), what as c_uint, &mut list, flags as c_uint) };
    take_records(list, count)
}

/// The same for some domains of one connection, at least one.
pub(super) fn statistics_of(domains: &[&Handle], what: u32, flags: u32) -> Result<Vec<Record>, Error> {
    let mut list: *mut sys::virDomainStatsRecordPtr = ptr::null_mut();
    // SAFETY: the handles are valid; their array ends with a null, and `list` is a local that libvirt points to its own array.
    let count = unsafe {
        let mut domains: Vec<_> = domains.iter().map(|one| one.0.as_ptr()).chain([ptr::null_mut()]).collect();
        sys::virDomainListGetStats(domains.as_mut_ptr(), what as c_uint, &mut list, flags as c_uint)
    };
    take_records(list, count)
}

/// Reads the records that libvirt returned, and frees them.
fn take_records(list: *mut sys::virDomainStatsRecordPtr, count: c_int) -> Result<Vec<Record>, Error> {
    let Ok(count) = usize::try_from(count) else { return Err(Error::last_error()) };
    // SAFETY: the array has `count` valid records until it is freed below; a slice needs a pointer that is not null.
    let records = if count == 0 { &[][..] } else { unsafe { std::slice::from_raw_parts(list, count) } };
    let read = records
        .iter()
        // SAFETY: each element points to a record of this array.
        .filter_map(|record| unsafe { read_record(&**record) })
        .collect();
    // SAFETY: `list` came from libvirt and is not used again; the handles taken out of it have references of their own.
    unsafe { sys::virDomainStatsRecordListFree(list) };
    Ok(read)
}

/// # Safety
/// The record must be one that libvirt filled in and has not freed.
unsafe fn read_record(record: &sys::virDomainStatsRecord) -> Option<Record> {
    let mut uuid = [0; 16];
    // SAFETY: the record's domain is valid and `uuid` has VIR_UUID_BUFLEN (16) bytes. The reference that is added belongs
    // to the `Domain` made from the pointer, which gives it back.
    let handle = unsafe {
        if sys::virDomainGetUUID(record.dom, uuid.as_mut_ptr()) < 0 || sys::virDomainRef(record.dom) < 0 {
            return None;
        }
        Handle::new(Domain::from_ptr(record.dom))
    };
    let count = usize::try_from(record.nparams).unwrap_or(0);
    // SAFETY: the record has `nparams` parameters; a slice needs a pointer that is not null.
    let params = if count == 0 { &[][..] } else { unsafe { std::slice::from_raw_parts(record.params, count) } };
    // SAFETY: each parameter was filled in by libvirt.
    let values = params.iter().filter_map(|param| unsafe { read_value(param) }).collect();
    Some(Record { handle, uuid, values })
}

/// The name and value of a parameter, if its type is needed here.
///
/// # Safety
/// The parameter must be one that libvirt filled in.
unsafe fn read_value(param: &sys::virTypedParameter) -> Option<(String, Value)> {
    let kind = u32::try_from(param.type_).ok()?;
    // SAFETY: `type` says which member of the union was written.
    let value = unsafe {
        match kind {
            sys::VIR_TYPED_PARAM_INT => Value::Number(u64::try_from(param.value.i).ok()?),
            sys::VIR_TYPED_PARAM_UINT => Value::Number(u64::from(param.value.ui)),
            sys::VIR_TYPED_PARAM_LLONG => Value::Number(u64::try_from(param.value.l).ok()?),
            sys::VIR_TYPED_PARAM_ULLONG => Value::Number(param.value.ul),
            // A C string that belongs to libvirt and lives as long as the parameter.
            sys::VIR_TYPED_PARAM_STRING => Value::Text(CStr::from_ptr(param.value.s).to_str().ok()?.to_owned()),
            _ => return None,
        }
    };
    // SAFETY: `field` is a fixed array in which libvirt wrote a C string with its terminator.
    let name = unsafe { CStr::from_ptr(param.field.as_ptr()) };
    Some((name.to_str().ok()?.to_owned(), value))
}

unsafe extern "C" fn on_lifecycle(
    _: sys::virConnectPtr,
    domain: sys::virDomainPtr,
    event: c_int,
    _: c_int,
    opaque: *mut c_void,
) -> c_int {
    let mut uuid = [0; 16];
    // SAFETY: libvirt calls this with a domain that is valid for the call; the UUID is in the handle, no request is made.
    let known = unsafe { sys::virDomainGetUUID(domain, uuid.as_mut_ptr()) } == 0;
    // SAFETY: `opaque` is the box that `listen` made; it lives until `free_listener`, which libvirt never calls while a
    // callback runs.
    let listener = unsafe { &*opaque.cast::<Listener>() };
    if known && let Ok(event) = u32::try_from(event) {
        listener(uuid, event);
    }
    0
}

unsafe extern "C" fn free_listener(opaque: *mut c_void) {
    // SAFETY: `opaque` is the box that `listen` made, given back once.
    drop(unsafe { Box::from_raw(opaque.cast::<Listener>()) });
}

unsafe extern "C" fn on_close(_: sys::virConnectPtr, reason: c_int, opaque: *mut c_void) {
    // SAFETY: `opaque` is the flag's count that `notice_loss` gave away; it lives until `free_flag`.
    let lost = unsafe { &*opaque.cast::<AtomicBool>() };
    lost.store(true, Ordering::Release);
    tracing::warn!(reason, "the connection to libvirt was lost");
}

unsafe extern "C" fn free_flag(opaque: *mut c_void) {
    // SAFETY: `opaque` is one strong count of an `Arc<AtomicBool>`, given back once.
    drop(unsafe { Arc::from_raw(opaque.cast::<AtomicBool>().cast_const()) });
}
