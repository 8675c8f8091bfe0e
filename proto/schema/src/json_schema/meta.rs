//! The meta-schemas of the drafts. A schema refers to one for a field that holds a schema, and needs no reference for it.
//!
//! They are built from a table of keywords. They have the rules and the named definitions of the published ones, but no
//! annotations. Since 2019-09 each vocabulary also has a document, such as `meta/core`.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use super::documents::Draft::{self, V4, V6, V7, V2019, V2020};
use crate::json::{self, Value};

/// The drafts, the vocabulary, the names, and the schema of their values. In it, `SCHEMA` is the meta-schema, and `#/` begins
/// the name of a definition.
type Row = (RangeInclusive<Draft>, &'static str, &'static str, &'static str);

const STRING: &str = "{'type':'string'}";
const BOOLEAN: &str = "{'type':'boolean'}";
const COUNT: &str = "{'type':'integer','minimum':0}";
const SCHEMAS: &str = "{'type':'array','minItems':1,'items':SCHEMA}";
const NAMED_SCHEMAS: &str = "{'type':'object','additionalProperties':SCHEMA}";
const ANCHOR: &str = "{'type':'string','pattern':'^[A-Za-z_][A-Za-z0-9._-]*$'}";

#[rustfmt::skip]
const KEYWORDS: &[Row] = &[
    (V4..=V4, "core", "id", STRING),
    (V6..=V7, "core", "$id", STRING),
    (V2019..=V2020, "core", "$id", "{'type':'string','pattern':'^[^#]*#?$'}"),
    (V4..=V2020, "core", "$schema", STRING),
    (V6..=V2020, "core", "$ref", STRING),
    (V7..=V2020, "core", "$comment", STRING),
    (V2019..=V2020, "core", "$defs", NAMED_SCHEMAS),
    (V2019..=V2020, "core", "$vocabulary", "{'type':'object','additionalProperties':{'type':'boolean'}}"),
    (V2019..=V2019, "core", "$anchor", "{'type':'string','pattern':'^[A-Za-z][A-Za-z0-9.:_-]*$'}"),
    (V2019..=V2019, "core", "$recursiveAnchor", BOOLEAN),
    (V2019..=V2019, "core", "$recursiveRef", STRING),
    (V2020..=V2020, "core", "$anchor $dynamicAnchor", ANCHOR),
    (V2020..=V2020, "core", "$dynamicRef", STRING),
    (V4..=V2020, "applicator", "allOf anyOf oneOf", SCHEMAS),
    (V4..=V2020, "applicator", "not", "SCHEMA"),
    (V4..=V2020, "applicator", "properties patternProperties", NAMED_SCHEMAS),
    (V4..=V4, "applicator", "additionalItems additionalProperties", "{'anyOf':[{'type':'boolean'},SCHEMA]}"),
    (V4..=V2019, "applicator", "items", "{'anyOf':[SCHEMA,{'$ref':'#/schemaArray'}]}"),
    (V6..=V2019, "applicator", "additionalItems", "SCHEMA"),
    (V6..=V2020, "applicator", "additionalProperties contains propertyNames", "SCHEMA"),
    (V7..=V2020, "applicator", "if then else", "SCHEMA"),
    (V2019..=V2020, "applicator", "dependentSchemas", NAMED_SCHEMAS),
    (V2020..=V2020, "applicator", "items", "SCHEMA"),
    (V2020..=V2020, "applicator", "prefixItems", SCHEMAS),
    (V2019..=V2019, "applicator", "unevaluatedItems unevaluatedProperties", "SCHEMA"),
    (V2020..=V2020, "unevaluated", "unevaluatedItems unevaluatedProperties", "SCHEMA"),
    (V4..=V2020, "validation", "type",
        "{'anyOf':[{'$ref':'#/simpleTypes'},{'type':'array','minItems':1,'uniqueItems':true,'items':{'$ref':'#/simpleTypes'}}]}"),
    (V4..=V4, "validation", "enum", "{'type':'array','minItems':1,'uniqueItems':true}"),
    (V6..=V2020, "validation", "enum", "{'type':'array'}"),
    (V6..=V2020, "validation", "const", "{}"),
    (V4..=V2020, "validation", "minimum maximum", "{'type':'number'}"),
    (V4..=V4, "validation", "exclusiveMinimum exclusiveMaximum", BOOLEAN),
    (V6..=V2020, "validation", "exclusiveMinimum exclusiveMaximum", "{'type':'number'}"),
    (V4..=V4, "validation", "multipleOf", "{'type':'number','minimum':0,'exclusiveMinimum':true}"),
    (V6..=V2020, "validation", "multipleOf", "{'type':'number','exclusiveMinimum':0}"),
    (V4..=V2020, "validation", "minLength maxLength minItems maxItems minProperties maxProperties", COUNT),
    (V4..=V2020, "validation", "pattern", STRING),
    (V4..=V2020, "validation", "uniqueItems", BOOLEAN),
    (V4..=V2020, "validation", "required", "{'$ref':'#/stringArray'}"),
    (V2019..=V2020, "validation", "minContains maxContains", COUNT),
    (V2019..=V2020, "validation", "dependentRequired", "{'type':'object','additionalProperties':{'$ref':'#/stringArray'}}"),
    (V4..=V2020, "meta-data", "title description", STRING),
    (V4..=V2020, "meta-data", "default", "{}"),
    (V6..=V2020, "meta-data", "examples", "{'type':'array'}"),
    (V7..=V2020, "meta-data", "readOnly writeOnly", BOOLEAN),
    (V2019..=V2020, "meta-data", "deprecated", BOOLEAN),
    (V4..=V2019, "format", "format", STRING),
    (V2020..=V2020, "format-annotation", "format", STRING),
    (V7..=V2020, "content", "contentEncoding contentMediaType", STRING),
    (V2019..=V2020, "content", "contentSchema", "SCHEMA"),
    (V4..=V2020, "", "definitions", NAMED_SCHEMAS),
    (V4..=V2020, "", "dependencies", "{'type':'object','additionalProperties':{'anyOf':[SCHEMA,{'$ref':'#/stringArray'}]}}"),
    (V2020..=V2020, "", "$recursiveAnchor", ANCHOR),
    (V2020..=V2020, "", "$recursiveRef", STRING),
];

#[rustfmt::skip]
const DEFINITIONS: &[Row] = &[
    (V2020..=V2020, "core", "anchorString", ANCHOR),
    (V2020..=V2020, "core", "uriString uriReferenceString", STRING),
    (V4..=V2020, "applicator", "schemaArray", SCHEMAS),
    (V4..=V2020, "validation", "simpleTypes", "{'enum':['null','boolean','object','array','number','integer','string']}"),
    (V4..=V4, "validation", "positiveInteger positiveIntegerDefault0", COUNT),
    (V6..=V2020, "validation", "nonNegativeInteger nonNegativeIntegerDefault0", COUNT),
    (V4..=V4, "validation", "stringArray", "{'type':'array','minItems':1,'uniqueItems':true,'items':{'type':'string'}}"),
    (V6..=V2020, "validation", "stringArray", "{'type':'array','uniqueItems':true,'items':{'type':'string'}}"),
];

/// The published URI and the document of the meta-schema at this URI. Schemas write it with `http` or `https`.
pub fn find(uri: &str) -> Option<(&'static str, &'static Value)> {
    static DOCUMENTS: LazyLock<Vec<(String, Value)>> = LazyLock::new(|| {
        let mut documents = Vec::new();
        for draft in [V4, V6, V7, V2019, V2020] {
            let rows = KEYWORDS.iter().filter(|row| row.0.contains(&draft) && (draft >= V2019 || row.1.is_empty()));
            let mut vocabularies: Vec<_> = rows.map(|row| row.1).collect();
            vocabularies.dedup();
            documents.extend(vocabularies.into_iter().filter_map(|vocabulary| document(draft, vocabulary)));
        }
        documents
    });
    let address = uri.strip_prefix("https://").or(uri.strip_prefix("http://"))?;
    let (uri, root) = DOCUMENTS.iter().find(|it| it.0.split_once("://").is_some_and(|parts| parts.1 == address))?;
    Some((uri, root))
}

/// The empty vocabulary stands for the whole draft.
fn document(draft: Draft, vocabulary: &str) -> Option<(String, Value)> {
    let (folder, schema, special) = match draft {
        V4 => (
            "http://json-schema.org/draft-04",
            "{'$ref':'#'}",
            "'dependencies':{'exclusiveMinimum':['minimum'],'exclusiveMaximum':['maximum']},",
        ),
        V6 => ("http://json-schema.org/draft-06", "{'$ref':'#'}", ""),
        V7 => ("http://json-schema.org/draft-07", "{'$ref':'#'}", ""),
        V2019 => ("https://json-schema.org/draft/2019-09", "{'$recursiveRef':'#'}", "'$recursiveAnchor':true,"),
        V2020 => ("https://json-schema.org/draft/2020-12", "{'$dynamicRef':'#meta'}", "'$dynamicAnchor':'meta',"),
    };
    let [keywords, definitions] = [KEYWORDS, DEFINITIONS].map(|rows| {
        let rows = rows.iter().filter(|row| row.0.contains(&draft) && (vocabulary.is_empty() || row.1 == vocabulary));
        let members = rows.flat_map(|row| row.2.split(' ').map(|name| format!("'{name}':{}", row.3)));
        members.collect::<Vec<_>>().join(",")
    });
    let types = if draft == V4 { "'object'" } else { "['object','boolean']" };
    let defs = if draft >= V2019 { "$defs" } else { "definitions" };
    let text = format!(
        "{{'$schema':'{folder}/schema',{special}'type':{types},'properties':{{{keywords}}},'{defs}':{{{definitions}}}}}"
    );
    let text = text.replace("#/", &format!("#/{defs}/")).replace("SCHEMA", schema).replace('\'', "\"");
    let uri = if vocabulary.is_empty() { format!("{folder}/schema") } else { format!("{folder}/meta/{vocabulary}") };
    Some((uri, json::parse(&text).ok()?))
}
