//! SaslAuthenticate (key 36), versions 0 to 2.
//!
//! - 1: the session's lifetime (KIP-368); 2: flexible.
//!
//! Logins and re-authentication are answered by `listener::login`, before the dispatch. A request
//! gets here only if no login is under way.

use millrace_model::ErrorCode;
use millrace_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use millrace_protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;

use super::Context;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 2);

/// Refuses, as `KafkaApis.handleSaslAuthenticateRequest` does.
pub async fn handle(_: &Context, _: SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    let message = "SaslAuthenticate request received after successful authentication";
    SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some(message.to_owned()),
        ..Default::default()
    }
}
