//! RenewDelegationToken (key 39), versions 1 and 2 (KIP-48); the active controller answers.
//!
//! - 2: flexible.
//!
//! No ACL applies: the client must know the token's HMAC, and be its owner or a renewer.

use millrace_metadata::Refusal;
use millrace_model::Timestamp;
use millrace_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use millrace_protocol::messages::renew_delegation_token_response::RenewDelegationTokenResponse;

use super::Context;
use crate::api::common::tokens;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 2);

/// Moves a token's expiry, at most `delegation.token.expiry.time.ms` from now.
pub async fn handle(
    context: &Context,
    request: &RenewDelegationTokenRequest,
) -> Result<RenewDelegationTokenResponse, Refusal> {
    let period = Some(tokens::period(context, request.renew_period_ms, tokens::EXPIRY_TIME));
    let expiry = tokens::set_expiry(context, &request.hmac, period).await?;
    Ok(RenewDelegationTokenResponse { expiry_timestamp_ms: expiry.get(), ..Default::default() })
}

/// The response to a request that failed as a whole.
pub fn refuse(
    _request: &RenewDelegationTokenRequest,
    why: Refusal,
) -> RenewDelegationTokenResponse {
    RenewDelegationTokenResponse {
        error_code: why.code.code(),
        expiry_timestamp_ms: Timestamp::NONE.get(),
        ..Default::default()
    }
}
