//! ExpireDelegationToken (key 40), versions 1 and 2 (KIP-48); the active controller answers.
//!
//! - 2: flexible.
//!
//! No ACL applies: the client must know the token's HMAC, and be its owner or a renewer.

use std::time::Duration;

use millrace_metadata::Refusal;
use millrace_model::Timestamp;
use millrace_protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use millrace_protocol::messages::expire_delegation_token_response::ExpireDelegationTokenResponse;

use super::Context;
use crate::api::common::tokens;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 2);

/// Lets a token expire after the given period. A negative period removes it at once.
pub async fn handle(
    context: &Context,
    request: &ExpireDelegationTokenRequest,
) -> Result<ExpireDelegationTokenResponse, Refusal> {
    let period = u64::try_from(request.expiry_time_period_ms).ok().map(Duration::from_millis);
    let expiry = tokens::set_expiry(context, &request.hmac, period).await?;
    Ok(ExpireDelegationTokenResponse { expiry_timestamp_ms: expiry.get(), ..Default::default() })
}

/// The response to a request that failed as a whole.
pub fn refuse(
    _request: &ExpireDelegationTokenRequest,
    why: Refusal,
) -> ExpireDelegationTokenResponse {
    ExpireDelegationTokenResponse {
        error_code: why.code.code(),
        expiry_timestamp_ms: Timestamp::NONE.get(),
        ..Default::default()
    }
}
