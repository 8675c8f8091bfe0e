//! The names of all files of a schema as a tree of scopes, and how a relative name is found in it.

use std::collections::BTreeMap;

pub const ROOT: usize = 0;

/// In how many scopes that have the first part of a name the rest is looked for. protoc tries only the innermost, and other
/// registries try all, which takes long for a package such as `a.a.a.a`.
const ATTEMPTS_MAX: usize = 8;

pub enum Symbol {
    Package,
    /// `place` is its position among the messages of its scope.
    Message {
        id: u32,
        at: usize,
    },
    Enum(u32),
    /// With its full name.
    Extension(String),
    /// The value of an enum, which belongs to the scope around the enum, or a service.
    Other,
}

pub struct Node {
    pub symbol: Symbol,
    pub file: usize,
    pub parent: usize,
    children: BTreeMap<String, usize>,
}

pub struct Names(Vec<Node>);

impl Names {
    pub fn new() -> Self {
        Self(vec![Node { symbol: Symbol::Package, file: 0, parent: ROOT, children: BTreeMap::new() }])
    }

    pub fn node(&self, node: usize) -> &Node {
        &self.0[node]
    }

    /// Adds a name to a scope and returns its node. If the name is taken, the error is the file that has it.
    pub fn add(&mut self, scope: usize, name: &str, symbol: Symbol, file: usize) -> Result<usize, usize> {
        if let Some(taken) = self.below(scope, name) {
            let is_same_package = matches!((&self.0[taken].symbol, symbol), (Symbol::Package, Symbol::Package));
            return if is_same_package { Ok(taken) } else { Err(self.0[taken].file) };
        }
        let node = self.0.len();
        self.0.push(Node { symbol, file, parent: scope, children: BTreeMap::new() });
        self.0[scope].children.insert(name.to_owned(), node);
        Ok(node)
    }

    /// The node at a dotted path below a scope. An empty path is the scope itself.
    pub fn below(&self, scope: usize, path: &str) -> Option<usize> {
        path.split_terminator('.').try_fold(scope, |node, name| self.0[node].children.get(name).copied())
    }

    /// Looks for a name from the innermost scope outwards, or only at the root if it begins with a dot.
    pub fn find(&self, scope: usize, name: &str, is_wanted: &dyn Fn(&Node) -> bool) -> Option<&Node> {
        let (mut scope, name) = name.strip_prefix('.').map_or((scope, name), |full| (ROOT, full));
        let (first, rest) = name.split_once('.').unwrap_or((name, ""));
        let mut attempts = 0;
        loop {
            if let Some(&node) = self.0[scope].children.get(first) {
                attempts += 1;
                if let Some(found) = self.below(node, rest).map(|node| &self.0[node]).filter(|node| is_wanted(node)) {
                    return Some(found);
                }
            }
            if scope == ROOT || attempts == ATTEMPTS_MAX {
                return None;
            }
            scope = self.0[scope].parent;
        }
    }

    /// Whether protoc would take the first part of a full name for something in `scope` or in a scope around it.
    pub fn is_hidden(&self, mut scope: usize, full_name: &str) -> bool {
        let first = full_name.split('.').next().unwrap_or(full_name);
        while scope != ROOT {
            if self.0[scope].children.contains_key(first) {
                return true;
            }
            scope = self.0[scope].parent;
        }
        false
    }
}
