//! DescribeDelegationToken (key 41), versions 1 to 3 (KIP-48).
//!
//! - 2: flexible; 3: the requester (KIP-373).
//!
//! A client sees a token, with its HMAC, if it is the owner, the requester or a renewer, or if it may
//! Describe the token or DescribeTokens of the owner. So without an authorizer every authenticated
//! client sees all tokens, as in Kafka.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_metadata::DelegationToken;
use millrace_model::{Operation, Principal, ResourceKind, Secret};
use millrace_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenRequest;
use millrace_protocol::messages::describe_delegation_token_response::{
    DescribeDelegationTokenResponse, DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use millrace_security::token_hmac;

use super::Context;
use crate::api::common::tokens;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 3);

/// Lists the tokens that the client may see: all, or those that name one of the given principals.
pub async fn handle(
    context: &Context,
    request: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    let key = match tokens::secret_key(context) {
        Ok(key) => key,
        Err(error) => {
            return DescribeDelegationTokenResponse {
                error_code: error.code(),
                ..Default::default()
            };
        }
    };
    let named: Option<BTreeSet<_>> = request.owners.map(|owners| {
        owners
            .iter()
            .map(|owner| Principal::new(&owner.principal_type, &owner.principal_name))
            .collect()
    });
    let is_named =
        |principal: &Principal| named.as_ref().is_none_or(|named| named.contains(principal));
    let image = context.node.image();
    let selected: Vec<_> =
        image.delegation_tokens().filter(|token| token.principals().any(is_named)).collect();
    let is_own = |token: &DelegationToken| {
        token.principals().any(|principal| *principal == context.caller.principal)
    };
    let (ids, owners): (Vec<_>, Vec<_>) = selected
        .iter()
        .filter(|token| !is_own(token))
        .map(|token| (token.id.as_str(), token.owner.as_str()))
        .unzip();
    let ids = context.filter(Operation::Describe, ResourceKind::DelegationToken, ids).await;
    let owners = context.filter(Operation::DescribeTokens, ResourceKind::User, owners).await;
    let visible = selected.into_iter().filter(|token| {
        is_own(token) || ids.allows(&token.id) || owners.allows(token.owner.as_str())
    });
    let tokens = visible.map(|token| describe(context, &key, token)).collect();
    DescribeDelegationTokenResponse { tokens, ..Default::default() }
}

fn describe(context: &Context, key: &Secret, token: &DelegationToken) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|renewer| DescribedDelegationTokenRenewer {
        principal_type: renewer.kind().to_owned(),
        principal_name: renewer.name().to_owned(),
        ..Default::default()
    });
    let (requester_type, requester_name) = tokens::requester(context, token);
    DescribedDelegationToken {
        principal_type: token.owner.kind().to_owned(),
        principal_name: token.owner.name().to_owned(),
        token_requester_principal_type: requester_type,
        token_requester_principal_name: requester_name,
        issue_timestamp: token.issued_at.get(),
        expiry_timestamp: token.expires_at.get(),
        max_timestamp: token.max_expires_at.get(),
        token_id: token.id.clone(),
        hmac: Bytes::copy_from_slice(token_hmac(key, &token.id).expose()),
        renewers: renewers.collect(),
        ..Default::default()
    }
}
