//! SaslHandshake (key 17), versions 0 and 1.
//!
//! - 1: the tokens follow in SaslAuthenticate requests, not bare (KIP-152).
//!
//! Logins and re-authentication are answered by `listener::login`, before the dispatch. A request
//! gets here only if no login is due.

use millrace_model::ErrorCode;
use millrace_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use millrace_protocol::messages::sasl_handshake_response::SaslHandshakeResponse;

use super::Context;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Refuses, as `KafkaApis.handleSaslHandshakeRequest` does.
pub async fn handle(_: &Context, _: SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code(), mechanisms: Vec::new() }
}
