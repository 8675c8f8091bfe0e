//! The text of a random schema, in one of the many ways to write it. A text has no tab and no line break.

use chronik_e2e::workload::Rng;

use super::model::{Body, Field, Model, Named, Type, pick};

const DOCS: [&str; 4] = [r#""plain""#, r#""""#, r#""a \"b\" \\ \/ \n\t\u001f \u00e4 € \ud83d\ude00""#, "7"];
const PROPERTIES: [&str; 8] = [
    r#""avro.java.string":"String""#,
    r#""connect.parameters":{"z":"1","a":[true,null,{"y":1,"x":2}]}"#,
    r#""connect.version":12345678901"#,
    r#""ratio":1.50"#,
    r#""limits":[1e3,-0,-0.0,1E-4,12345678.9,1e7,0.001]"#,
    r#""empty":null"#,
    r#""twice":1,"twice":2"#,
    r#""":"no key""#,
];
/// Values for any field, most of which do not fit.
const STRAY_DEFAULTS: [&str; 8] = ["null", "1", "1.5", "2147483648", "9223372036854775808", r#""x""#, "[1]", "true"];

#[derive(Clone, Copy, Default)]
pub struct Style {
    /// Some types are defined in references.
    pub references: bool,
    /// Some names are used before their definition.
    pub early_names: bool,
    /// With what only Java accepts, and sometimes with a mistake.
    pub wild: bool,
}

/// The texts of the references, and then the schema's own. The same seed gives the same schema with and without references.
pub fn texts(model: &Model, seed: u64, style: Style) -> Vec<String> {
    let uses = model.uses(std::slice::from_ref(&model.root));
    let mut speller = Speller { model, seed, style, uses_left: uses.clone(), defined: Vec::new() };
    let mut texts = Vec::new();
    for position in (1..model.named.len()).rev().filter(|position| style.references && uses.contains(position)) {
        if !speller.defined.contains(&position) && !model.uses(&[Type::Named(position)]).contains(&0) {
            texts.push(speller.named(position, "", &mut Rng(seed)));
        }
    }
    texts.push(speller.any(&model.root, "", &mut Rng(seed)));
    texts
}

struct Speller<'a> {
    model: &'a Model,
    seed: u64,
    style: Style,
    uses_left: Vec<usize>,
    defined: Vec<usize>,
}

impl Speller<'_> {
    fn any(&mut self, written: &Type, namespace: &str, rng: &mut Rng) -> String {
        match written {
            Type::Primitive(name, "") if rng.per_mille(800) => format!("\"{name}\""),
            Type::Primitive(name, logical) => self.object(vec![format!("\"type\":\"{name}\""), (*logical).into()], rng),
            Type::Array(inner) => {
                let items = format!("\"items\":{}", self.any(inner, namespace, rng));
                self.object(vec![r#""type":"array""#.into(), items], rng)
            }
            Type::Map(inner) => {
                let values = format!("\"values\":{}", self.any(inner, namespace, rng));
                self.object(vec![r#""type":"map""#.into(), values], rng)
            }
            Type::Union(branches) => {
                let mut branches: Vec<_> = branches.iter().map(|branch| self.any(branch, namespace, rng)).collect();
                if self.is_mistake(rng) {
                    branches.push(pick(rng, &[r#""null""#, r#""int""#, "[]", r#""Unknown""#]).into());
                }
                format!("[{}]", branches.join(", "))
            }
            Type::Named(position) => self.named(*position, namespace, &mut rng.fork()),
        }
    }

    fn named(&mut self, position: usize, namespace: &str, rng: &mut Rng) -> String {
        let named = &self.model.named[position];
        if let Some(this_use) = self.uses_left.iter().position(|&used| used == position) {
            self.uses_left.remove(this_use);
        }
        let is_early =
            self.style.early_names && position > 0 && self.uses_left.contains(&position) && rng.per_mille(600);
        let is_repeated = self.style.wild && !matches!(named.body, Body::Record(_)) && rng.per_mille(100);
        let is_short = named.namespace == namespace && rng.per_mille(600);
        if (self.defined.contains(&position) || is_early) && !is_repeated {
            return format!("\"{}\"", if is_short { named.name.to_owned() } else { named.full_name() });
        }
        self.defined.push(position);
        let name = match rng.below(3) {
            _ if is_short => format!("\"name\":\"{}\"", named.name),
            0 if !named.namespace.is_empty() => format!("\"name\":\"{}\"", named.full_name()),
            1 if !named.namespace.is_empty() => format!("\"name\":\"{}\",\"namespace\":\"ignored\"", named.full_name()),
            _ => format!("\"namespace\":\"{}\",\"name\":\"{}\"", named.namespace, named.name),
        };
        // A definition is the same wherever it stands.
        self.definition(named, name, &mut Rng(self.seed + 1 + position as u64))
    }

    fn definition(&mut self, named: &Named, name: String, rng: &mut Rng) -> String {
        let mut members = vec![name, list("aliases", named.aliases.iter().map(String::as_str))];
        match &named.body {
            Body::Record(fields) => {
                let kind = if self.style.wild && rng.per_mille(30) { "error" } else { "record" };
                let fields: Vec<_> = fields.iter().map(|field| self.field(field, named.namespace, rng)).collect();
                members.extend([format!("\"type\":\"{kind}\""), format!("\"fields\":[{}]", fields.join(","))]);
            }
            Body::Enum { symbols, has_default } => {
                let wrong = self.is_mistake(rng).then(|| pick(rng, &["NEW", "1st", "a-b", ""]));
                members.extend([r#""type":"enum""#.into(), list("symbols", symbols.iter().copied().chain(wrong))]);
                let default = if self.is_mistake(rng) { "OTHER" } else { symbols[0] };
                members.extend(has_default.then(|| format!("\"default\":\"{default}\"")));
            }
            Body::Fixed(size, logical) => {
                let size =
                    if self.is_mistake(rng) { pick(rng, &["-1", "4.0", "\"4\""]).into() } else { size.to_string() };
                members.extend([r#""type":"fixed""#.into(), format!("\"size\":{size}"), (*logical).into()]);
            }
        }
        self.object(members, rng)
    }

    fn field(&mut self, field: &Field, namespace: &str, rng: &mut Rng) -> String {
        let name = if self.is_mistake(rng) { pick(rng, &["a", "a.b", "9", "a b"]) } else { field.name };
        let mut members = vec![format!("\"name\":\"{name}\""), list("aliases", field.aliases.iter().copied())];
        members.push(format!("\"type\":{}", self.any(&field.of_type, namespace, rng)));
        if rng.per_mille(100) {
            members.push(format!("\"order\":\"{}\"", pick(rng, &["ascending", "descending", "IGNORE"])));
        }
        // Java checks defaults before it knows the fields of a recursive record, or the kind of a type that is defined later.
        let uses = self.model.uses(std::slice::from_ref(&field.of_type));
        let is_known = uses.iter().all(|&used| !self.style.early_names && !self.model.is_recursive(used));
        let default = match &field.of_type {
            _ if !field.has_default => None,
            _ if is_known && self.style.wild && rng.per_mille(15) => Some(pick(rng, &STRAY_DEFAULTS).into()),
            Type::Primitive("float" | "double", _) if self.style.wild && rng.per_mille(300) => {
                Some(pick(rng, &[r#""NaN""#, r#""-Infinity""#, r#""1.5""#, r#"" 2f""#]).into())
            }
            Type::Array(_) if !is_known => Some("[]".into()),
            Type::Map(_) if !is_known => Some("{}".into()),
            Type::Union(branches) if !is_known => {
                branches.iter().any(|branch| matches!(branch, Type::Primitive("null", _))).then(|| "null".into())
            }
            known => is_known.then(|| self.value(known, rng)),
        };
        members.extend(default.map(|default| format!("\"default\":{default}")));
        self.object(members, rng)
    }

    fn value(&self, of_type: &Type, rng: &mut Rng) -> String {
        match of_type {
            Type::Primitive("null", _) => "null".into(),
            Type::Primitive("boolean", _) => rng.per_mille(500).to_string(),
            Type::Primitive("int", _) => pick(rng, &["0", "-0", "-2147483648", "17"]).into(),
            Type::Primitive("long", _) => pick(rng, &["1", "9223372036854775807"]).into(),
            Type::Primitive("float" | "double", _) => pick(rng, &["0.0", "2.50", "1e10", "-3.25E-7"]).into(),
            Type::Primitive(..) => pick(rng, &[r#""""#, r#""\u00ff\u0000""#, r#""null""#]).into(),
            Type::Array(inner) => format!("[{}]", vec![self.value(inner, rng); rng.index(3)].join(" , ")),
            Type::Map(inner) => format!(r#"{{"z":{},"a":{}}}"#, self.value(inner, rng), self.value(inner, rng)),
            Type::Union(branches) => match branches.get(if self.style.wild { rng.index(branches.len()) } else { 0 }) {
                Some(branch) => self.value(branch, rng),
                None => "null".into(),
            },
            Type::Named(position) => match &self.model.named[*position].body {
                Body::Enum { symbols, .. } => format!("\"{}\"", symbols[0]),
                Body::Fixed(size, _) => format!("\"{}\"", "x".repeat(*size)),
                Body::Record(fields) => {
                    let mut members = Vec::new();
                    for field in fields {
                        if !(self.style.wild && field.has_default && rng.per_mille(500)) {
                            members.push(format!("\"{}\":{}", field.name, self.value(&field.of_type, rng)));
                        }
                    }
                    format!("{{{}}}", members.join(","))
                }
            },
        }
    }

    /// An object with these members, and perhaps a doc and properties, in any order.
    fn object(&self, mut members: Vec<String>, rng: &mut Rng) -> String {
        members.retain(|member| !member.is_empty());
        members.extend(rng.per_mille(150).then(|| format!("\"doc\":{}", pick(rng, &DOCS))));
        members.extend((0..rng.below(14).saturating_sub(10)).map(|_| pick(rng, &PROPERTIES).to_owned()));
        if self.style.wild && rng.per_mille(20) {
            // Each has a meaning in some places, is a property in others, and is dropped in the rest.
            let other =
                pick(rng, &[r#""values":"int""#, r#""order":"ignore""#, r#""logicalType":"decimal""#, r#""size":4"#]);
            let key = other.split(':').next().unwrap();
            members.extend(members.iter().all(|member| !member.starts_with(key)).then(|| other.to_owned()));
        }
        if self.is_mistake(rng) && rng.per_mille(200) {
            members.retain(|member| !member.starts_with("\"type\":"));
        }
        for position in 1..members.len() {
            members.swap(position, rng.index(position + 1));
        }
        let comment = if self.style.wild && rng.per_mille(20) { "/* a comment */" } else { " " };
        format!("{{{comment}{}}}", members.join(", "))
    }

    fn is_mistake(&self, rng: &mut Rng) -> bool {
        self.style.wild && rng.per_mille(3)
    }
}

/// A member with a list of strings, or nothing for an empty list.
fn list<'a>(key: &str, strings: impl Iterator<Item = &'a str>) -> String {
    let strings: Vec<_> = strings.map(|string| format!("\"{string}\"")).collect();
    if strings.is_empty() { String::new() } else { format!("\"{key}\":[{}]", strings.join(",")) }
}
