//! CreateDelegationToken (key 38), versions 1 to 3 (KIP-48); the active controller answers.
//!
//! - 2: flexible; 3: tokens for another owner, with the right CreateTokens on that user (KIP-373).
//!
//! A login by token always becomes a `User`, so an owner of another type is refused.

use std::time::Duration;

use bytes::Bytes;
use millrace_config::broker;
use millrace_host::log_limited;
use millrace_metadata::decide::create_token;
use millrace_metadata::{DelegationToken, Refusal};
use millrace_model::{ErrorCode, Operation, Principal, ResourceKind, Timestamp};
use millrace_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use millrace_protocol::messages::create_delegation_token_response::CreateDelegationTokenResponse;
use millrace_security::token_hmac;

use super::Context;
use crate::api::common::{security_decisions, tokens};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 3);

/// Creates a token. The response holds its HMAC, which is its password.
pub async fn handle(
    context: &Context,
    request: &CreateDelegationTokenRequest,
) -> Result<CreateDelegationTokenResponse, Refusal> {
    let key = tokens::secret_key(context)?;
    let token = new_token(context, request);
    let operation = Operation::CreateTokens;
    let kind = ResourceKind::User;
    let owner = &token.owner;
    if *owner != token.requester
        && context.authorize(operation, kind, owner.as_str()).await.is_err()
    {
        return Err(ErrorCode::DelegationTokenAuthorizationFailed.into());
    }
    let stored = token.clone();
    let created = security_decisions::change(context, move |image| create_token(image, &stored));
    // The response has no field for the reason.
    created.await.inspect_err(|why| {
        log_limited!(warn, why.code.code(), requester = ?token.requester.as_str(), %why,
            "refused to create a delegation token");
    })?;
    let what = format!("created delegation token {}", token.id);
    context.audit_change(operation, kind, owner.as_str(), what);
    let (requester_type, requester_name) = tokens::requester(context, &token);
    Ok(CreateDelegationTokenResponse {
        principal_type: owner.kind().to_owned(),
        principal_name: owner.name().to_owned(),
        token_requester_principal_type: requester_type,
        token_requester_principal_name: requester_name,
        issue_timestamp_ms: token.issued_at.get(),
        expiry_timestamp_ms: token.expires_at.get(),
        max_timestamp_ms: token.max_expires_at.get(),
        hmac: Bytes::copy_from_slice(token_hmac(&key, &token.id).expose()),
        token_id: token.id,
        ..Default::default()
    })
}

/// The response to a request that failed as a whole.
pub fn refuse(
    _request: &CreateDelegationTokenRequest,
    why: Refusal,
) -> CreateDelegationTokenResponse {
    CreateDelegationTokenResponse {
        error_code: why.code.code(),
        issue_timestamp_ms: Timestamp::NONE.get(),
        expiry_timestamp_ms: Timestamp::NONE.get(),
        max_timestamp_ms: Timestamp::NONE.get(),
        ..Default::default()
    }
}

fn new_token(context: &Context, request: &CreateDelegationTokenRequest) -> DelegationToken {
    let requester = context.caller.principal.clone();
    let owner = match request.owner_principal_name.as_deref() {
        None | Some("") => requester.clone(),
        Some(name) => Principal::new(request.owner_principal_type.as_deref().unwrap_or(""), name),
    };
    let renewers = request.renewers.iter();
    let renewers =
        renewers.map(|renewer| Principal::new(&renewer.principal_type, &renewer.principal_name));
    let lifetime =
        tokens::period(context, request.max_lifetime_ms, broker::DELEGATION_TOKEN_MAX_LIFETIME_MS);
    let validity =
        context.node.config().settings.get::<Duration>(tokens::EXPIRY_TIME).min(lifetime);
    let now = context.node.host.clock.wall();
    DelegationToken {
        id: context.node.host.random.uuid().to_string(),
        owner,
        requester,
        renewers: renewers.collect(),
        issued_at: now,
        expires_at: now.after(validity),
        max_expires_at: now.after(lifetime),
    }
}
