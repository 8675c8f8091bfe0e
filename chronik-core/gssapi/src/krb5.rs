//! What GSSAPI has no call for: realms, the names of hosts, the content of a keytab, and the removal of a cache.

use crate::context::typed_name;
use crate::error::cause_of;
use crate::library::{Handle, KeytabEntry, Library};
use crate::{Error, ErrorKind};
use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_char};
use std::fs::File;
use std::io::Read;
use std::mem::MaybeUninit;
use std::path::Path;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicU64, Ordering};

/// `KRB5_KT_END`.
const END_OF_KEYTAB: i32 = -1_765_328_202;
/// The first byte of each keytab.
const KEYTAB_TAG: u8 = 5;

/// An entry of a keytab, without the key itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// For example `kafka/host@EXAMPLE.COM`.
    pub principal: String,
    pub version: u32,
    /// The number from IANA's registry: 18 is `aes256-cts-hmac-sha1-96`, 23 is RC4.
    pub encryption_type: i32,
}

impl Key {
    /// Whether its principal is `service/HOST@REALM`. `service` has no character that needs an escape.
    pub fn is_of(&self, service: &str) -> bool {
        let Some(rest) = self.principal.strip_prefix(service).and_then(|it| it.strip_prefix('/')) else { return false };
        let mut characters = rest.chars();
        while let Some(character) = characters.next() {
            match character {
                '@' => return true,
                '/' => return false,
                '\\' => _ = characters.next(),
                _ => {}
            }
        }
        false
    }
}

/// The default realm of `krb5.conf`.
pub fn default_realm() -> Result<String, Error> {
    let krb5 = Krb5::new()?;
    let mut realm = null_mut();
    // SAFETY: the context is valid. After a success, `realm` is a text of the library, which is freed once.
    unsafe {
        krb5.check((krb5.library.krb5_get_default_realm)(krb5.context, &mut realm))?;
        let copy = copy_text(realm);
        (krb5.library.krb5_free_default_realm)(krb5.context, realm);
        Ok(copy)
    }
}

/// A host as it is written in principals.
fn normalized(host: &str) -> String {
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

fn escaped(component: &str) -> String {
    component.replace('\\', r"\\").replace('/', r"\/").replace('@', r"\@")
}

/// The principal of a service on this very host, without DNS. Its realm is from `[domain_realm]` of `krb5.conf`. Otherwise it is
/// empty, and the library begins in the client's realm.
pub(crate) fn principal_on(service: &str, host: &str) -> Result<String, Error> {
    let krb5 = Krb5::new()?;
    let host = normalized(host);
    let name = typed_name("", &host)?;
    let mut realms = null_mut();
    // SAFETY: the context and the name are valid. After a success, `realms` is a list of texts that ends with null, and is freed
    // once.
    let realm = unsafe {
        krb5.check((krb5.library.krb5_get_host_realm)(krb5.context, name.as_ptr(), &mut realms))?;
        let first = if (*realms).is_null() { String::new() } else { copy_text(*realms) };
        (krb5.library.krb5_free_host_realm)(krb5.context, realms);
        first
    };
    Ok(format!("{}/{}@{}", escaped(service), escaped(&host), escaped(&realm)))
}

/// Whether [`crate::HostName::Canonical`] is another name than the given one. This may ask DNS.
pub fn has_other_canonical_name(host: &str) -> Result<bool, Error> {
    let krb5 = Krb5::new()?;
    let name = typed_name("", host)?;
    let mut text = null_mut();
    // SAFETY: the context and the name are valid. After a success, `text` is a text of the library, which is freed once.
    unsafe {
        krb5.check((krb5.library.krb5_expand_hostname)(krb5.context, name.as_ptr(), &mut text))?;
        let canonical = copy_text(text);
        (krb5.library.krb5_free_string)(krb5.context, text);
        Ok(canonical != normalized(host))
    }
}

/// The entries of a keytab, in the order of the file.
pub fn keytab_keys(keytab: &Path) -> Result<Vec<Key>, Error> {
    read_keytab(&Krb5::new()?, keytab, None)
}

/// `copy` gets the keys of its service.
fn read_keytab(krb5: &Krb5, keytab: &Path, copy: Option<&ServiceKeytab<'_>>) -> Result<Vec<Key>, Error> {
    let name = typed_name("FILE:", keytab)?;
    let mut handle = null_mut();
    // SAFETY: the context and the name are valid. After a success, `handle` is a keytab, which is closed once.
    let keys = unsafe {
        krb5.check((krb5.library.krb5_kt_resolve)(krb5.context, name.as_ptr(), &mut handle))?;
        let keys = krb5.keys(handle, copy);
        (krb5.library.krb5_kt_close)(krb5.context, handle);
        keys
    };
    keys.map_err(|why| {
        let what = wrong_content(keytab).map_or_else(|| format!("cannot be read: {why}"), str::to_owned);
        why.reworded(ErrorKind::Keytab, format!("the keytab {} {what}", keytab.display()))
    })
}

/// A keytab in memory with the keys of one service. The library frees it when its last user has closed it.
pub(crate) struct ServiceKeytab<'a> {
    krb5: Krb5,
    handle: Handle,
    service: &'a str,
    /// No other keytab of the process has it.
    pub name: CString,
}

impl<'a> ServiceKeytab<'a> {
    /// Copies the keys of `service` from a file, and lists them. Fails if there are none.
    pub fn read(file: &Path, service: &'a str) -> Result<(Self, Vec<Key>), Error> {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        let name = typed_name("MEMORY:chronik-", CREATED.fetch_add(1, Ordering::Relaxed).to_string())?;
        let krb5 = Krb5::new()?;
        let mut handle = null_mut();
        // SAFETY: the context and the name are valid. After a success, `handle` is a keytab, which the drop closes.
        krb5.check(unsafe { (krb5.library.krb5_kt_resolve)(krb5.context, name.as_ptr(), &mut handle) })?;
        let keytab = Self { krb5, handle, service, name };
        let all = read_keytab(&keytab.krb5, file, Some(&keytab))?;
        let (own, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|key| key.is_of(service));
        if !own.is_empty() {
            return Ok((keytab, own));
        }
        let others = Vec::from_iter(BTreeSet::from_iter(others.into_iter().map(|key| key.principal))).join(", ");
        let only = if others.is_empty() { others } else { format!(", only for {others}") };
        Err(Error::new(ErrorKind::Keytab, format!("the keytab {} has no key for {service}/HOST{only}", file.display())))
    }
}

impl Drop for ServiceKeytab<'_> {
    fn drop(&mut self) {
        // SAFETY: the keytab is open, and is not used again.
        unsafe { (self.krb5.library.krb5_kt_close)(self.krb5.context, self.handle) };
    }
}

/// The library reports an unsupported version for an empty file, and for any other file that is no keytab.
fn wrong_content(keytab: &Path) -> Option<&'static str> {
    let mut first = [0];
    match File::open(keytab).and_then(|mut file| file.read(&mut first)).ok()? {
        0 => Some("is empty"),
        _ if first == [KEYTAB_TAG] => None,
        _ => Some("does not have the format of a keytab"),
    }
}

pub(crate) fn destroy_cache(name: &CStr) -> Result<(), Error> {
    let krb5 = Krb5::new()?;
    let mut cache = null_mut();
    // SAFETY: the context and the name are valid. After a success, `cache` is a handle, which the second call consumes.
    unsafe {
        krb5.check((krb5.library.krb5_cc_resolve)(krb5.context, name.as_ptr(), &mut cache))?;
        krb5.check((krb5.library.krb5_cc_destroy)(krb5.context, cache))
    }
}

/// # Safety
/// `text` ends with a zero byte.
unsafe fn copy_text(text: *const c_char) -> String {
    // SAFETY: the caller guarantees it.
    unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned()
}

/// A context of libkrb5, with the settings of `krb5.conf`.
struct Krb5 {
    library: &'static Library,
    context: Handle,
}

impl Krb5 {
    fn new() -> Result<Self, Error> {
        let mut krb5 = Self { library: Library::get()?, context: null_mut() };
        // SAFETY: the pointer is valid during the call. After a failure, the context is null.
        let code = unsafe { (krb5.library.krb5_init_context)(&mut krb5.context) };
        krb5.check(code).map_err(|why| why.reworded(ErrorKind::Other, format!("krb5.conf cannot be used: {why}")))?;
        Ok(krb5)
    }

    fn check(&self, code: i32) -> Result<(), Error> {
        if code == 0 {
            return Ok(());
        }
        let cause = cause_of(code);
        // SAFETY: both calls accept a null context. The message is never null, and is freed once.
        unsafe {
            let message = (self.library.krb5_get_error_message)(self.context, code);
            let copy = copy_text(message);
            (self.library.krb5_free_error_message)(self.context, message);
            Err(Error::other(copy).with_code(cause))
        }
    }

    /// # Safety
    /// `keytab` is an open keytab of this context.
    unsafe fn keys(&self, keytab: Handle, copy: Option<&ServiceKeytab<'_>>) -> Result<Vec<Key>, Error> {
        let mut cursor = null_mut();
        // SAFETY: the caller guarantees the keytab.
        self.check(unsafe { (self.library.krb5_kt_start_seq_get)(self.context, keytab, &mut cursor) })?;
        let mut keys = Vec::new();
        let ended = loop {
            // SAFETY: the cursor belongs to this keytab, and has not been ended.
            match unsafe { self.next_key(keytab, &mut cursor, copy) } {
                Ok(Some(key)) => keys.push(key),
                ended => break ended,
            }
        };
        // SAFETY: as above. The cursor is not used again.
        unsafe { (self.library.krb5_kt_end_seq_get)(self.context, keytab, &mut cursor) };
        ended.map(|_| keys)
    }

    /// # Safety
    /// `cursor` is an open cursor of `keytab`.
    unsafe fn next_key(
        &self,
        keytab: Handle,
        cursor: &mut Handle,
        copy: Option<&ServiceKeytab<'_>>,
    ) -> Result<Option<Key>, Error> {
        let mut entry = MaybeUninit::<KeytabEntry>::zeroed();
        // SAFETY: the caller guarantees the keytab and the cursor.
        let code = unsafe { (self.library.krb5_kt_next_entry)(self.context, keytab, entry.as_mut_ptr(), cursor) };
        if code == END_OF_KEYTAB {
            return Ok(None);
        }
        self.check(code)?;
        // SAFETY: the library has filled the entry. Its content is freed once, after its last use.
        unsafe {
            let mut entry = entry.assume_init();
            let key = self.take(&mut entry, copy);
            (self.library.krb5_free_keytab_entry_contents)(self.context, &mut entry);
            key.map(Some)
        }
    }

    /// Describes an entry, and adds it to `copy` if it is of that service.
    ///
    /// # Safety
    /// The library has filled `entry`.
    unsafe fn take(&self, entry: &mut KeytabEntry, copy: Option<&ServiceKeytab<'_>>) -> Result<Key, Error> {
        let mut text = null_mut();
        // SAFETY: the caller guarantees the entry. After a success, `text` is a text of the library, which is freed once.
        let principal = unsafe {
            self.check((self.library.krb5_unparse_name)(self.context, entry.principal, &mut text))?;
            let principal = copy_text(text);
            (self.library.krb5_free_unparsed_name)(self.context, text);
            principal
        };
        let key = Key { principal, version: entry.version, encryption_type: entry.key.encryption_type };
        if let Some(copy) = copy.filter(|copy| key.is_of(copy.service)) {
            // SAFETY: the keytab is open, and the call copies the entry.
            self.check(unsafe { (self.library.krb5_kt_add_entry)(self.context, copy.handle, entry) })?;
        }
        Ok(key)
    }
}

impl Drop for Krb5 {
    fn drop(&mut self) {
        if !self.context.is_null() {
            // SAFETY: the context is from the library, and is not used again.
            unsafe { (self.library.krb5_free_context)(self.context) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_principal_with_the_service_and_one_host_is_of_the_service() {
        let is_of_kafka =
            |principal: &str| Key { principal: principal.into(), version: 1, encryption_type: 18 }.is_of("kafka");
        for principal in ["kafka/a.example@R", r"kafka/a\/b@R", "kafka/a@R/S"] {
            assert!(is_of_kafka(principal), "{principal}");
        }
        for principal in
            ["kafka@R", "kafka2/a@R", "Kafka/a@R", "HTTP/kafka@R", "kafka/a/b@R", r"kafka/a\@R/b@R", r"kafka\/a@R"]
        {
            assert!(!is_of_kafka(principal), "{principal}");
        }
    }

    #[test]
    fn a_host_cannot_choose_a_component_or_a_realm() {
        assert_eq!(escaped(&normalized(r"A/b\@R.")), r"a\/b\\\@r");
    }
}
