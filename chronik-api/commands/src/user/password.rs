//! Reads passwords: from a terminal without showing them, from standard input, or from a file. Never from an argument,
//! which other users of the machine could see.

use crate::output::Failure;
use chronik_client::security::{self, BadSecurity};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::path::Path;

/// The longest password. SASL demands 255 bytes.
const PASSWORD_BYTES_MAX: u64 = 4_096;

/// Reads a new password. `file` is `-` for standard input.
pub(super) fn read(file: Option<&Path>, user: &str) -> Result<String, Failure> {
    let failed = |from: &str, why: io::Error| Failure::failed(format!("cannot read the password from {from}: {why}"));
    let all = |input: &mut dyn Read, from: &str| -> Result<String, Failure> {
        let mut content = Vec::new();
        // One more byte shows that the password is too long.
        input.take(PASSWORD_BYTES_MAX + 1).read_to_end(&mut content).map_err(|why| failed(from, why))?;
        let password = security::password(&content, from).map_err(|BadSecurity(why)| Failure::failed(why))?;
        Ok(password.reveal().to_owned())
    };
    let password = match file.filter(|file| *file != Path::new("-")) {
        Some(path) => {
            let from = path.display().to_string();
            all(&mut File::open(path).map_err(|why| failed(&from, why))?, &from)?
        }
        None if file.is_none() && io::stdin().is_terminal() => {
            let password = ask(&format!("New password of {user}: ")).map_err(|why| failed("the terminal", why))?;
            if ask("Again: ").map_err(|why| failed("the terminal", why))? != password {
                return Err(Failure::failed("the passwords differ"));
            }
            password
        }
        None => all(&mut io::stdin().lock(), "standard input")?,
    };
    if password.len() as u64 > PASSWORD_BYTES_MAX {
        return Err(Failure::failed(format!("the password is longer than {PASSWORD_BYTES_MAX} bytes")));
    }
    if password.is_empty() || password.contains('\0') {
        return Err(Failure::failed("the password is empty or contains a null character"));
    }
    Ok(password)
}

fn first_line(input: &mut dyn BufRead) -> io::Result<String> {
    let mut line = String::new();
    input.take(PASSWORD_BYTES_MAX + 1).read_line(&mut line)?;
    line.truncate(line.trim_end_matches(['\n', '\r']).len());
    Ok(line)
}

/// Shows typed characters again when dropped.
struct Hidden(Termios);

impl Hidden {
    fn begin() -> io::Result<Self> {
        let modes = tcgetattr(io::stdin())?;
        let mut hiding = modes.clone();
        hiding.local_modes.remove(LocalModes::ECHO);
        hiding.local_modes.insert(LocalModes::ECHONL);
        tcsetattr(io::stdin(), OptionalActions::Flush, &hiding)?;
        Ok(Self(modes))
    }
}

impl Drop for Hidden {
    fn drop(&mut self) {
        // There is nothing left to do if the terminal is gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

fn ask(prompt: &str) -> io::Result<String> {
    let _hidden = Hidden::begin()?;
    write!(io::stderr(), "{prompt}")?;
    io::stderr().flush()?;
    first_line(&mut io::stdin().lock())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_whole_file_without_the_last_line_end() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let password = |content: &str| {
            std::fs::write(file.path(), content).expect("written");
            read(Some(file.path()), "alice").ok()
        };
        assert_eq!(password("a b \r\n").as_deref(), Some("a b "));
        assert_eq!(password("one\ntwo").as_deref(), Some("one\ntwo"));
        let longest = "x".repeat(PASSWORD_BYTES_MAX as usize);
        assert_eq!(password(&longest), Some(longest.clone()));
        for wrong in ["", "\n", "a\0b", &(longest + "x")] {
            assert_eq!(password(wrong), None);
        }
    }
}
