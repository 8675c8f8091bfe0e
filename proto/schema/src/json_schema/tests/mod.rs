mod compatibility;
mod everyday;
mod limits;
mod random;
mod records;
mod references;
mod speed;
mod texts;

use super::*;

const DRAFT_4: &str = "'$schema':'http://json-schema.org/draft-04/schema#'";
const DRAFT_2019: &str = "'$schema':'https://json-schema.org/draft/2019-09/schema'";
const DRAFT_2020: &str = "'$schema':'https://json-schema.org/draft/2020-12/schema'";

/// The tests write JSON with single quotes, and name a draft with `@4`, `@2019` or `@2020`.
fn json(text: &str) -> String {
    text.replace("@4", DRAFT_4).replace("@2019", DRAFT_2019).replace("@2020", DRAFT_2020).replace('\'', "\"")
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

fn parse_with(text: &str, references: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    let texts: Vec<String> = references.iter().map(|reference| json(reference.1)).collect();
    let sources: Vec<_> =
        references.iter().zip(&texts).map(|(reference, text)| Source { name: reference.0, text }).collect();
    Schema::parse(&json(text), &sources)
}

fn schema(text: &str) -> Schema {
    parse_with(text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn refusal(text: &str) -> SchemaError {
    parse_with(text, &[]).err().unwrap_or_else(|| panic!("{text} is accepted"))
}

/// The error's text, or `ok`.
fn verdict(schema: &Schema, record: &str) -> String {
    schema.check(json(record).as_bytes()).map_or_else(|error| error.to_string(), |()| "ok".to_owned())
}

/// The rule and the field of each incompatibility. Equal schemas are compared, too.
fn rules(reader: &Schema, writer: &Schema) -> String {
    let found = compare::compare(&reader.graph, &writer.graph);
    assert!(found.iter().all(|it| !it.cause.is_empty() && !it.remedy.is_empty()));
    found.iter().map(|it| format!("{} {}", it.rule, it.field).trim_end().to_owned()).collect::<Vec<_>>().join(", ")
}
