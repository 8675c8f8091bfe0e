//! `chronik serve --options-file`: options of one node, where all nodes have the same command line and there is no shell.

use chronik_core::text;
use std::ffi::OsString;
use std::fs::File;
use std::path::Path;

/// The options in a file.
pub(super) fn read(path: &Path) -> Result<Vec<OsString>, String> {
    let failed = |why: String| format!("--options-file {}: {why}", path.display());
    let bytes = File::open(path).and_then(text::read_file).map_err(|why| failed(why.to_string()))?;
    let text =
        text::decode(&bytes).and_then(|file| file.with_comments(&['#'])).map_err(|why| failed(why.to_string()))?;
    parse(&text, &|name| std::env::var(name).ok()).map_err(failed)
}

/// Skips empty lines and comments.
fn parse(text: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<Vec<OsString>, String> {
    let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let option = |(number, line): (usize, &str)| {
        let name = line.split('=').next().unwrap_or_default();
        if !name.starts_with("--") || name.contains(char::is_whitespace) {
            return Err(format!("line {number} is no option: write --NAME or --NAME=VALUE"));
        }
        expand(line, variable).map(OsString::from).map_err(|why| format!("line {number} {why}"))
    };
    lines.map(option).collect()
}

fn expand(mut rest: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut expanded = String::new();
    while let Some((before, after)) = rest.split_once('$') {
        expanded.push_str(before);
        if let Some(inside) = after.strip_prefix('{') {
            let (name, behind) = inside.split_once('}').ok_or("has ${ without }: write $$ for $")?;
            let value = variable(name).filter(|value| !value.is_empty());
            expanded +=
                &value.ok_or_else(|| format!("needs the environment variable {name}, which is empty or not set"))?;
            rest = behind;
        } else {
            expanded.push('$');
            rest = after.strip_prefix('$').unwrap_or(after);
        }
    }
    Ok(expanded + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(text: &str) -> Result<Vec<OsString>, String> {
        parse(text, &|name| [("A", "${B} x"), ("EMPTY", "")].iter().find(|it| it.0 == name).map(|it| it.1.to_owned()))
    }

    #[test]
    fn each_line_is_an_option_with_variables() {
        let read = options("# a comment\r\n --replace \r\n\n--set=a=${A}:1\n--set=b=$${A} $ c$").expect("valid");
        assert_eq!(read, ["--replace", "--set=a=${B} x:1", "--set=b=${A} $ c$"]);
    }

    #[test]
    fn mistakes_are_refused_with_their_line() {
        for (line, reason) in [
            ("--set a=1", "is no option"),
            ("node.id=1", "is no option"),
            ("--set=a=${A", "without }"),
            ("--set=a=${B}", "variable B,"),
            ("--set=a=${EMPTY}", "variable EMPTY,"),
        ] {
            let why = options(&format!("--replace\n{line}")).expect_err(line);
            assert!(why.starts_with("line 2 ") && why.contains(reason), "{why}");
        }
    }
}
