//! The library's types, constants and functions, as `gssapi.h`, `gssapi_ext.h` and `krb5.h` declare them on Linux.

use crate::{Error, ErrorKind};
use libloading::os::unix::{Library as Loaded, RTLD_LOCAL, RTLD_NOW};
use std::ffi::{c_char, c_int, c_uint, c_void};
use std::sync::OnceLock;

/// The name without the version belongs to the package for developers.
const FILE: &str = "libgssapi_krb5.so.2";

/// Any pointer to an object of the library: a name, credential, context, keytab, cache or principal.
pub(crate) type Handle = *mut c_void;

/// `gss_buffer_desc`.
#[repr(C)]
pub(crate) struct Buffer {
    pub length: usize,
    pub value: *mut c_void,
}

impl Buffer {
    /// An input, which the library only reads. It is valid as long as the bytes are.
    pub fn of(bytes: &[u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr().cast_mut().cast() }
    }
}

/// `gss_OID_desc`.
#[repr(C)]
pub(crate) struct Oid {
    length: u32,
    elements: *const u8,
}

impl Oid {
    /// The mechanism 1.2.840.113554.1.2.2.
    pub const KERBEROS: &Self = &Self::of(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
    /// The type of names like `alice@EXAMPLE.COM`.
    pub const PRINCIPAL: &Self = &Self::of(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
    /// The type of names like `kafka@host`. By default, the library asks DNS when it imports one.
    pub const HOST_BASED_SERVICE: &Self = &Self::of(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

    const fn of(encoded: &'static [u8]) -> Self {
        Self { length: encoded.len() as u32, elements: encoded.as_ptr() }
    }
}

/// `gss_OID_set_desc`.
#[repr(C)]
pub(crate) struct OidSet {
    pub count: usize,
    pub elements: *const Oid,
}

/// `gss_key_value_element_desc`.
#[repr(C)]
pub(crate) struct StoreElement {
    pub key: *const c_char,
    pub value: *const c_char,
}

/// `gss_key_value_set_desc`.
#[repr(C)]
pub(crate) struct Store {
    pub count: u32,
    pub elements: *const StoreElement,
}

/// `krb5_keyblock`.
#[repr(C)]
pub(crate) struct KeyBlock {
    magic: i32,
    pub encryption_type: i32,
    length: c_uint,
    contents: *mut u8,
}

/// `krb5_keytab_entry`.
#[repr(C)]
pub(crate) struct KeytabEntry {
    magic: i32,
    pub principal: Handle,
    timestamp: i32,
    pub version: c_uint,
    pub key: KeyBlock,
}

/// Major statuses.
pub(crate) const COMPLETE: u32 = 0;
pub(crate) const CONTINUE_NEEDED: u32 = 1;

/// Flags of a context.
pub(crate) const MUTUAL: u32 = 2;
pub(crate) const SEQUENCE: u32 = 8;
pub(crate) const INTEGRITY: u32 = 32;
pub(crate) const ANONYMOUS: u32 = 64;

/// Uses of a credential.
pub(crate) const INITIATE: c_int = 1;
pub(crate) const ACCEPT: c_int = 2;

macro_rules! functions {
    ($(fn $name:ident($($parameter:ident: $type:ty),* $(,)?) $(-> $result:ty)?;)*) => {
        pub(crate) struct Library {
            $(pub $name: unsafe extern "C" fn($($parameter: $type),*) $(-> $result)?,)*
            /// Keeps the functions loaded.
            _loaded: Loaded,
        }

        impl Library {
            fn open(file: &str) -> Result<Self, libloading::Error> {
                // SAFETY: loading runs the initialisers of a library of the system, which is trusted like the C library.
                let loaded = unsafe { Loaded::open(Some(file), RTLD_NOW | RTLD_LOCAL) }?;
                Ok(Self {
                    // SAFETY: the field has the type that the library's header declares for this name.
                    $($name: *unsafe { loaded.get(stringify!($name).as_bytes()) }?,)*
                    _loaded: loaded,
                })
            }
        }
    };
}

// The functions `krb5_*` are in libkrb5, on which the library depends. The loader searches it too.
functions! {
    fn gss_import_name(minor: *mut u32, text: *const Buffer, name_type: *const Oid, name: *mut Handle) -> u32;
    fn gss_display_name(minor: *mut u32, name: Handle, text: *mut Buffer, name_type: *mut *const Oid) -> u32;
    fn gss_acquire_cred_from(
        minor: *mut u32, name: Handle, seconds: u32, mechanisms: *const OidSet, usage: c_int, store: *const Store,
        credential: *mut Handle, actual_mechanisms: *mut *mut OidSet, actual_seconds: *mut u32,
    ) -> u32;
    fn gss_inquire_cred(
        minor: *mut u32, credential: Handle, name: *mut Handle, seconds: *mut u32, usage: *mut c_int,
        mechanisms: *mut *mut OidSet,
    ) -> u32;
    fn gss_accept_sec_context(
        minor: *mut u32, context: *mut Handle, credential: Handle, input: *const Buffer, channel_bindings: Handle,
        client: *mut Handle, mechanism: *mut *const Oid, output: *mut Buffer, flags: *mut u32, seconds: *mut u32,
        delegated: *mut Handle,
    ) -> u32;
    fn gss_init_sec_context(
        minor: *mut u32, credential: Handle, context: *mut Handle, target: Handle, mechanism: *const Oid, flags: u32,
        seconds: u32, channel_bindings: Handle, input: *const Buffer, actual_mechanism: *mut *const Oid,
        output: *mut Buffer, actual_flags: *mut u32, actual_seconds: *mut u32,
    ) -> u32;
    fn gss_wrap(
        minor: *mut u32, context: Handle, encrypt: c_int, quality: u32, input: *const Buffer, is_encrypted: *mut c_int,
        output: *mut Buffer,
    ) -> u32;
    fn gss_unwrap(
        minor: *mut u32, context: Handle, input: *const Buffer, output: *mut Buffer, is_encrypted: *mut c_int,
        quality: *mut u32,
    ) -> u32;
    fn gss_display_status(
        minor: *mut u32, status: u32, status_type: c_int, mechanism: *const Oid, position: *mut u32, text: *mut Buffer,
    ) -> u32;
    fn gss_delete_sec_context(minor: *mut u32, context: *mut Handle, output: *mut Buffer) -> u32;
    fn gss_release_buffer(minor: *mut u32, buffer: *mut Buffer) -> u32;
    fn gss_release_cred(minor: *mut u32, credential: *mut Handle) -> u32;
    fn gss_release_name(minor: *mut u32, name: *mut Handle) -> u32;

    fn krb5_init_context(context: *mut Handle) -> i32;
    fn krb5_free_context(context: Handle);
    fn krb5_get_error_message(context: Handle, code: i32) -> *const c_char;
    fn krb5_free_error_message(context: Handle, message: *const c_char);
    fn krb5_get_default_realm(context: Handle, realm: *mut *mut c_char) -> i32;
    fn krb5_free_default_realm(context: Handle, realm: *mut c_char);
    fn krb5_get_host_realm(context: Handle, host: *const c_char, realms: *mut *mut *mut c_char) -> i32;
    fn krb5_free_host_realm(context: Handle, realms: *const *mut c_char) -> i32;
    fn krb5_expand_hostname(context: Handle, host: *const c_char, canonical: *mut *mut c_char) -> i32;
    fn krb5_free_string(context: Handle, text: *mut c_char);
    fn krb5_unparse_name(context: Handle, principal: Handle, text: *mut *mut c_char) -> i32;
    fn krb5_free_unparsed_name(context: Handle, text: *mut c_char);
    fn krb5_kt_resolve(context: Handle, name: *const c_char, keytab: *mut Handle) -> i32;
    fn krb5_kt_start_seq_get(context: Handle, keytab: Handle, cursor: *mut Handle) -> i32;
    fn krb5_kt_next_entry(context: Handle, keytab: Handle, entry: *mut KeytabEntry, cursor: *mut Handle) -> i32;
    fn krb5_kt_end_seq_get(context: Handle, keytab: Handle, cursor: *mut Handle) -> i32;
    fn krb5_kt_add_entry(context: Handle, keytab: Handle, entry: *mut KeytabEntry) -> i32;
    fn krb5_kt_close(context: Handle, keytab: Handle) -> i32;
    fn krb5_free_keytab_entry_contents(context: Handle, entry: *mut KeytabEntry) -> i32;
    fn krb5_cc_resolve(context: Handle, name: *const c_char, cache: *mut Handle) -> i32;
    fn krb5_cc_destroy(context: Handle, cache: Handle) -> i32;
}

impl Library {
    /// Loads the library for the life of the process. A failure is not kept, so a library that is installed later is found.
    pub fn get() -> Result<&'static Self, Error> {
        static LIBRARY: OnceLock<Library> = OnceLock::new();
        if let Some(library) = LIBRARY.get() {
            return Ok(library);
        }
        // MIT's headers pack their structures differently on macOS.
        if !cfg!(target_os = "linux") {
            return Err(Error::new(ErrorKind::NoLibrary, "chronik supports Kerberos only on Linux"));
        }
        let library = Self::open(FILE).map_err(|why| not_loaded(&why))?;
        Ok(LIBRARY.get_or_init(|| library))
    }
}

fn not_loaded(why: &libloading::Error) -> Error {
    // The error only names the failed call. Its source has the loader's message.
    let why = std::error::Error::source(why).map_or_else(|| why.to_string(), ToString::to_string);
    let message = format!(
        "MIT's Kerberos library cannot be loaded ({why}). Install the package libgssapi-krb5-2 (Debian, Ubuntu) or \
         krb5-libs (RHEL, Fedora)"
    );
    Error::new(ErrorKind::NoLibrary, message)
}

/// Loads the library, if it is not loaded yet. The error names the package to install.
pub fn load() -> Result<(), Error> {
    Library::get().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_library_names_its_packages() {
        let why = not_loaded(&Library::open("libchronik_absent.so.2").err().expect("no such library"));
        assert_eq!(why.kind(), ErrorKind::NoLibrary);
        for part in ["libchronik_absent.so.2", "libgssapi-krb5-2", "krb5-libs"] {
            assert!(why.to_string().contains(part), "{why}");
        }
    }
}
