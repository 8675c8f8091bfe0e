//! The key for records on the page. With authorization, it is also the credential of an admin endpoint that has no token.
//!
//! With `admin.records = "local"`, only browsers on the broker's machine see records. The address of a client does not prove
//! where it is: a proxy on that machine forwards requests of others, and nothing in them has to show it. So browsers also need a
//! key that only users have who can read the broker's data.
//!
//! The link that the broker prints at its start contains the key behind `#`. Browsers do not send this part of an address, so
//! the key is in no log of a proxy. The script of the page keeps it and sends it in the header [`HEADER`].

use chronik_node::assemble::state_files::replace_with_mode;
use chronik_replicas::engines::state_files::PAGE_KEY as FILE;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use subtle::ConstantTimeEq;

/// The header that contains the key.
pub const HEADER: &str = "x-chronik-key";
/// The length of a key: 16 random bytes in hexadecimal digits.
const DIGITS: usize = 32;

/// A key, and the file that it is in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PageKey {
    text: String,
    /// `None` if the key is valid only until the process ends.
    pub file: Option<PathBuf>,
}

impl PageKey {
    /// Reads the key from the data directory, so that it stays the same after a restart. If there is none, makes one. A broker
    /// without a directory, or whose directory cannot be written to, keeps it in memory.
    pub fn open(directory: Option<&Path>) -> Self {
        let bytes = chronik_runtime::random::identity();
        let text = chronik_core::text::hex(bytes.iter());
        let Some(directory) = directory else { return Self { text, file: None } };
        if let Some(text) = read(directory) {
            return Self { text, file: Some(directory.join(FILE)) };
        }
        match replace_with_mode(&directory.join(FILE), format!("{text}\n").as_bytes(), 0o600) {
            Ok(()) => Self { text, file: Some(directory.join(FILE)) },
            Err(why) => {
                tracing::warn!(
                    "the link to the page with records is valid only until this process ends: {} cannot be written: {why}",
                    directory.join(FILE).display()
                );
                Self { text, file: None }
            }
        }
    }

    /// Whether a client has sent this key.
    pub fn matches(&self, sent: &[u8]) -> bool {
        self.text.as_bytes().ct_eq(sent).into()
    }

    /// The part of the link that contains the key.
    pub fn fragment(&self) -> String {
        fragment(&self.text)
    }
}

fn fragment(text: &str) -> String {
    format!("#key={text}")
}

/// The part of the link that contains the key of the broker with this data directory, if it needs one.
pub fn fragment_in(directory: &Path) -> Option<String> {
    read(directory).map(|text| fragment(&text))
}

/// `None` if there is no whole key, or if other users could have read it.
fn read(directory: &Path) -> Option<String> {
    let file = directory.join(FILE);
    let is_private = fs::metadata(&file).ok()?.permissions().mode() & 0o077 == 0;
    let text = fs::read_to_string(file).ok()?.trim().to_owned();
    let is_whole = text.len() == DIGITS && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    (is_private && is_whole).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_kept_in_a_file_that_only_the_brokers_user_can_read() {
        let home = tempfile::tempdir().expect("a directory");
        let file = home.path().join(FILE);
        let key = PageKey::open(Some(home.path()));
        assert_eq!(key.file.as_deref(), Some(file.as_path()));
        assert_eq!(fs::metadata(&file).expect("written").permissions().mode() & 0o777, 0o600);
        assert!(key.matches(key.text.as_bytes()) && !key.matches(b"") && !key.matches(&[b'0'; DIGITS]));
        assert_eq!(PageKey::open(Some(home.path())), key, "a restart changes the link");
        assert_eq!(fragment_in(home.path()), Some(key.fragment()));

        // Others may have read it, or a full disk has cut it off.
        fs::set_permissions(&file, PermissionsExt::from_mode(0o640)).expect("changed");
        let second = PageKey::open(Some(home.path()));
        assert_ne!(second.text, key.text);
        fs::write(&file, &second.text[..7]).expect("written");
        let third = PageKey::open(Some(home.path()));
        assert!(third.text != second.text && third.text.len() == DIGITS);
    }

    #[test]
    fn a_broker_that_cannot_write_the_file_has_a_key_nevertheless() {
        let home = tempfile::tempdir().expect("a directory");
        let missing = PageKey::open(Some(&home.path().join("missing")));
        let without = PageKey::open(None);
        assert_eq!((missing.file, without.file), (None, None));
        assert!(missing.text.len() == DIGITS && missing.text != without.text);
    }
}
