//! The names of types, and the search for a name in a list.

/// A name with its namespace.
#[derive(Clone)]
pub struct Name {
    full: Box<str>,
    /// Where the part after the namespace begins.
    short_at: usize,
}

impl Name {
    /// The name that `written` stands for in `namespace`. A name with a dot has its own namespace, which may be empty.
    pub fn new(written: &str, namespace: &str) -> Self {
        let (namespace, short) = written.rsplit_once('.').unwrap_or((namespace, written));
        let full = if namespace.is_empty() { short.to_owned() } else { [namespace, ".", short].concat() };
        Self { short_at: full.len() - short.len(), full: full.into() }
    }

    pub fn full(&self) -> &str {
        &self.full
    }

    pub fn short(&self) -> &str {
        &self.full[self.short_at..]
    }

    pub fn namespace(&self) -> &str {
        &self.full[..self.short_at.saturating_sub(1)]
    }

    /// How Java writes the name in `namespace`.
    pub fn within(&self, namespace: &str) -> &str {
        const KINDS: [&str; 14] = [
            "null", "boolean", "int", "long", "float", "double", "bytes", "string", "array", "map", "union", "record",
            "enum", "fixed",
        ];
        if self.namespace() == namespace && !KINDS.contains(&self.short()) { self.short() } else { self.full() }
    }
}

/// Whether a name without dots follows the rule. Java allows the letters and digits of all languages.
pub fn is_valid(name: &str) -> bool {
    name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|char| char.is_alphanumeric() || char == '_')
}

/// The positions of a list, in the order of the names of its entries.
#[derive(Default)]
pub struct Index(Box<[u32]>);

impl Index {
    /// Fails with a name that occurs twice.
    pub fn new<'a>(length: usize, name: &dyn Fn(usize) -> &'a str) -> Result<Self, &'a str> {
        let name = |position: u32| name(position as usize);
        let mut positions: Box<[u32]> = (0..length as u32).collect();
        positions.sort_unstable_by_key(|&position| name(position));
        match positions.windows(2).find(|pair| name(pair[0]) == name(pair[1])) {
            Some(pair) => Err(name(pair[0])),
            None => Ok(Self(positions)),
        }
    }

    pub fn find<'a>(&self, wanted: &str, name: &dyn Fn(usize) -> &'a str) -> Option<usize> {
        let found = self.0.binary_search_by(|&position| name(position as usize).cmp(wanted)).ok()?;
        Some(self.0[found] as usize)
    }
}
