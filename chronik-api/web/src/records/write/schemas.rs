//! Encodes keys and values with the schemas that a request names. The registry is asked as the caller.

use super::body::{NamedSchema, Record};
use crate::records::refusal::{Refusal, code};
use chronik_kafka::callers::CallerRequests;
use chronik_kafka::registry;
use chronik_wire::schemas::decoder::{self, Format, Part, SchemaId};
use chronik_wire::schemas::encoder::Encoder;
use chronik_wire::schemas::{self, Answer, LATEST, Request, Resolved, Schema};

/// A schema of the registry, not yet parsed.
pub struct Found {
    part: Part,
    pub id: i32,
    resolved: Resolved,
}

/// Finds the schema with this id. A text is registered, unless the subject has it. `None` if the request names no schema.
/// Without a `format`, it finds the subject's latest schema.
pub async fn find(
    requests: &CallerRequests,
    part: Part,
    subject: String,
    named: NamedSchema,
    format: Option<Format>,
) -> Result<Option<Found>, Refusal> {
    let ask = |request| registry::ask(&requests.broker, requests.caller.clone(), request);
    let refuse = |why: schemas::Error| {
        let code = match why.status() {
            403 => code::FORBIDDEN,
            _ if why.is_transient() => code::RETRY,
            _ => code::INVALID,
        };
        Refusal::new(code, format!("The schema of the {}s cannot be used: {why}", part.name()))
    };
    let unexpected = || Refusal::new(code::KAFKA, "The answer of the schema registry has no schema.");
    let id = match (named.id, named.text, format) {
        (_, _, None) => {
            let latest =
                Request::Version { subject: subject.clone(), version: LATEST, deleted: false, serialized: false };
            let Answer::Schema(Schema { id: Some(id), .. }) = ask(latest).await.map_err(refuse)? else {
                return Err(unexpected());
            };
            id
        }
        (Some(id), ..) => id,
        (None, None, _) => return Ok(None),
        (None, Some(text), Some(format)) => {
            let schema = Schema { schema: text, schema_type: Some(format.name().into()), ..Schema::default() };
            let (normalize, serialized) = (false, false);
            let subject = subject.clone();
            // Registering needs more rights, and a mode that allows it.
            let find = Request::Find {
                subject: subject.clone(),
                schema: schema.clone(),
                normalize,
                deleted: false,
                serialized,
            };
            let answer = match ask(find).await {
                Err(why) if why.status() == 404 => {
                    ask(Request::Register { subject, schema, normalize, serialized, force: false }).await
                }
                answer => answer,
            };
            let Answer::Schema(Schema { id: Some(id), .. }) = answer.map_err(refuse)? else { return Err(unexpected()) };
            id
        }
    };
    match ask(Request::resolve(&subject, SchemaId::Number(id), true)).await.map_err(refuse)? {
        Answer::Resolved(resolved) => Ok(Some(Found { part, id, resolved })),
        _ => Err(unexpected()),
    }
}

impl Found {
    /// `format` is that of a body in the v2 format, which has Avro's own JSON. It may take long.
    pub fn encoder(self, format: Option<Format>) -> Result<Encoder, Refusal> {
        let Self { part, id, resolved: Resolved { schema, references, .. } } = self;
        let refuse = |why| Refusal::new(code::INVALID, format!("Schema {id} cannot be used: {why}."));
        let schema = references.and_then(|references| decoder::parse(&schema, &references)).map_err(refuse)?;
        if let Some(format) = format.filter(|format| *format != schema.format()) {
            return Err(refuse(format!(
                "it is {}, and the media type of the request is for {format}",
                schema.format()
            )));
        }
        let (name, takes_avro_json) = (format!("schema {id}"), format.is_some());
        Ok(Encoder { part, name, id: SchemaId::Number(id), schema, message: None, takes_avro_json })
    }
}

/// Encodes these parts. `encoders` are for keys and for values. Null stays null. The error continues a sentence about the record.
pub fn encode(encoders: &[Option<Encoder>; 2], parts: &[Part], record: &mut Record) -> Result<(), String> {
    for &part in parts {
        let Some(json) = (if part == Part::Key { &mut record.key } else { &mut record.value }) else { continue };
        let Some(encoder) = &encoders[part as usize] else {
            return Err(format!("its {0} needs a schema. Add {0}_schema_id or {0}_schema to the body", part.name()));
        };
        *json = encoder.encode(json)?.into();
        // This header would win over the id.
        record.headers.retain(|(name, _)| name != part.header());
    }
    Ok(())
}
