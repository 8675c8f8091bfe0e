//! What both sides of a login own: names, a credential, a security context and the library's outputs. Each frees its object.

use crate::Error;
use crate::library::{Buffer, COMPLETE, CONTINUE_NEEDED, Handle, Library, Oid, OidSet, Store, StoreElement};
use std::ffi::{CStr, CString, OsStr, c_int};
use std::os::unix::ffi::OsStrExt;
use std::ptr::null_mut;

/// The result of one step of a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The token for the peer. It may be empty.
    pub token: Vec<u8>,
    /// The peer is authenticated, and no further step follows.
    pub is_complete: bool,
}

/// The name of a keytab or a cache. With its type in front, a colon in a path means nothing.
pub(crate) fn typed_name(prefix: &str, rest: impl AsRef<OsStr>) -> Result<CString, Error> {
    let rest = rest.as_ref();
    let name = [prefix.as_bytes(), rest.as_bytes()].concat();
    CString::new(name).map_err(|_| Error::other(format!("the name {rest:?} contains a zero byte")))
}

/// A buffer that the library fills.
pub(crate) struct Output {
    library: &'static Library,
    buffer: Buffer,
}

impl Output {
    pub fn new(library: &'static Library) -> Self {
        Self { library, buffer: Buffer { length: 0, value: null_mut() } }
    }

    pub fn as_mut_ptr(&mut self) -> *mut Buffer {
        &mut self.buffer
    }

    pub fn bytes(&self) -> &[u8] {
        if self.buffer.value.is_null() {
            return &[];
        }
        // SAFETY: the library has allocated this many bytes, and they stay until the drop.
        unsafe { std::slice::from_raw_parts(self.buffer.value.cast(), self.buffer.length) }
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // SAFETY: the buffer is empty or was allocated by the library.
        unsafe { (self.library.gss_release_buffer)(&mut 0, &mut self.buffer) };
    }
}

pub(crate) struct Name {
    library: &'static Library,
    pub handle: Handle,
}

// SAFETY: the library's objects belong to no thread, and this one has a single owner.
unsafe impl Send for Name {}

impl Name {
    /// `GSS_C_NO_NAME`, or an output parameter for a name from the library.
    pub fn none(library: &'static Library) -> Self {
        Self { library, handle: null_mut() }
    }

    pub fn import(library: &'static Library, text: &str, name_type: &'static Oid) -> Result<Self, Error> {
        if text.is_empty() || text.contains('\0') {
            return Err(Error::other(format!("{text:?} is not a Kerberos name")));
        }
        let mut name = Self::none(library);
        let mut minor = 0;
        // SAFETY: all pointers are valid during the call, which copies the text.
        let major =
            unsafe { (library.gss_import_name)(&mut minor, &Buffer::of(text.as_bytes()), name_type, &mut name.handle) };
        check(library, major, minor).map(|()| name)
    }

    pub fn text(&self) -> Result<String, Error> {
        let mut text = Output::new(self.library);
        let mut minor = 0;
        // SAFETY: the handle is a name or null, which the library refuses. The type of the name is optional.
        let major = unsafe { (self.library.gss_display_name)(&mut minor, self.handle, text.as_mut_ptr(), null_mut()) };
        check(self.library, major, minor)?;
        // A lossy conversion would give different principals the same text.
        String::from_utf8(text.bytes().to_vec()).map_err(|_| Error::other("the principal's name is not UTF-8"))
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the name is from the library, and is not used again.
            unsafe { (self.library.gss_release_name)(&mut 0, &mut self.handle) };
        }
    }
}

/// The credential and the security context of one login. The context is null before the first step.
pub(crate) struct Context {
    pub library: &'static Library,
    pub credential: Handle,
    pub handle: Handle,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Negotiating,
    Complete,
    Failed,
}

// SAFETY: the library's objects belong to no thread, and these have a single owner.
unsafe impl Send for Context {}

impl Context {
    /// Acquires a credential for the Kerberos mechanism alone. `store` has the library's keys for keytabs and caches.
    pub fn new(name: &Name, usage: c_int, store: &[(&CStr, &CStr)]) -> Result<Self, Error> {
        let library = name.library;
        let element = |(key, value): &(&CStr, &CStr)| StoreElement { key: key.as_ptr(), value: value.as_ptr() };
        let elements: Vec<StoreElement> = store.iter().map(element).collect();
        let store = Store { count: elements.len() as u32, elements: elements.as_ptr() };
        let store = if elements.is_empty() { std::ptr::null() } else { &raw const store };
        let mechanisms = OidSet { count: 1, elements: Oid::KERBEROS };
        let mut context = Self { library, credential: null_mut(), handle: null_mut(), state: State::Negotiating };
        let mut minor = 0;
        // SAFETY: all pointers are valid during the call, or null where the argument is optional.
        let major = unsafe {
            (library.gss_acquire_cred_from)(
                &mut minor,
                name.handle,
                u32::MAX,
                &mechanisms,
                usage,
                store,
                &mut context.credential,
                null_mut(),
                null_mut(),
            )
        };
        check(library, major, minor).map(|()| context)
    }

    /// The principal of the credential.
    pub fn own_principal(&self) -> Result<String, Error> {
        let mut name = Name::none(self.library);
        let mut minor = 0;
        // SAFETY: the credential is from the library. The other pointers are valid during the call, or null where the argument
        // is optional.
        let major = unsafe {
            (self.library.gss_inquire_cred)(
                &mut minor,
                self.credential,
                &mut name.handle,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        };
        check(self.library, major, minor)?;
        name.text()
    }

    /// Must precede each step. The library does not define a step after the last one, or after a failure.
    pub fn begin_step(&mut self) -> Result<(), Error> {
        if self.state != State::Negotiating {
            return Err(Error::other("the Kerberos exchange has already ended"));
        }
        self.state = State::Failed;
        Ok(())
    }

    pub fn end_step(&mut self, major: u32, minor: u32, token: &Output) -> Result<Step, Error> {
        self.state = match major {
            COMPLETE => State::Complete,
            CONTINUE_NEEDED => State::Negotiating,
            _ => return Err(Error::of_status(self.library, major, minor)),
        };
        Ok(Step { token: token.bytes().to_vec(), is_complete: major == COMPLETE })
    }

    fn completed(&self) -> Result<Handle, Error> {
        if self.state != State::Complete {
            return Err(Error::other("the Kerberos exchange is not complete"));
        }
        Ok(self.handle)
    }

    pub fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let context = self.completed()?;
        let mut output = Output::new(self.library);
        let mut minor = 0;
        let input = Buffer::of(message);
        // SAFETY: the context is established. All pointers are valid during the call, or null where that is allowed.
        let major =
            unsafe { (self.library.gss_wrap)(&mut minor, context, 0, 0, &input, null_mut(), output.as_mut_ptr()) };
        check(self.library, major, minor).map(|()| output.bytes().to_vec())
    }

    pub fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, Error> {
        let context = self.completed()?;
        let mut output = Output::new(self.library);
        let mut minor = 0;
        // Copied, because the library rotates the bytes of some tokens in place.
        let mut token = token.to_vec();
        let input = Buffer { length: token.len(), value: token.as_mut_ptr().cast() };
        // SAFETY: the context is established. All pointers are valid during the call, or null where that is allowed.
        let major = unsafe {
            (self.library.gss_unwrap)(&mut minor, context, &input, output.as_mut_ptr(), null_mut(), null_mut())
        };
        check(self.library, major, minor).map(|()| output.bytes().to_vec())
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the context is from the library, and is not used again. The output is optional.
            unsafe { (self.library.gss_delete_sec_context)(&mut 0, &mut self.handle, null_mut()) };
        }
        if !self.credential.is_null() {
            // SAFETY: the credential is from the library, and is not used again.
            unsafe { (self.library.gss_release_cred)(&mut 0, &mut self.credential) };
        }
    }
}

fn check(library: &'static Library, major: u32, minor: u32) -> Result<(), Error> {
    if major == COMPLETE { Ok(()) } else { Err(Error::of_status(library, major, minor)) }
}
