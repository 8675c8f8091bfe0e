//! Encodes keys and values with the schemas that a request names. The registry is asked as the caller.

use super::body::{NamedSchema, Record};
use crate::records::refusal::{Refusal, code};
use chronik_client::schemas::decoder::{self, Format, Part, SchemaId};
use chronik_client::schemas::encoder::Encoder;
use chronik_client::schemas::{self, Answer, Request, Resolved, Schema};
use chronik_host::kafka::callers::CallerRequests;
use chronik_host::kafka::registry;

/// A schema of the registry, not yet parsed.
pub struct Found {
    part: Part,
    pub id: i32,
    resolved: Resolved,
}

/// Finds the schema with this id. A text is registered, unless the subject has it. `None` if the request names no schema.
pub async fn find(
    requests: &CallerRequests,
    part: Part,
    subject: String,
    named: NamedSchema,
    format: Format,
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
    let id = match (named.id, named.text) {
        (Some(id), _) => id,
        (None, None) => return Ok(None),
        (None, Some(text)) => {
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
    /// It may take long.
    pub fn encoder(self, format: Format) -> Result<Encoder, Refusal> {
        let Self { part, id, resolved: Resolved { schema, references, .. } } = self;
        let refuse = |why| Refusal::new(code::INVALID, format!("Schema {id} cannot be used: {why}."));
        let schema = references.and_then(|references| decoder::parse(&schema, &references)).map_err(refuse)?;
        if schema.format() != format {
            return Err(refuse(format!(
                "it is {}, and the media type of the request is for {format}",
                schema.format()
            )));
        }
        Ok(Encoder { part, name: format!("schema {id}"), id: SchemaId::Number(id), schema, message: None })
    }
}

/// `encoders` are for keys and for values. Null stays null. The error continues a sentence about the record.
pub fn encode(encoders: &[Option<Encoder>; 2], record: &mut Record) -> Result<(), String> {
    for (part, field) in [(Part::Key, &mut record.key), (Part::Value, &mut record.value)] {
        let Some(json) = field else { continue };
        let Some(encoder) = &encoders[part as usize] else {
            return Err(format!("its {0} needs a schema. Add {0}_schema_id or {0}_schema to the body", part.name()));
        };
        *json = encoder.encode(json)?.into();
        // This header would win over the id.
        record.headers.retain(|(name, _)| name != part.header());
    }
    Ok(())
}
