//! The comparison and the check must agree: a reader that is called compatible accepts the writer's records.

use super::*;

/// `S` is a schema, `N` a small number and `K` a key. `oneOf` and `default` are left out, because their rules accept more than is
/// safe. So is `unevaluated…`, for which properties in alternatives count as listed.
#[rustfmt::skip]
const KEYWORDS: &[&str] = &[
    "'type':'integer'", "'type':'number'", "'type':['string','null']", "'type':'object'", "'type':['array','object']",
    "'enum':[N,'a',null]", "'const':[N]", "'minimum':N", "'exclusiveMinimum':N", "'maximum':N", "'multipleOf':0.5",
    "'multipleOf':2", "'minLength':N", "'maxLength':N", "'pattern':'^K'", "'items':S", "'prefixItems':[S]",
    "'prefixItems':[S,S]", "'minItems':N", "'maxItems':N", "'uniqueItems':true", "'contains':S", "'contains':S,'maxContains':N",
    "'properties':{'K':S}", "'properties':{'a':S,'b':S}", "'properties':{'K':{'$ref':'#'}}", "'patternProperties':{'^K':S}",
    "'patternProperties':{'K':S}", "'additionalProperties':S", "'additionalProperties':false", "'required':['K']",
    "'maxProperties':N", "'propertyNames':S", "'dependentRequired':{'K':['K']}", "'dependentSchemas':{'K':S}",
    "'allOf':[S,S]", "'anyOf':[S,S]", "'anyOf':[S,S,S]", "'not':S", "'if':S,'then':S,'else':S",
];

#[rustfmt::skip]
const VALUES: &[&str] = &[
    "null", "true", "N", "N", "N.5", "N.25", "''", "'K'", "'KK'", "[]", "[V]", "[V,V]", "[V,V,V]", "{}", "{'K':V}", "{'K':V,'K':V}",
    "{'a':V,'b':V,'ab':V}",
];

/// Two generators with the same seed make the same choices, except for those that one of them changes.
struct Generator {
    state: u64,
    choices: u64,
    changed: Option<u64>,
}

impl Generator {
    fn new(seed: u64, changed: Option<u64>) -> Self {
        Self { state: seed, choices: 0, changed }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.choices += 1;
        ((self.state >> 33) as usize + usize::from(self.changed == Some(self.choices))) % limit
    }

    fn fill(&mut self, template: &str, depth: usize) -> String {
        let mut text = String::new();
        // The capitals within keywords follow a small letter.
        for (char, before) in template.chars().zip(" ".chars().chain(template.chars())) {
            match char {
                _ if before.is_ascii_lowercase() => text.push(char),
                'N' => text += &self.below(4).to_string(),
                'K' => text += ["a", "b", "ab"][self.below(3)],
                'S' => text += &self.schema(depth - 1),
                'V' => text += &self.value(depth - 1),
                _ => text.push(char),
            }
        }
        text
    }

    fn schema(&mut self, depth: usize) -> String {
        if depth == 0 {
            return ["true", "false", "{'type':'integer'}", "{'minimum':1}"][self.below(4)].to_owned();
        }
        let keywords: Vec<_> = (0..1 + self.below(3)).map(|_| KEYWORDS[self.below(KEYWORDS.len())]).collect();
        self.fill(&format!("{{@2020,{}}}", keywords.join(",")), depth)
    }

    fn value(&mut self, depth: usize) -> String {
        let template = VALUES[self.below(if depth == 0 { 10 } else { VALUES.len() })];
        self.fill(template, depth)
    }
}

#[test]
fn a_compatible_reader_accepts_all_records_of_the_writer() {
    let pairs = std::env::var("CHRONIK_SCHEMA_PAIRS").map_or(2_000, |pairs| pairs.parse().unwrap());
    let mut generator = Generator::new(0, None);
    let records: Vec<Value> = (0..300).map(|_| json::parse(&json(&generator.value(2))).unwrap()).collect();
    let mut compatible = 0;
    for seed in 0..pairs {
        let mut generator = Generator::new(seed, None);
        let first = generator.schema(2);
        let second = Generator::new(seed, Some(1 + seed % generator.choices)).schema(2);
        for (reader_text, writer_text) in [(&first, &second), (&second, &first)] {
            let (reader, writer) = (schema(reader_text), schema(writer_text));
            let context = format!("seed {seed}, reader {reader_text}, writer {writer_text}");
            assert_eq!(rules(&reader, &reader), "", "{context}");
            let found = rules(&reader, &writer);
            assert!(!found.contains("TOO_COMPLEX"), "{context}");
            if found.is_empty() && reader.graph != writer.graph {
                compatible += 1;
                for record in records.iter().filter(|record| writer.check_value(record, 100).is_ok()) {
                    assert_eq!(reader.check_value(record, 100), Ok(()), "{record}, {context}");
                }
            }
        }
    }
    assert!(compatible > pairs / 4, "only {compatible} pairs are compatible");
}
