//! Removes secrets from the free text of a bundle: log lines and the status. Such text may quote an error of a plug-in or of an
//! object store, which may quote what it was given.
//!
//! Everything that this process was given counts as secret, unless the bundle shows it as a configuration anyway: the hidden
//! values of the configuration, the contents of its files with credentials, and the values of all variables of the environment.
//! Log lines outlive a reload and a change of a file, so earlier values stay secret.

use chronik_config::Config;
use chronik_config::shareable::{HIDDEN, Shareable};
use chronik_runtime::lock;
use serde_json::Value;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Mutex;

/// Shorter texts are parts of ordinary words and numbers.
const SECRET_BYTES_MIN: usize = 6;
/// The variables that describe the process.
const PLAIN_VARIABLES: [&str; 10] =
    ["HOME", "HOSTNAME", "LANG", "LOGNAME", "OLDPWD", "PATH", "PWD", "SHELL", "TERM", "USER"];
/// The variables that name a file with credentials for an object store.
const FILE_VARIABLES: [&str; 4] = [
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AZURE_FEDERATED_TOKEN_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
];
/// What ends a URL in a text.
const URL_ENDS: [char; 4] = [' ', '\n', '"', '>'];
/// Enough for tens of thousands of reloads with new passwords.
const GIVEN_BYTES_MAX: usize = 32 << 20;

/// The secrets so far; `None` beyond their bound. Like the log, they belong to the process.
static GIVEN: Mutex<Option<BTreeSet<String>>> = Mutex::new(Some(BTreeSet::new()));

/// Keeps the secrets of a configuration out of all later bundles. Call it before the configuration is used. Reads files.
pub fn record_secrets(config: &Config) {
    let files = [&config.admin.token_file, &config.admin.metrics_token_file, &config.remote.credentials_file];
    let read = |path: PathBuf| std::fs::File::open(path).and_then(chronik_core::text::read_file).ok();
    let named = std::env::vars_os().filter(|(name, _)| FILE_VARIABLES.iter().any(|known| name == known));
    let files = files.into_iter().chain(config.http.webhooks.iter().map(|webhook| &webhook.secret_file));
    let files = files.flatten().cloned().chain(named.map(|(_, path)| PathBuf::from(path)));
    // A pipe can be read only once.
    let files = files.filter(|path| path.is_file()).filter_map(read);
    let mut values = config.shareable().hidden;
    values.extend(files.map(|it| String::from_utf8_lossy(&it).into_owned()));
    let mut given = lock(&GIVEN);
    if let Some(all) = given.as_mut() {
        all.extend(values);
        if all.iter().map(String::len).sum::<usize>() > GIVEN_BYTES_MAX {
            *given = None;
        }
    }
}

pub(super) struct Secrets {
    /// The texts to remove, the longest first.
    all: Vec<String>,
    /// The configuration, as the bundle shows it.
    shown: String,
}

impl Secrets {
    /// Reads files.
    pub fn of_process(config: &Config, shareable: &Shareable) -> io::Result<Self> {
        record_secrets(config);
        let too_many = || io::Error::other("it was given too many secrets to remove them all: restart it");
        let given = lock(&GIVEN).clone().ok_or_else(too_many)?;
        let variables = std::env::vars_os().filter(|(name, _)| !PLAIN_VARIABLES.iter().any(|plain| name == plain));
        let variables = variables.map(|(_, value)| value.to_string_lossy().into_owned());
        Ok(Self::new(&shareable.text, given.into_iter().collect(), variables.collect()))
    }

    /// Each part of `values` is secret. Of `variables`, lists like `broker,controller` are only as a whole.
    fn new(shown: &str, values: Vec<String>, variables: Vec<String>) -> Self {
        let structured = variables.iter().filter(|value| value.contains(['=', '"', '@', '?']));
        let all = values.iter().chain(structured).flat_map(|value| parts(value));
        let all = all.chain(values.iter().chain(&variables).map(|value| value.trim()));
        let mut all: Vec<&str> = all.filter(|text| text.len() >= SECRET_BYTES_MIN && !shown.contains(text)).collect();
        all.sort_unstable_by_key(|text| (Reverse(text.len()), *text));
        all.dedup();
        Self { all: all.into_iter().map(str::to_owned).collect(), shown: shown.to_owned() }
    }

    pub fn remove(&self, text: &str) -> String {
        let mut text = without_credentials_of_urls(text);
        for secret in &self.all {
            if text.contains(secret) {
                text = text.replace(secret, HIDDEN);
            }
        }
        for secret in &self.all {
            self.remove_beginnings(secret, &mut text);
        }
        text
    }

    /// A long error may have been cut in the middle of a secret.
    fn remove_beginnings(&self, secret: &str, text: &mut String) {
        let (start, mut from) = (&secret[..secret.ceil_char_boundary(SECRET_BYTES_MIN)], 0);
        while let Some(at) = text[from..].find(start).map(|at| from + at) {
            let same = text[at..].chars().zip(secret.chars()).take_while(|(one, other)| one == other);
            from = at + same.map(|(one, _)| one.len_utf8()).sum::<usize>();
            // The first item of a list is an ordinary word, or a secret of its own.
            let is_item = secret[from - at..].starts_with(',');
            if !is_item && !text[from..].starts_with(char::is_alphanumeric) && !self.shown.contains(&text[at..from]) {
                text.replace_range(at..from, HIDDEN);
                from = at + HIDDEN.len();
            }
        }
    }

    pub(crate) fn remove_in(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.remove(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.remove_in(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.remove_in(field)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

/// The values in options, JSON, a URL or lines of `NAME=value`.
fn parts(text: &str) -> Vec<&str> {
    let is_url = text.contains("://");
    let is_separator = |c: char| c.is_whitespace() || ",;:&?@#\"'\\{}[]".contains(c) || is_url && c == '/';
    let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphabetic() || b"_.-".contains(&byte));
    // Base64 ends with equals signs.
    let words = text.split(is_separator).map(|word| word.trim_end_matches('='));
    words.map(|word| word.split_once('=').filter(|(name, _)| is_name(name)).map_or(word, |(_, value)| value)).collect()
}

/// Hides the URLs that have a user or parameters.
fn without_credentials_of_urls(mut text: &str) -> String {
    let mut clean = String::new();
    while let Some(at) = text.find("://") {
        let (before, rest) = text.split_at(at + "://".len());
        let (url, after) = rest.split_at(rest.find(URL_ENDS).unwrap_or(rest.len()));
        clean.extend([before, if url.contains(['@', '?']) { HIDDEN } else { url }]);
        text = after;
    }
    clean + text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_of_a_secret_is_removed_and_ordinary_words_stay() {
        let values =
            ["engine=segment password=first1,key=c2Vj/mV0==", "{\"token\": \"second2\"}", "https://u:third3@h/fourth4"];
        let variables = ["broker,controller", "Module required password=\"fifth5\";", "sixth 6"];
        let secrets = Secrets::new(
            "storage.engine = \"segment\"",
            values.map(String::from).into(),
            variables.map(String::from).into(),
        );
        for secret in ["first1", "c2Vj/mV0", "second2", "third3", "fourth4", "fifth5", "sixth 6"] {
            assert_eq!(secrets.remove(&format!("bad {secret}.")), "bad (hidden).", "{secret}");
        }
        assert_eq!(secrets.remove("(cut after c2Vj/m) c2Vj/mix"), "(cut after (hidden)) c2Vj/mix");
        let plain = "the broker has a segment at http://host:1/path";
        assert_eq!(secrets.remove(plain), plain);
        assert_eq!(secrets.remove("at s3://a:b@c and http://d?e=f."), "at s3://(hidden) and http://(hidden)");
    }
}
