//! Verifier files: a user with what verifies its password, for the first start of a cluster. The password itself is not
//! in the file.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_admin::failure::Failure;
use chronik_core::metadata::controller::FirstUser;
use chronik_core::security::{ITERATIONS_MAX, ITERATIONS_MIN, ScramCredential, ScramMechanism};
use chronik_core::text;
use serde::{Deserialize, Serialize};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Verifier {
    user: String,
    /// Whether the user may do everything.
    #[serde(rename = "super")]
    is_super: bool,
    credentials: Vec<Stored>,
}

/// Byte fields are in base64.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    mechanism: String,
    salt: String,
    iterations: u32,
    stored_key: String,
    server_key: String,
}

/// Writes a file that only its owner can read. An existing file is kept, since a cluster may need it.
pub(super) fn write(path: &Path, user: &FirstUser) -> Result<(), Failure> {
    let stored = |(mechanism, credential): &(ScramMechanism, ScramCredential)| Stored {
        mechanism: mechanism.name().into(),
        salt: BASE64_STANDARD.encode(&credential.salt),
        iterations: credential.iterations,
        stored_key: BASE64_STANDARD.encode(&credential.stored_key),
        server_key: BASE64_STANDARD.encode(&credential.server_key),
    };
    let credentials = user.credentials.iter().map(stored).collect();
    let verifier = Verifier { user: user.name.clone(), is_super: user.is_super, credentials };
    let text = serde_json::to_string_pretty(&verifier).map_err(|why| Failure::failed(why.to_string()))? + "\n";
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
    written.map_err(|why| Failure::failed(format!("cannot write {}: {why}", path.display())))
}

/// Reads a file of [`write()`].
pub fn read(path: &Path) -> Result<FirstUser, Failure> {
    let text = fs::File::open(path)
        .and_then(text::read_file)
        .map_err(|why| Failure::usage(format!("cannot read {}: {why}", path.display())))?;
    parse(&text).map_err(|why| {
        Failure::usage(format!("{} is no verifier file: {why}\n  `chronik user create` makes one.", path.display()))
    })
}

fn parse(text: &[u8]) -> Result<FirstUser, String> {
    let verifier: Verifier = serde_json::from_slice(text::without_bom(text)).map_err(|why| why.to_string())?;
    if verifier.user.is_empty() || verifier.credentials.is_empty() {
        return Err("it has no user, or no credential".into());
    }
    chronik_admin::values::check_length(verifier.user.as_bytes())?;
    chronik_admin::user::plan::check_name(&verifier.user, true, verifier.is_super)
        .map_err(|why| why.text().to_owned())?;
    let credentials = verifier.credentials.into_iter().map(|stored| {
        let known = ScramMechanism::ALL.into_iter().find(|known| known.name() == stored.mechanism);
        let mechanism = known.ok_or_else(|| format!("there is no mechanism {:?}", stored.mechanism))?;
        let bytes = |text: &str| BASE64_STANDARD.decode(text).map_err(|why| why.to_string());
        let credential = ScramCredential {
            salt: bytes(&stored.salt)?,
            iterations: stored.iterations,
            stored_key: bytes(&stored.stored_key)?,
            server_key: bytes(&stored.server_key)?,
        };
        let has_size = |key: &Vec<u8>| key.len() == mechanism.key_bytes();
        let is_valid = has_size(&credential.stored_key)
            && has_size(&credential.server_key)
            && !credential.salt.is_empty()
            && (ITERATIONS_MIN..=ITERATIONS_MAX).contains(&credential.iterations);
        if is_valid { Ok((mechanism, credential)) } else { Err(format!("{} is incomplete", stored.mechanism)) }
    });
    let credentials = credentials.collect::<Result<_, String>>()?;
    Ok(FirstUser { name: verifier.user, is_super: verifier.is_super, credentials })
}

#[cfg(test)]
mod tests {
    use super::super::credentials;
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_verifier_file_is_private_and_has_no_password() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("admin.json");
        let credentials = credentials("hunter2", &ScramMechanism::ALL, ITERATIONS_MIN).expect("hashed");
        let user = FirstUser { name: "admin".into(), is_super: true, credentials };
        write(&path, &user).expect("written");
        assert_eq!(read(&path).expect("valid"), user);
        assert_eq!(fs::metadata(&path).expect("there").permissions().mode() & 0o777, 0o600);
        assert!(!fs::read_to_string(&path).expect("text").contains("hunter2"));
        assert!(write(&path, &user).is_err(), "an existing file is kept");
    }

    #[test]
    fn incomplete_files_are_refused() {
        for wrong in ["", "{}", r#"{"user":"a","super":true,"credentials":[]}"#] {
            assert!(parse(wrong.as_bytes()).is_err(), "{wrong}");
        }
        let stored = |mechanism: &str, iterations: u32| {
            let credential = format!(
                r#"{{"mechanism":"{mechanism}","salt":"AA==","iterations":{iterations},"stored_key":"AA==","server_key":"AA=="}}"#
            );
            parse(format!(r#"{{"user":"a","super":true,"credentials":[{credential}]}}"#).as_bytes())
        };
        assert!(stored("SCRAM-SHA-1", 4_096).expect_err("unknown").contains("SCRAM-SHA-1"));
        assert!(stored("SCRAM-SHA-256", 4_096).expect_err("short keys").contains("incomplete"));
    }

    #[test]
    fn a_name_that_no_request_can_hold_is_refused() {
        let stored = r#"{"mechanism":"","salt":"","iterations":1,"stored_key":"","server_key":""}"#;
        let text = format!(r#"{{"user":"{}","super":true,"credentials":[{stored}]}}"#, "a".repeat(40_000));
        assert!(parse(text.as_bytes()).is_err_and(|why| why.contains("too long")));
    }
}
