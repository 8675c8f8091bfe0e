//! Reads passwords: from a terminal without showing them, from standard input, or from a file. Never from an argument,
//! which other users of the machine could see.

use chronik_admin::failure::Failure;
use chronik_admin::user::{PASSWORD_BYTES_MAX, check_password};
use chronik_client::security::{self, BadSecurity, Secret};
use chronik_core::text;
use chronik_wire::printable;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};
use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;

pub fn of_file(path: &Path) -> Result<Secret, BadSecurity> {
    decode(File::open(path).and_then(text::read_file), &path.display().to_string())
}

fn decode(content: io::Result<Vec<u8>>, from: &str) -> Result<Secret, BadSecurity> {
    let content = content.map_err(|why| BadSecurity(format!("cannot read the password from {from}: {why}")))?;
    security::password(&content, from)
}

/// Asks for the password of a login. Fails if standard error is no terminal, so that scripts do not wait.
pub fn ask(user: &str, addresses: &str) -> Result<Secret, BadSecurity> {
    // Standard input may have the records for `produce`.
    let terminal = if io::stdin().is_terminal() { standard_input() } else { File::open("/dev/tty") };
    match terminal {
        Ok(terminal) if io::stderr().is_terminal() => {
            prompt(&terminal, &format!("Password of {user} at {addresses}: "))
        }
        _ => Err(BadSecurity(format!(
            "user {user} needs a password, and there is no terminal to ask for it: add --password-file FILE"
        ))),
    }
}

/// Reads a new password. `file` is `-` for standard input.
pub fn new(file: Option<&Path>, user: &str) -> Result<String, Failure> {
    let password = match file.filter(|file| *file != Path::new("-")) {
        Some(path) => of_file(path),
        None if file.is_none() && io::stdin().is_terminal() => ask_twice(user),
        None => decode(text::read_file(io::stdin()), "standard input"),
    };
    let password = password.map_err(|BadSecurity(why)| Failure::failed(why))?.reveal().to_owned();
    check_password(&password)?;
    Ok(password)
}

fn ask_twice(user: &str) -> Result<Secret, BadSecurity> {
    let terminal = standard_input().map_err(|why| BadSecurity(format!("cannot use the terminal: {why}")))?;
    let password = prompt(&terminal, &format!("New password of {user}: "))?;
    if prompt(&terminal, "Again: ")? == password {
        Ok(password)
    } else {
        Err(BadSecurity("the passwords differ".into()))
    }
}

/// Standard input without its buffer, which would take the lines behind a password.
fn standard_input() -> io::Result<File> {
    io::stdin().as_fd().try_clone_to_owned().map(File::from)
}

fn prompt(terminal: &File, question: &str) -> Result<Secret, BadSecurity> {
    decode(hidden_line(terminal, question), "the terminal")
}

/// Reads a line without showing it.
fn hidden_line(mut terminal: &File, question: &str) -> io::Result<Vec<u8>> {
    let modes = tcgetattr(terminal)?;
    let mut hiding = modes.clone();
    hiding.local_modes.remove(LocalModes::ECHO | LocalModes::ECHONL | LocalModes::ISIG);
    hiding.local_modes.insert(LocalModes::ICANON);
    // Ctrl-C ends the line instead of the process, so that the terminal gets its modes back.
    hiding.special_codes[SpecialCodeIndex::VEOL] = modes.special_codes[SpecialCodeIndex::VINTR];
    tcsetattr(terminal, OptionalActions::Flush, &hiding)?;
    let mut line = vec![0; PASSWORD_BYTES_MAX + 1];
    let read = write!(io::stderr(), "{}", printable(question)).and_then(|()| terminal.read(&mut line));
    tcsetattr(terminal, OptionalActions::Now, &modes)?;
    writeln!(io::stderr())?;
    line.truncate(read?);
    if line.ends_with(b"\n") { Ok(line) } else { Err(io::Error::other("the input was cancelled")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_whole_file_without_the_last_line_end() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let password = |content: &str| {
            std::fs::write(file.path(), content).expect("written");
            new(Some(file.path()), "alice").ok()
        };
        assert_eq!(password("a b \r\n").as_deref(), Some("a b "));
        assert_eq!(password("one\ntwo").as_deref(), Some("one\ntwo"));
        let longest = "x".repeat(PASSWORD_BYTES_MAX);
        assert_eq!(password(&longest), Some(longest.clone()));
        for wrong in ["", "\n", "a\0b", &(longest + "x")] {
            assert_eq!(password(wrong), None);
        }
    }
}
