//! The client's side of one login.
//!
//! Each login acquires a credential of its own. A kept credential fails once its ticket has expired; a new one fetches a
//! ticket with the keytab, or finds the one that `kinit` has stored since.

use crate::context::{Context, Name, Output, Step, typed_name};
use crate::library::{Buffer, INITIATE, INTEGRITY, Library, MUTUAL, Oid, SEQUENCE};
use crate::{Error, ErrorKind, krb5};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::path::{Path, PathBuf};
use std::ptr::null_mut;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The shortest time between two discards of a keytab's tickets. It bounds the requests to the KDC while a server refuses all.
const DISCARD_INTERVAL: Duration = Duration::from_secs(10);

/// When each cache in memory was last discarded. It has an entry for each identity of the process, as has the next map.
static DISCARDED: Mutex<BTreeMap<CString, Instant>> = Mutex::new(BTreeMap::new());
/// The principal of the first login, for identities that name none. A `kinit` for another user must not change who runs a command.
static FIRST_PRINCIPALS: Mutex<BTreeMap<Tickets, String>> = Mutex::new(BTreeMap::new());

/// Who logs in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// `None`: the principal of the ticket cache, or the first one in the keytab. The process then keeps that one.
    pub principal: Option<String>,
    pub tickets: Tickets,
}

/// Where the tickets come from.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tickets {
    /// The user's ticket cache, which `kinit` fills.
    #[default]
    OfUser,
    /// Another ticket cache, by a path or a name such as `KCM:`.
    Cache(String),
    /// The KDC gives them for a key in this keytab. They stay in memory, for all logins of the process with this identity.
    Keytab(PathBuf),
}

impl Identity {
    /// Discards the tickets of a keytab after a server has refused a login that began at `began`: the server's key may have been
    /// replaced. Returns whether the next login has a newer ticket. A user's ticket cache is never changed.
    pub fn discard_refused_tickets(&self, began: Instant) -> bool {
        let Tickets::Keytab(keytab) = &self.tickets else { return false };
        let Ok(cache) = memory_cache(self, keytab) else { return false };
        let mut discarded = DISCARDED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(last) = discarded.get(&cache)
            && last.elapsed() < DISCARD_INTERVAL
        {
            return *last > began;
        }
        let is_discarded = krb5::destroy_cache(&cache).is_ok();
        discarded.insert(cache, Instant::now());
        is_discarded
    }
}

/// The name of the server's host in a ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostName {
    /// The name that was given, as with Java. If the KDC gives no ticket for it, the canonical one.
    Given,
    /// The name that the library makes of it. By default it asks DNS, forwards and in reverse.
    Canonical,
}

/// The server that a ticket is for.
#[derive(Clone, Copy)]
struct Server<'a> {
    service: &'a str,
    host: &'a str,
    host_name: HostName,
}

pub struct Initiator {
    context: Context,
    target: Name,
}

impl Initiator {
    /// Gets a ticket for `service/host`, and returns the first token for the server. This may ask DNS and the KDC, for as long
    /// as the library wants: about half a minute for each KDC that is silent.
    pub fn begin(
        identity: &Identity,
        service: &str,
        host: &str,
        host_name: HostName,
    ) -> Result<(Self, Vec<u8>), Error> {
        let server = Server { service, host, host_name };
        let first = Self::attempt(identity, server);
        let Tickets::Keytab(keytab) = &identity.tickets else { return first };
        match first.as_ref().map_err(Error::kind) {
            // If a renewal fails, the library hides the cause and does not try again for 30 seconds, unless the cache is empty.
            Err(ErrorKind::Expired) => {
                krb5::destroy_cache(&memory_cache(identity, keytab)?)?;
                Self::attempt(identity, server).map_err(|why| explained(why, identity, keytab))
            }
            _ => first.map_err(|why| explained(why, identity, keytab)),
        }
    }

    fn attempt(identity: &Identity, server: Server<'_>) -> Result<(Self, Vec<u8>), Error> {
        if identity.principal.is_some() {
            return Self::attempt_as(identity.principal.as_deref(), identity, server);
        }
        let first_principals = || FIRST_PRINCIPALS.lock().unwrap_or_else(PoisonError::into_inner);
        let keeps = |first: &str| format!("this command has logged in as {first}, and keeps that principal");
        let known = first_principals().get(&identity.tickets).cloned();
        if let Some(first) = known {
            return Self::attempt_as(Some(&first), identity, server)
                .map_err(|why| Error::new(why.kind(), format!("{why} ({})", keeps(&first))));
        }
        let (initiator, token) = Self::attempt_as(None, identity, server)?;
        let principal = initiator.context.own_principal()?;
        // Another login may have been faster.
        let first = first_principals().entry(identity.tickets.clone()).or_insert_with(|| principal.clone()).clone();
        if first == principal { Ok((initiator, token)) } else { Err(Error::other(keeps(&first))) }
    }

    fn attempt_as(principal: Option<&str>, identity: &Identity, server: Server<'_>) -> Result<(Self, Vec<u8>), Error> {
        let library = Library::get()?;
        let Server { service, host, host_name } = server;
        if host_name == HostName::Given {
            let context = Self::credential(principal, identity)?;
            let target = Name::import(library, &krb5::principal_on(service, host)?, Oid::PRINCIPAL)?;
            let mut initiator = Self { context, target };
            match initiator.step(&[]) {
                Ok(first) => return Ok((initiator, first.token)),
                // The client has no valid tickets at all. A second attempt with a wrong key would count against its account.
                Err(why) if initiator.context.own_principal().is_err() => return Err(why),
                Err(_) => {}
            }
        }
        let context = Self::credential(principal, identity)?;
        let target = Name::import(library, &format!("{service}@{host}"), Oid::HOST_BASED_SERVICE)?;
        let mut initiator = Self { context, target };
        let first = initiator.step(&[])?;
        Ok((initiator, first.token))
    }

    fn credential(principal: Option<&str>, identity: &Identity) -> Result<Context, Error> {
        let library = Library::get()?;
        let name = match principal {
            Some(principal) => Name::import(library, principal, Oid::PRINCIPAL)?,
            None => Name::none(library),
        };
        match &identity.tickets {
            Tickets::OfUser => Context::new(&name, INITIATE, &[]),
            Tickets::Cache(cache) => Context::new(&name, INITIATE, &[(c"ccache", &typed_name("", cache)?)]),
            Tickets::Keytab(keytab) => {
                let cache = memory_cache(identity, keytab)?;
                let keytab = typed_name("FILE:", keytab)?;
                Context::new(&name, INITIATE, &[(c"client_keytab", &keytab), (c"ccache", &cache)])
            }
        }
    }

    /// Takes the server's next token, with which it proves that it has the service's key. This does not ask the KDC.
    pub fn step(&mut self, token: &[u8]) -> Result<Step, Error> {
        self.context.begin_step()?;
        let library = self.context.library;
        let mut output = Output::new(library);
        let mut flags = 0;
        let mut minor = 0;
        // SAFETY: the credential and the name are from the library, and the context is null or in negotiation. The other
        // pointers are valid during the call, or null where the argument is optional.
        let major = unsafe {
            (library.gss_init_sec_context)(
                &mut minor,
                self.context.credential,
                &mut self.context.handle,
                self.target.handle,
                Oid::KERBEROS,
                MUTUAL | SEQUENCE | INTEGRITY,
                0,
                null_mut(),
                &Buffer::of(token),
                null_mut(),
                output.as_mut_ptr(),
                &mut flags,
                null_mut(),
            )
        };
        let step = self.context.end_step(major, minor, &output)?;
        if step.is_complete && flags & MUTUAL == 0 {
            return Err(Error::other("the server has not proved its identity"));
        }
        Ok(step)
    }

    /// Signs a message for the server, without encryption.
    pub fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.context.wrap(message)
    }

    /// Verifies a token of the server, and returns its message.
    pub fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, Error> {
        self.context.unwrap(token)
    }
}

/// Replaces the library's error if the keytab is unreadable or lacks the principal. It would only report an empty cache.
fn explained(why: Error, identity: &Identity, keytab: &Path) -> Error {
    if why.kind() != ErrorKind::Other {
        return why;
    }
    check_keytab(identity, keytab).err().unwrap_or(why)
}

fn check_keytab(identity: &Identity, keytab: &Path) -> Result<(), Error> {
    let principals: BTreeSet<String> = krb5::keytab_keys(keytab)?.into_iter().map(|key| key.principal).collect();
    if principals.is_empty() {
        return Err(Error::new(ErrorKind::Keytab, format!("the keytab {} is empty", keytab.display())));
    }
    let wanted = match &identity.principal {
        None => return Ok(()),
        Some(principal) if principal.contains('@') => principal.clone(),
        Some(principal) => format!("{principal}@{}", krb5::default_realm()?),
    };
    if principals.contains(&wanted) {
        return Ok(());
    }
    let others = Vec::from_iter(principals).join(", ");
    let message = format!("the keytab {} has no key for {wanted}, only for {others}", keytab.display());
    Err(Error::new(ErrorKind::Keytab, message))
}

/// The cache for the tickets of a keytab. The user's own cache is neither read nor changed.
fn memory_cache(identity: &Identity, keytab: &Path) -> Result<CString, Error> {
    typed_name(&format!("MEMORY:chronik {:?} ", identity.principal), keytab)
}
