//! What the four APIs of delegation tokens share (KIP-48).

use std::time::Duration;

use millrace_config::{Key, broker, key};
use millrace_metadata::decide::set_token_expiry;
use millrace_metadata::{DelegationToken, Refusal};
use millrace_model::{ErrorCode, Operation, ResourceKind, Secret, Timestamp};
use millrace_security::token_hmac;

use super::security_decisions;
use crate::api::Context;

/// The setting with the longest time from a token's creation or renewal to its expiry.
pub(crate) const EXPIRY_TIME: Key<key::LongMillis> = broker::DELEGATION_TOKEN_EXPIRY_TIME_MS;

/// The key of all tokens, if the client may use these APIs.
///
/// Refuses with DELEGATION_TOKEN_REQUEST_NOT_ALLOWED if the client has not authenticated or has used
/// a token to do so, and with DELEGATION_TOKEN_AUTH_DISABLED if there is no key.
pub(crate) fn secret_key(context: &Context) -> Result<Secret, ErrorCode> {
    if !context.caller.may_use_tokens() {
        return Err(ErrorCode::DelegationTokenRequestNotAllowed);
    }
    match context.node.config().settings.text(broker::DELEGATION_TOKEN_SECRET_KEY) {
        "" => Err(ErrorCode::DelegationTokenAuthDisabled),
        key => Ok(key.into()),
    }
}

/// The period that a client asks for. `setting` is its limit, and its default if it is not positive.
pub(crate) fn period(context: &Context, wanted_ms: i64, setting: Key<key::LongMillis>) -> Duration {
    let limit: Duration = context.node.config().settings.get(setting);
    match u64::try_from(wanted_ms) {
        Ok(wanted_ms @ 1..) => Duration::from_millis(wanted_ms).min(limit),
        _ => limit,
    }
}

/// The type and name of a token's requester; empty before version 3, which added these fields.
pub(crate) fn requester(context: &Context, token: &DelegationToken) -> (String, String) {
    if context.api_version < 3 {
        return Default::default();
    }
    (token.requester.kind().to_owned(), token.requester.name().to_owned())
}

/// Lets the token with this HMAC expire after `period`, or removes it. Returns its expiry.
pub(crate) async fn set_expiry(
    context: &Context,
    hmac: &[u8],
    period: Option<Duration>,
) -> Result<Timestamp, Refusal> {
    let key = secret_key(context)?;
    let hmac = Secret::from(hmac.to_vec());
    // The HMAC is the token's password, so the metadata has no index of it.
    let found = security_decisions::search(context, move |image| {
        let mut ids = image.delegation_tokens().map(|token| &token.id);
        ids.find(|id| token_hmac(&key, id) == hmac).cloned()
    });
    let id = found.await?.ok_or(ErrorCode::DelegationTokenNotFound)?;
    let token = id.clone();
    let caller = context.caller.principal.clone();
    let now = context.node.host.clock.wall();
    let decide = move |image: &_| set_token_expiry(image, &token, &caller, period, now);
    let expiry = security_decisions::change(context, decide).await?;
    let what = format!("set the expiry of the delegation token to {}", expiry.to_utc());
    context.audit_change(Operation::Alter, ResourceKind::DelegationToken, &id, what);
    Ok(expiry)
}
