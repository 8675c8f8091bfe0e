//! Builds the storage plug-in in plain C, `plain.c` in this directory, for tests. The engine contains no Rust code.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles the plug-in into `directory` and returns its path.
///
/// # Errors
/// If there is no C compiler named `cc`, or if it fails; it prints its own messages to standard error.
pub fn build(directory: &Path) -> io::Result<PathBuf> {
    compile(&Path::new(env!("CARGO_MANIFEST_DIR")).join("plain.c"), directory)
}

/// Compiles a C source file to a plug-in with the same name.
///
/// # Errors
/// As for [`build`].
pub fn compile(source: &Path, directory: &Path) -> io::Result<PathBuf> {
    let include = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../abi/include");
    let into = directory.join(source.file_name().unwrap_or_default()).with_extension("so");
    let compiled = Command::new("cc")
        .args(["-std=c23", "-O2", "-Wall", "-Wextra", "-Werror", "-fPIC", "-shared", "-fvisibility=hidden", "-I"])
        .arg(include)
        .arg(source)
        .args(["-pthread", "-o"])
        .arg(&into)
        .status()?;
    if compiled.success() {
        Ok(into)
    } else {
        Err(io::Error::other(format!("cc does not compile {}", source.display())))
    }
}
