//! SaslHandshake (17) and SaslAuthenticate (36). [`crate::authentication::session`] serves them where clients authenticate. Requests
//! arrive here if there is nothing to do: the listener does not use SASL, or SaslHandshake is missing.

pub use chronik_proto_kafka::api::sasl_authenticate::SaslAuthenticateRequest;
pub use chronik_proto_kafka::api::sasl_handshake::SaslHandshakeRequest;

use crate::handler::{Call, Handler, Reply};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::sasl_authenticate::SaslAuthenticateResponse;
use chronik_proto_kafka::api::sasl_handshake::SaslHandshakeResponse;

impl Handler for SaslHandshakeRequest {
    fn handle(self, _: Call) -> Reply<SaslHandshakeResponse> {
        Reply::Now(SaslHandshakeResponse { error_code: ErrorCode::ILLEGAL_SASL_STATE.0, mechanisms: Vec::new() })
    }
}

impl Handler for SaslAuthenticateRequest {
    fn handle(self, call: Call) -> Reply<SaslAuthenticateResponse> {
        let words = if call.context.connection.listener.config.sasl.is_on() {
            "SaslHandshake must choose a mechanism before SaslAuthenticate."
        } else {
            "This listener does not use SASL."
        };
        Reply::Now(SaslAuthenticateResponse {
            error_code: ErrorCode::ILLEGAL_SASL_STATE.0,
            error_message: Some(words.into()),
            ..Default::default()
        })
    }
}
