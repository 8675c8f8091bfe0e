//! Finds the files that a schema imports: among its references, or else among the built-in files. It opens nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::file::{Declarations, File, ImportKind};
use super::{from_descriptor, options, parse};
use crate::text::excerpt;
use crate::{SchemaError, Source};

const BUILT_IN: &str = include_str!("built_in.txt");

/// The names and texts of the files that clients import without a reference.
pub fn built_in() -> impl Iterator<Item = (&'static str, &'static str)> {
    BUILT_IN.split("\n// file: ").skip(1).filter_map(|file| file.split_once(['\r', '\n']))
}

pub struct Loaded {
    /// The schema's own file has no name.
    pub name: Option<String>,
    pub file: File,
    /// How many this file and those before it have.
    pub declarations: usize,
    /// The positions of the imported files, and whether each import is public.
    imports: Vec<(usize, bool)>,
}

/// Says in which file an error is.
pub fn located(error: SchemaError, name: Option<&str>) -> SchemaError {
    match name {
        Some(name) => error.in_reference(name),
        None => error,
    }
}

/// Reads a schema and all that it imports, each file once. The schema is the first in the result.
pub fn load(
    text: &str,
    references: &[Source<'_>],
    declarations: &mut Declarations,
) -> Result<Vec<Loaded>, SchemaError> {
    let file = read(text, declarations)?;
    let mut files = vec![Loaded { name: None, file, declarations: declarations.0, imports: Vec::new() }];
    // A reference replaces a built-in file. Of two versions of one file, the later is nearer to the schema.
    let mut available: BTreeMap<&str, &str> = BTreeMap::new();
    built_in().for_each(|(name, text)| _ = available.insert(name, text));
    references.iter().for_each(|reference| _ = available.insert(reference.name, reference.text));
    let mut positions = BTreeMap::new();
    let mut next = 0;
    while let Some(importer) = files.get(next) {
        for (kind, name) in importer.file.imports.clone() {
            if !positions.contains_key(&name) {
                let text = match available.get(name.as_str()) {
                    Some(text) => text,
                    // Generated code does not know these imports, so clients cannot register them.
                    None if kind == ImportKind::Option => continue,
                    None => return Err(located(missing(&name, references), files[next].name.as_deref())),
                };
                let file = read(text, declarations).map_err(|error| error.in_reference(&name))?;
                positions.insert(name.clone(), files.len());
                files.push(Loaded {
                    name: Some(name.clone()),
                    file,
                    declarations: declarations.0,
                    imports: Vec::new(),
                });
            }
            if kind != ImportKind::Option {
                files[next].imports.push((positions[&name], kind == ImportKind::Public));
            }
        }
        next += 1;
    }
    Ok(files)
}

fn read(text: &str, declarations: &mut Declarations) -> Result<File, SchemaError> {
    let mut file = if from_descriptor::is_base64(text) {
        let mut file = from_descriptor::read(text, declarations)?;
        options::read_standard(&mut file, declarations)?;
        file
    } else {
        parse::parse(text, declarations)?
    };
    // Readers of a descriptor refuse a repeated import.
    let mut seen = BTreeSet::new();
    file.imports.retain(|(_, name)| seen.insert(name.clone()));
    Ok(file)
}

fn missing(name: &str, references: &[Source<'_>]) -> SchemaError {
    let mut names: Vec<_> = references.iter().take(5).map(|it| format!("\"{}\"", excerpt(it.name))).collect();
    if references.len() > names.len() {
        names.push("and more".to_owned());
    }
    let given = if names.is_empty() { String::new() } else { format!(" (the references are {})", names.join(", ")) };
    SchemaError::Invalid(format!(
        "the import \"{}\" is neither a reference nor built in{given}; register that file, and add a reference with exactly \
         this name",
        excerpt(name)
    ))
}

/// For each file, whether `importer` may use its types: its own, those of its imports, and those of their public imports.
pub fn visible(files: &[Loaded], importer: usize) -> Vec<bool> {
    let mut visible = vec![false; files.len()];
    visible[importer] = true;
    let mut waiting = vec![importer];
    while let Some(file) = waiting.pop() {
        for &(imported, is_public) in &files[file].imports {
            if (is_public || file == importer) && !std::mem::replace(&mut visible[imported], true) {
                waiting.push(imported);
            }
        }
    }
    visible
}
