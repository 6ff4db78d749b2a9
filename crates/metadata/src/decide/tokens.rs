//! The life of a delegation token (KIP-48, Kafka class `DelegationTokenControlManager`).

use std::sync::Arc;
use std::time::Duration;

use millrace_model::limits::{
    MAX_DELEGATION_TOKENS, MAX_SECURITY_CHANGES, MAX_TOKENS_PER_REQUESTER,
};
use millrace_model::{ErrorCode, Principal, Timestamp};

use super::security_limits::{check_room, check_size};
use super::{Decision, Draft, Refusal, all_or_nothing};
use crate::credential::DelegationToken;
use crate::image::Image;
use crate::record::SecurityRecord;

/// Stores a new token.
///
/// Refusals: INVALID_PRINCIPAL_TYPE unless the owner and the renewers are users; POLICY_VIOLATION
/// at a limit.
pub fn create_token(image: &Image, token: &DelegationToken) -> Decision<Result<(), Refusal>> {
    all_or_nothing(image, |draft| {
        if !token.owner.is_user() || !token.renewers.iter().all(Principal::is_user) {
            return Err(ErrorCode::InvalidPrincipalType.into());
        }
        check_size("token", token.principals().map(|principal| principal.as_str().len()).sum())?;
        check_room("delegation tokens", image.delegation_tokens().len(), MAX_DELEGATION_TOKENS)?;
        let own = image.delegation_tokens().filter(|known| known.requester == token.requester);
        check_room("delegation tokens of one requester", own.count(), MAX_TOKENS_PER_REQUESTER)?;
        draft.push_security(SecurityRecord::DelegationToken(Arc::new(token.clone())));
        Ok(())
    })
}

/// Lets a token expire `period` after `now`, at most at the end of its lifetime. Without a period,
/// removes it. Replies with the new expiry.
///
/// Refusals: DELEGATION_TOKEN_NOT_FOUND; DELEGATION_TOKEN_OWNER_MISMATCH if `caller` is not the
/// owner or a renewer; DELEGATION_TOKEN_EXPIRED, except for a removal.
pub fn set_token_expiry(
    image: &Image,
    id: &str,
    caller: &Principal,
    period: Option<Duration>,
    now: Timestamp,
) -> Decision<Result<Timestamp, Refusal>> {
    all_or_nothing(image, |draft| {
        let token = image.delegation_token(id).ok_or(ErrorCode::DelegationTokenNotFound)?;
        if token.owner != *caller && !token.renewers.contains(caller) {
            return Err(ErrorCode::DelegationTokenOwnerMismatch.into());
        }
        let Some(period) = period else {
            draft.push_security(SecurityRecord::RemoveDelegationToken { id: id.to_owned() });
            return Ok(now);
        };
        if token.is_expired(now) {
            return Err(ErrorCode::DelegationTokenExpired.into());
        }
        let expires_at = now.after(period).min(token.max_expires_at);
        let renewed = DelegationToken { expires_at, ..token.clone() };
        draft.push_security(SecurityRecord::DelegationToken(Arc::new(renewed)));
        Ok(expires_at)
    })
}

/// Removes up to [`MAX_SECURITY_CHANGES`] expired tokens, and replies with their number.
pub fn remove_expired_tokens(image: &Image, now: Timestamp) -> Decision<usize> {
    let mut draft = Draft::of(image);
    let expired = image.delegation_tokens().filter(|token| token.is_expired(now));
    for token in expired.take(MAX_SECURITY_CHANGES) {
        draft.push_security(SecurityRecord::RemoveDelegationToken { id: token.id.clone() });
    }
    let count = draft.records.len();
    draft.finish(count)
}
