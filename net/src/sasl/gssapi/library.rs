//! The calls of the Kerberos library (GSSAPI, RFC 2744) that SASL needs, behind safe types.
//!
//! The library is loaded when a configuration asks for it, so the programs neither need it to be built nor to start. It
//! is never unloaded, because it keeps thread-local data.
//!
//! **Invariants**: whatever the library returns is released once; its output is copied before that; errors carry the
//! library's own text.
//!
//! **Not here**: what the tokens mean ([`super`]).

#![expect(unsafe_code, reason = "a C library")]

use std::ffi::{CString, c_char, c_int, c_void};
use std::fmt;
use std::ptr::{null, null_mut};
use std::sync::OnceLock;

/// The library as MIT Kerberos installs it.
const FILE: &str = "libgssapi_krb5.so.2";

const COMPLETE: u32 = 0;
/// The bits of a status that say that a call has failed.
const FAILED: u32 = 0xffff_0000;
const OF_CALL: c_int = 1;
const OF_MECHANISM: c_int = 2;
const INITIATE: c_int = 1;
const ACCEPT: c_int = 2;
/// The other side notices tokens that were changed, repeated or left out.
const WITH_INTEGRITY: u32 = 4 | 8 | 32;
/// Upper bound for the texts of one status.
const TEXTS_MAX: usize = 8;

static KERBEROS: Oid<9> = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
/// A name of the form `service@host`.
static SERVICE: Oid<10> = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");
/// A name of the form `service/host@REALM`.
static PRINCIPAL: Oid<10> = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");

/// The bytes of an object identifier.
struct Oid<const LEN: usize>(&'static [u8; LEN]);

impl<const LEN: usize> Oid<LEN> {
    const fn new(bytes: &'static [u8; LEN]) -> Oid<LEN> {
        Oid(bytes)
    }

    /// The form that the library takes. It does not write to it.
    fn raw(&self) -> RawOid {
        RawOid { length: LEN as u32, elements: self.0.as_ptr().cast_mut().cast() }
    }
}

#[repr(C)]
struct RawOid {
    length: u32,
    elements: *mut c_void,
}

#[repr(C)]
struct OidSet {
    count: usize,
    elements: *mut RawOid,
}

#[repr(C)]
struct RawBuffer {
    length: usize,
    value: *mut c_void,
}

impl RawBuffer {
    const EMPTY: RawBuffer = RawBuffer { length: 0, value: null_mut() };

    /// A buffer for input. The library does not write to it.
    fn of(bytes: &[u8]) -> RawBuffer {
        RawBuffer { length: bytes.len(), value: bytes.as_ptr().cast_mut().cast() }
    }
}

#[repr(C)]
struct StoreEntry {
    key: *const c_char,
    value: *const c_char,
}

#[repr(C)]
struct Store {
    count: u32,
    entries: *const StoreEntry,
}

type Handle = *mut c_void;

/// Declares the functions of the library, and how to find them.
macro_rules! functions {
    ($($name:ident($($argument:ty),*);)*) => {
        struct Functions {
            $($name: unsafe extern "C" fn($($argument),*) -> u32,)*
        }

        impl Functions {
            fn find(library: &libloading::Library) -> Result<Functions, libloading::Error> {
                // SAFETY: these are the types in the header of the library, `gssapi/gssapi_ext.h`.
                unsafe { Ok(Functions { $($name: *library.get(concat!(stringify!($name), "\0").as_bytes())?,)* }) }
            }
        }
    };
}

functions! {
    gss_accept_sec_context(*mut u32, *mut Handle, Handle, *const RawBuffer, *const c_void, *mut Handle, *mut *mut RawOid,
        *mut RawBuffer, *mut u32, *mut u32, *mut Handle);
    gss_init_sec_context(*mut u32, Handle, *mut Handle, Handle, *const RawOid, u32, u32, *const c_void, *const RawBuffer,
        *mut *mut RawOid, *mut RawBuffer, *mut u32, *mut u32);
    gss_acquire_cred_from(*mut u32, Handle, u32, *const OidSet, c_int, *const Store, *mut Handle, *mut *mut OidSet, *mut u32);
    gss_wrap(*mut u32, Handle, c_int, u32, *const RawBuffer, *mut c_int, *mut RawBuffer);
    gss_unwrap(*mut u32, Handle, *const RawBuffer, *mut RawBuffer, *mut c_int, *mut u32);
    gss_import_name(*mut u32, *const RawBuffer, *const RawOid, *mut Handle);
    gss_display_name(*mut u32, Handle, *mut RawBuffer, *mut *mut RawOid);
    gss_display_status(*mut u32, u32, c_int, *const RawOid, *mut u32, *mut RawBuffer);
    gss_release_buffer(*mut u32, *mut RawBuffer);
    gss_release_name(*mut u32, *mut Handle);
    gss_release_cred(*mut u32, *mut Handle);
    gss_delete_sec_context(*mut u32, *mut Handle, *mut RawBuffer);
}

#[derive(Clone, Copy)]
pub(super) struct Library(&'static Functions);

impl fmt::Debug for Library {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(FILE)
    }
}

#[cfg(not(target_feature = "crt-static"))]
fn load() -> Result<Functions, String> {
    let missing = |why| format!("cannot load the Kerberos library, install it (Debian: libgssapi-krb5-2): {why}");
    // SAFETY: the library has no initialization that depends on this program, and it stays loaded.
    let library = unsafe { libloading::Library::new(FILE) }.map_err(missing)?;
    let functions = Functions::find(&library).map_err(missing)?;
    std::mem::forget(library);
    Ok(functions)
}

/// A static program cannot load libraries: they would bring a second C library with them.
#[cfg(target_feature = "crt-static")]
fn load() -> Result<Functions, String> {
    let _ = Functions::find;
    Err("this program is linked statically, and cannot load the Kerberos library; use the Debian package, the \
         container image, or `cargo build --release`"
        .to_owned())
}

impl Library {
    pub(super) fn load() -> Result<Library, String> {
        static LOADED: OnceLock<Result<Functions, String>> = OnceLock::new();
        LOADED.get_or_init(load).as_ref().map(Library).map_err(Clone::clone)
    }

    fn check(self, status: u32, minor: u32) -> Result<(), String> {
        if status & FAILED == 0 {
            return Ok(());
        }
        // The mechanism knows more, if it says anything.
        let texts = if minor == 0 { self.texts(status, OF_CALL) } else { self.texts(minor, OF_MECHANISM) };
        Err(if texts.is_empty() { format!("status {status:#x}, {minor}") } else { texts })
    }

    fn texts(self, status: u32, kind: c_int) -> String {
        let mut more = 0;
        let mut texts = Vec::new();
        loop {
            let mut minor = 0;
            let mut text = RawBuffer::EMPTY;
            let mechanism = KERBEROS.raw();
            // SAFETY: all pointers are valid during the call.
            let result =
                unsafe { (self.0.gss_display_status)(&mut minor, status, kind, &mechanism, &mut more, &mut text) };

            let text = self.take(text);
            if result == COMPLETE {
                texts.push(String::from_utf8_lossy(&text).into_owned());
            }
            if result != COMPLETE || more == 0 || texts.len() >= TEXTS_MAX {
                return texts.join(", ");
            }
        }
    }

    /// Copies a buffer of the library and releases it.
    fn take(self, mut buffer: RawBuffer) -> Vec<u8> {
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has filled this buffer, and it is released only below.
        let copy = unsafe { std::slice::from_raw_parts(buffer.value.cast::<u8>(), buffer.length) }.to_vec();
        let mut minor = 0;
        // SAFETY: the buffer is the library's, and nobody uses it any more.
        unsafe { (self.0.gss_release_buffer)(&mut minor, &mut buffer) };
        copy
    }

    /// A principal, with or without its realm, or `service@host` if `is_service`.
    pub(super) fn name(self, text: &str, is_service: bool) -> Result<Name, String> {
        let kind = if is_service { SERVICE.raw() } else { PRINCIPAL.raw() };
        let mut minor = 0;
        let mut name = null_mut();
        // SAFETY: all pointers are valid during the call.
        let status = unsafe { (self.0.gss_import_name)(&mut minor, &RawBuffer::of(text.as_bytes()), &kind, &mut name) };

        self.check(status, minor)?;
        Ok(Name { library: self, handle: name })
    }

    /// Finds keys or tickets. `store` names files by the library's own words for them.
    pub(super) fn credentials(
        self,
        owner: Option<&Name>,
        accepts: bool,
        store: &[(&str, &str)],
    ) -> Result<Credentials, String> {
        let text = |text: &str| CString::new(text).map_err(|_| "an option contains a NUL byte".to_owned());
        let texts =
            store.iter().map(|(key, value)| Ok((text(key)?, text(value)?))).collect::<Result<Vec<_>, String>>()?;
        let entries: Vec<StoreEntry> =
            texts.iter().map(|(key, value)| StoreEntry { key: key.as_ptr(), value: value.as_ptr() }).collect();
        let store = Store { count: entries.len() as u32, entries: entries.as_ptr() };

        let mut mechanism = KERBEROS.raw();
        let mechanisms = OidSet { count: 1, elements: &mut mechanism };
        let owner = owner.map_or(null_mut(), |owner| owner.handle);
        let mut minor = 0;
        let mut found = null_mut();
        // SAFETY: all pointers are valid during the call. The last two results are optional.
        let status = unsafe {
            (self.0.gss_acquire_cred_from)(
                &mut minor,
                owner,
                u32::MAX,
                &mechanisms,
                if accepts { ACCEPT } else { INITIATE },
                if entries.is_empty() { null() } else { &store },
                &mut found,
                null_mut(),
                null_mut(),
            )
        };

        self.check(status, minor)?;
        Ok(Credentials { library: self, handle: found })
    }

    /// An exchange that has not begun.
    pub(super) fn context(self) -> Context {
        Context { library: self, handle: null_mut() }
    }
}

/// The name of somebody in Kerberos.
pub(super) struct Name {
    library: Library,
    handle: Handle,
}

// SAFETY: nothing changes a name after it was made, and any thread may release it.
unsafe impl Send for Name {}

impl Name {
    /// The whole principal.
    pub(super) fn text(&self) -> Result<String, String> {
        let mut minor = 0;
        let mut text = RawBuffer::EMPTY;
        // SAFETY: the name is valid as long as `self`. The last result is optional.
        let status = unsafe { (self.library.0.gss_display_name)(&mut minor, self.handle, &mut text, null_mut()) };

        let text = self.library.take(text);
        self.library.check(status, minor)?;
        String::from_utf8(text).map_err(|_| "the name is not UTF-8".to_owned())
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        let mut minor = 0;
        // SAFETY: the name is released once.
        unsafe { (self.library.0.gss_release_name)(&mut minor, &mut self.handle) };
    }
}

/// Keys or tickets.
pub(super) struct Credentials {
    library: Library,
    handle: Handle,
}

// SAFETY: the library locks credentials when it uses them, and any thread may release them.
unsafe impl Send for Credentials {}
// SAFETY: as above.
unsafe impl Sync for Credentials {}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

impl Drop for Credentials {
    fn drop(&mut self) {
        let mut minor = 0;
        // SAFETY: the credentials are released once.
        unsafe { (self.library.0.gss_release_cred)(&mut minor, &mut self.handle) };
    }
}

/// One side of an exchange, which ends with common keys.
pub(super) struct Context {
    library: Library,
    handle: Handle,
}

// SAFETY: only one thread at a time can use a context, because every call needs `&mut`, and it need not be the same
// one.
unsafe impl Send for Context {}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Context")
    }
}

/// What a step of an exchange has brought.
pub(super) struct Progress {
    /// There are common keys.
    pub(super) is_complete: bool,
    /// The next token for the other side. Empty: none.
    pub(super) token: Vec<u8>,
}

impl Context {
    /// Takes a token of the dialling side. At the end, its name is known.
    pub(super) fn accept(&mut self, keys: &Credentials, token: &[u8]) -> Result<(Progress, Option<Name>), String> {
        let mut minor = 0;
        let mut client = null_mut();
        let mut reply = RawBuffer::EMPTY;
        // SAFETY: all pointers are valid during the call. The results that are left out are optional.
        let status = unsafe {
            (self.library.0.gss_accept_sec_context)(
                &mut minor,
                &mut self.handle,
                keys.handle,
                &RawBuffer::of(token),
                null(),
                &mut client,
                null_mut(),
                &mut reply,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        };

        let client = (!client.is_null()).then(|| Name { library: self.library, handle: client });
        let token = self.library.take(reply);
        self.library.check(status, minor)?;
        Ok((Progress { is_complete: status == COMPLETE, token }, client))
    }

    /// Takes a token of the accepting side. At the beginning there is none.
    pub(super) fn initiate(&mut self, tickets: &Credentials, server: &Name, token: &[u8]) -> Result<Progress, String> {
        let mut minor = 0;
        let mut next = RawBuffer::EMPTY;
        let mechanism = KERBEROS.raw();
        // SAFETY: all pointers are valid during the call. The results that are left out are optional.
        let status = unsafe {
            (self.library.0.gss_init_sec_context)(
                &mut minor,
                tickets.handle,
                &mut self.handle,
                server.handle,
                &mechanism,
                WITH_INTEGRITY,
                0,
                null(),
                &RawBuffer::of(token),
                null_mut(),
                &mut next,
                null_mut(),
                null_mut(),
            )
        };

        let token = self.library.take(next);
        self.library.check(status, minor)?;
        Ok(Progress { is_complete: status == COMPLETE, token })
    }

    /// Signs a message. The context must be complete.
    pub(super) fn sign(&mut self, message: &[u8]) -> Result<Vec<u8>, String> {
        let mut minor = 0;
        let mut signed = RawBuffer::EMPTY;
        // SAFETY: all pointers are valid during the call. The result that is left out is optional.
        let status = unsafe {
            (self.library.0.gss_wrap)(&mut minor, self.handle, 0, 0, &RawBuffer::of(message), null_mut(), &mut signed)
        };

        let signed = self.library.take(signed);
        self.library.check(status, minor)?;
        Ok(signed)
    }

    /// The message of the other side, if its signature is right. The context must be complete.
    pub(super) fn verify(&mut self, signed: &[u8]) -> Result<Vec<u8>, String> {
        let mut minor = 0;
        let mut message = RawBuffer::EMPTY;
        // SAFETY: all pointers are valid during the call. The results that are left out are optional.
        let status = unsafe {
            (self.library.0.gss_unwrap)(
                &mut minor,
                self.handle,
                &RawBuffer::of(signed),
                &mut message,
                null_mut(),
                null_mut(),
            )
        };

        let message = self.library.take(message);
        self.library.check(status, minor)?;
        Ok(message)
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            let mut minor = 0;
            // SAFETY: the context is deleted once. The token for the other side is out of use.
            unsafe { (self.library.0.gss_delete_sec_context)(&mut minor, &mut self.handle, null_mut()) };
        }
    }
}
