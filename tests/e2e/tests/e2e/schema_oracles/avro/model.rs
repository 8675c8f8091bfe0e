//! Random Avro schemas, and changes of them. Names come from short lists, so that they often meet.

use chronik_e2e::workload::Rng;

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
const NAMES: [&str; 10] = ["A", "B", "C", "D", "E", "F", "G", "Größe", "_g1", "record"];
const NAMESPACES: [&str; 4] = ["shop", "shop", "org.example", ""];
const FIELDS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "string", "map"];
const SYMBOLS: [&str; 5] = ["NEW", "OPEN", "PAID", "SENT", "a"];

/// Kinds of types, with the members that give them a logical type.
const LOGICAL: [(&str, &str); 14] = [
    ("int", r#""logicalType":"date""#),
    ("int", r#""logicalType":"time-millis""#),
    ("long", r#""logicalType":"time-micros""#),
    ("long", r#""logicalType":"timestamp-millis""#),
    ("long", r#""logicalType":"timestamp-micros""#),
    ("long", r#""logicalType":"timestamp-nanos""#),
    ("long", r#""logicalType":"local-timestamp-millis""#),
    ("long", r#""logicalType":"local-timestamp-micros""#),
    ("long", r#""logicalType":"local-timestamp-nanos""#),
    ("long", r#""logicalType":"unknown""#),
    ("string", r#""logicalType":"uuid""#),
    ("bytes", r#""scale":2,"logicalType":"decimal","precision":9"#),
    ("bytes", r#""logicalType":"decimal","precision":76,"scale":38"#),
    ("bytes", r#""logicalType":"decimal","precision":20"#),
];

/// Sizes of fixed types, with their logical types.
const FIXED: [(usize, &str); 6] = [
    (0, ""),
    (4, ""),
    (16, ""),
    (4, r#""logicalType":"decimal","precision":9,"scale":9"#),
    (16, r#""precision":38,"scale":4,"logicalType":"decimal""#),
    (16, r#""logicalType":"uuid""#),
];

#[derive(Clone)]
pub enum Type {
    /// With the members of its logical type, if any.
    Primitive(&'static str, &'static str),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    /// A position in [`Model::named`].
    Named(usize),
}

#[derive(Clone)]
pub struct Named {
    pub name: &'static str,
    pub namespace: &'static str,
    pub aliases: Vec<String>,
    pub body: Body,
}

#[derive(Clone)]
pub enum Body {
    Record(Vec<Field>),
    Enum { symbols: Vec<&'static str>, has_default: bool },
    Fixed(usize, &'static str),
}

#[derive(Clone)]
pub struct Field {
    pub name: &'static str,
    pub aliases: Vec<&'static str>,
    pub of_type: Type,
    pub has_default: bool,
}

#[derive(Clone)]
pub struct Model {
    pub named: Vec<Named>,
    pub root: Type,
    /// The namespaces to choose from.
    namespaces: &'static [&'static str],
}

pub fn pick<T: Clone>(rng: &mut Rng, items: &[T]) -> T {
    items[rng.index(items.len())].clone()
}

impl Named {
    pub fn full_name(&self) -> String {
        if self.namespace.is_empty() { self.name.to_owned() } else { format!("{}.{}", self.namespace, self.name) }
    }
}

impl Type {
    pub fn inner(&self) -> &[Type] {
        match self {
            Self::Array(inner) | Self::Map(inner) => std::slice::from_ref(inner),
            Self::Union(branches) => branches,
            Self::Primitive(..) | Self::Named(_) => &[],
        }
    }

    /// A union has each of these only once.
    fn key(&self) -> (&'static str, usize) {
        match self {
            Self::Primitive(name, _) => (name, 0),
            Self::Array(_) => ("array", 0),
            Self::Map(_) => ("map", 0),
            Self::Union(_) => ("union", 0),
            Self::Named(position) => ("named", *position),
        }
    }
}

/// A valid union with these types, or with their branches.
fn union(types: Vec<Type>) -> Type {
    let mut branches: Vec<Type> = Vec::new();
    for branch in types.into_iter().flat_map(|it| if let Type::Union(inner) = it { inner } else { vec![it] }) {
        if branches.iter().all(|earlier| earlier.key() != branch.key()) {
            branches.push(branch);
        }
    }
    Type::Union(branches)
}

impl Model {
    /// Every type has a finite value. Only `mixed` puts types without a namespace beside types with one.
    pub fn draw(rng: &mut Rng, mixed: bool) -> Self {
        let namespaces = pick(rng, &[&NAMESPACES[..3], &NAMESPACES[3..], &NAMESPACES[..3 + usize::from(mixed)]]);
        let mut model = Self { named: Vec::new(), root: Type::Union(Vec::new()), namespaces };
        model.root = if rng.per_mille(850) { model.record(rng, 0) } else { model.any(rng, 0) };
        model
    }

    fn any(&mut self, rng: &mut Rng, depth: usize) -> Type {
        let has_room = depth < 4 && self.named.len() < 6;
        match rng.below(20) {
            0 | 1 if has_room => self.record(rng, depth + 1),
            2 if has_room => {
                let symbols = SYMBOLS[..1 + rng.index(SYMBOLS.len())].to_vec();
                let has_default = rng.per_mille(300);
                self.add(rng, Body::Enum { symbols, has_default })
            }
            3 if has_room => {
                let (size, logical) = pick(rng, &FIXED);
                self.add(rng, Body::Fixed(size, logical))
            }
            4 if depth < 4 => Type::Array(Box::new(self.any(rng, depth + 1))),
            5 if depth < 4 => Type::Map(Box::new(self.any(rng, depth + 1))),
            6..10 if depth < 4 => {
                let mut branches: Vec<Type> = (0..1 + rng.below(3)).map(|_| self.any(rng, depth + 1)).collect();
                if rng.per_mille(700) {
                    branches.insert(rng.index(2), Type::Primitive("null", ""));
                }
                union(branches)
            }
            10..13 if !self.named.is_empty() => {
                let position = rng.index(self.named.len());
                match (&self.named[position].body, rng.below(3)) {
                    (Body::Record(_), 0) => Type::Array(Box::new(Type::Named(position))),
                    (Body::Record(_), _) => Type::Union(vec![Type::Primitive("null", ""), Type::Named(position)]),
                    _ => Type::Named(position),
                }
            }
            13..15 => {
                let (name, logical) = pick(rng, &LOGICAL);
                Type::Primitive(name, logical)
            }
            _ => Type::Primitive(pick(rng, &PRIMITIVES), ""),
        }
    }

    fn record(&mut self, rng: &mut Rng, depth: usize) -> Type {
        let (position, record) = (self.named.len(), self.add(rng, Body::Record(Vec::new())));
        (0..rng.below(if depth == 0 { 8 } else { 5 })).for_each(|_| self.add_field(rng, position, depth));
        record
    }

    fn add_field(&mut self, rng: &mut Rng, record: usize, depth: usize) {
        let name = pick(rng, &FIELDS);
        if matches!(&self.named[record].body, Body::Record(fields) if fields.iter().all(|field| field.name != name)) {
            let aliases = if rng.per_mille(10) {
                vec![pick(rng, &FIELDS)]
            } else {
                vec!["z", "y-1"][..rng.index(12) / 5].to_vec()
            };
            let field = Field { name, aliases, of_type: self.any(rng, depth), has_default: rng.per_mille(500) };
            if let Body::Record(fields) = &mut self.named[record].body {
                fields.insert(rng.index(fields.len() + 1), field);
            }
        }
    }

    fn add(&mut self, rng: &mut Rng, body: Body) -> Type {
        let (name, namespace) = self.free_name(rng, None);
        let aliases =
            (0..rng.below(8) / 3).map(|_| pick(rng, &["Old", "shop.Old", "other.A", "A", "B", "int"]).into()).collect();
        self.named.push(Named { name, namespace, aliases, body });
        Type::Named(self.named.len() - 1)
    }

    /// Types may differ only in their namespace, unless one has none: Java can print such schemas wrongly.
    fn free_name(&self, rng: &mut Rng, mut wanted: Option<&'static str>) -> (&'static str, &'static str) {
        loop {
            let (name, namespace) = (wanted.take().unwrap_or_else(|| pick(rng, &NAMES)), pick(rng, self.namespaces));
            let differs = |other: &str| other != namespace && !other.is_empty() && !namespace.is_empty();
            if self.named.iter().all(|other| other.name != name || differs(other.namespace)) {
                return (name, namespace);
            }
        }
    }

    /// Makes one change, as a team might.
    pub fn change(&mut self, rng: &mut Rng) {
        if self.named.is_empty() || rng.per_mille(30) {
            self.root = self.changed_type(rng, self.root.clone());
            return;
        }
        let position = rng.index(self.named.len());
        let mut changed = self.named[position].clone();
        match (&mut changed.body, rng.below(12)) {
            (_, 0) => (changed.name, changed.namespace) = self.free_name(rng, Some(changed.name)),
            (_, 1 | 2) => {
                let dotted = format!("{}.{}", changed.namespace, changed.name);
                let alias = pick(rng, &[dotted, changed.name.to_owned()]);
                // Java prints ".record" in a form that it changes once more. We print the final form.
                changed.aliases = if rng.per_mille(750) && alias != ".record" { vec![alias] } else { Vec::new() };
                (changed.name, changed.namespace) = self.free_name(rng, None);
            }
            (Body::Fixed(size, logical), _) => (*size, *logical) = pick(rng, &FIXED),
            (Body::Enum { has_default, .. }, 3 | 4) => *has_default ^= true,
            (Body::Enum { symbols, .. }, _) => {
                let symbol = pick(rng, &SYMBOLS);
                let is_new = !symbols.contains(&symbol);
                symbols.retain(|other| *other != symbol);
                symbols.splice(..0, (is_new || symbols.is_empty()).then_some(symbol));
            }
            (Body::Record(fields), choice) if choice < 5 || fields.is_empty() => {
                return self.add_field(rng, position, 2);
            }
            (Body::Record(fields), choice) => {
                let (at, name) = (rng.index(fields.len()), pick(rng, &FIELDS));
                match choice {
                    5 => drop(fields.remove(at)),
                    6 => fields[at].has_default ^= true,
                    7 if fields.iter().all(|field| field.name != name) => {
                        let earlier = std::mem::replace(&mut fields[at].name, name);
                        fields[at].aliases.extend(rng.per_mille(700).then_some(earlier));
                    }
                    _ => {
                        fields[at].of_type = self.changed_type(rng, fields[at].of_type.clone());
                    }
                }
            }
        }
        self.named[position] = changed;
    }

    fn changed_type(&mut self, rng: &mut Rng, old: Type) -> Type {
        match (old, rng.below(8)) {
            (_, 0) => self.any(rng, 3),
            (old, 1 | 2) => union(vec![self.any(rng, 3), old]),
            (Type::Array(inner), _) => Type::Array(Box::new(self.changed_type(rng, *inner))),
            (Type::Map(inner), _) => Type::Map(Box::new(self.changed_type(rng, *inner))),
            (Type::Union(mut branches), choice) if !branches.is_empty() => {
                let branch = branches.remove(rng.index(branches.len()));
                if choice == 3 {
                    return branch;
                }
                branches.extend((choice > 5).then(|| self.changed_type(rng, branch)));
                union(branches)
            }
            (Type::Primitive("bytes" | "string", _), _) => Type::Primitive(pick(rng, &PRIMITIVES[5..]), ""),
            (Type::Primitive(..), _) => Type::Primitive(pick(rng, &PRIMITIVES[1..6]), ""),
            (old, _) => union(vec![old, Type::Primitive("null", "")]),
        }
    }

    /// The named types that a type contains at any depth, each as often as it is used.
    pub fn uses(&self, start: &[Type]) -> Vec<usize> {
        let (mut uses, mut open): (Vec<usize>, Vec<&Type>) = (Vec::new(), start.iter().collect());
        while let Some(next) = open.pop() {
            open.extend(next.inner());
            if let Type::Named(position) = next {
                if let (Body::Record(fields), false) = (&self.named[*position].body, uses.contains(position)) {
                    open.extend(fields.iter().map(|field| &field.of_type));
                }
                uses.push(*position);
            }
        }
        uses
    }

    pub fn is_recursive(&self, position: usize) -> bool {
        self.uses(&[Type::Named(position)]).iter().filter(|&&used| used == position).count() > 1
    }
}
