//! The server's side of one login. It reads the keytab and writes the replay cache, and asks neither the KDC nor DNS.
//!
//! Given the name of a service, the library would look up the machine's own name. Given no name, it accepts each key of its
//! keytab. So it gets no name, and a keytab in memory that has only the keys of the service.

use crate::context::{Context, Name, Output, Step, typed_name};
use crate::krb5::ServiceKeytab;
use crate::library::{ACCEPT, ANONYMOUS, Buffer, Library};
use crate::{Error, ErrorKind, Key};
use std::path::{Path, PathBuf};
use std::ptr::null_mut;

/// The errors of a file. In a step they come from the replay cache: the library has codes of its own for the keytab.
const FILE_ERRORS: [i32; 13] = [
    libc::EACCES,
    libc::EDQUOT,
    libc::EFBIG,
    libc::EIO,
    libc::EISDIR,
    libc::EMFILE,
    libc::ENFILE,
    libc::ENOENT,
    libc::ENOLCK,
    libc::ENOSPC,
    libc::ENOTDIR,
    libc::EPERM,
    libc::EROFS,
];

pub struct Acceptor {
    context: Context,
    keys: Vec<Key>,
    replay_cache: PathBuf,
    client: Option<String>,
    flags: u32,
}

impl Acceptor {
    /// Accepts tickets for each principal `service/HOST` in the keytab, and for no other service. Fails if the keytab has none.
    /// The first step creates the file `replay_cache`, but not its directory.
    pub fn new(keytab: &Path, service: &str, replay_cache: &Path) -> Result<Self, Error> {
        let name = Name::none(Library::get()?);
        let (keytab, keys) = ServiceKeytab::read(keytab, service)?;
        let cache = typed_name("file2:", replay_cache)?;
        // The credential opens the keytab, which keeps it in memory.
        let context = Context::new(&name, ACCEPT, &[(c"keytab", &keytab.name), (c"rcache", &cache)])?;
        Ok(Self { context, keys, replay_cache: replay_cache.to_owned(), client: None, flags: 0 })
    }

    /// The keys of the service, as they were in the keytab when this login began.
    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// Takes the client's next token. The first one is its ticket.
    pub fn step(&mut self, token: &[u8]) -> Result<Step, Error> {
        self.context.begin_step()?;
        // The library would take it for the beginning of SPNEGO.
        if token.is_empty() {
            return Err(Error::other("the token is empty"));
        }
        let library = self.context.library;
        let mut client = Name::none(library);
        let mut output = Output::new(library);
        let mut minor = 0;
        // SAFETY: the credential is from the library, and the context is null or in negotiation. The other pointers are valid
        // during the call, or null where the argument is optional.
        let major = unsafe {
            (library.gss_accept_sec_context)(
                &mut minor,
                &mut self.context.handle,
                self.context.credential,
                &Buffer::of(token),
                null_mut(),
                &mut client.handle,
                null_mut(),
                output.as_mut_ptr(),
                &mut self.flags,
                null_mut(),
                null_mut(),
            )
        };
        let step = self.context.end_step(major, minor, &output).map_err(|why| {
            if Error::is_lack_of_key(minor) {
                return why.reworded(ErrorKind::NoKey, why.to_string());
            }
            if !FILE_ERRORS.contains(&minor.cast_signed()) {
                return why;
            }
            let message = format!("the replay cache {} cannot be used: {why}", self.replay_cache.display());
            why.reworded(ErrorKind::ReplayCache, message)
        })?;
        if step.is_complete {
            self.client = Some(client.text()?);
        }
        Ok(step)
    }

    /// The client's principal after the last step, such as `app/host@EXAMPLE.COM`. Within a component, `/`, `@`, `\`, tabs,
    /// line feeds, backspaces and zero bytes are escaped with `\`.
    pub fn client(&self) -> Option<&str> {
        self.client.as_deref()
    }

    /// Whether the client has an anonymous ticket (RFC 8062), with or without its realm.
    pub fn is_anonymous(&self) -> bool {
        self.flags & ANONYMOUS != 0 || self.client().is_some_and(|name| name.starts_with("WELLKNOWN/ANONYMOUS@"))
    }

    /// Signs a message for the client, without encryption.
    pub fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.context.wrap(message)
    }

    /// Verifies a token of the client, and returns its message.
    pub fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, Error> {
        self.context.unwrap(token)
    }
}
