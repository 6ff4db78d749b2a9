//! AlterUserScramCredentials (key 51), version 0 (KIP-554); the active controller answers.
//!
//! The client sends a salted password, and the metadata stores only the keys derived from it. As in
//! Kafka, a request may name a user once, even for different mechanisms.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::Refusal;
use millrace_metadata::decide::{ScramChange, alter_scram_users, check_change_count};
use millrace_model::{ErrorCode, Operation, map_of, set_of};
use millrace_protocol::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use millrace_protocol::messages::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use millrace_security::{SCRAM_ITERATIONS, ScramCredential, ScramHash};

use super::{Context, code_and_message, duplicates};
use crate::api::common::security_decisions;
use millrace_data_path::access::scram::{mechanism_of, stored_user};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Sets and deletes credentials. The response has one result for each user.
pub async fn handle(
    context: &Context,
    request: &AlterUserScramCredentialsRequest,
) -> Result<AlterUserScramCredentialsResponse, Refusal> {
    check_change_count(names(request).count())?;
    let changes =
        request.deletions.iter().map(deletion).chain(request.upsertions.iter().map(upsertion));
    let mut by_user: BTreeMap<_, _> = map_of(names(request).zip(changes));
    for name in duplicates(names(request)) {
        let why = "A user credential cannot be altered twice in the same request";
        by_user.insert(name, Err(Refusal::new(ErrorCode::DuplicateResource, why)));
    }
    let (names, changes): (Vec<_>, Vec<_>) = by_user.into_iter().unzip();
    let random = context.node.host.random.clone();
    let altered = security_decisions::store_each(context, changes, move |image, valid| {
        alter_scram_users(image, valid).with_cluster_secret(image, false, || random.uuid())
    })
    .await?;
    altered.iter().flatten().for_each(|change| audit(context, change));
    let results =
        names.into_iter().zip(altered).map(|(name, altered)| respond(name, altered.map(drop)));
    Ok(AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() })
}

/// The response to a request that failed as a whole.
pub fn refuse(
    request: &AlterUserScramCredentialsRequest,
    why: Refusal,
) -> AlterUserScramCredentialsResponse {
    let names: BTreeSet<_> = set_of(names(request));
    let results = names.into_iter().map(|name| respond(name, Err(why.clone())));
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

/// The users of the deletions, then those of the upsertions.
fn names(request: &AlterUserScramCredentialsRequest) -> impl Iterator<Item = &str> {
    let deleted = request.deletions.iter().map(|deletion| deletion.name.as_str());
    deleted.chain(request.upsertions.iter().map(|upsertion| upsertion.name.as_str()))
}

fn deletion(deletion: &ScramCredentialDeletion) -> Result<ScramChange, Refusal> {
    let hash = checked_hash(&deletion.name, deletion.mechanism)?;
    Ok(ScramChange::Delete(deletion.name.clone(), mechanism_of(hash)))
}

fn upsertion(upsertion: &ScramCredentialUpsertion) -> Result<ScramChange, Refusal> {
    let ScramCredentialUpsertion { name, salt, salted_password, .. } = upsertion;
    let hash = checked_hash(name, upsertion.mechanism)?;
    let iterations = u32::try_from(upsertion.iterations).unwrap_or(0);
    let why = if iterations < *SCRAM_ITERATIONS.start() {
        "Too few iterations"
    } else if iterations > *SCRAM_ITERATIONS.end() {
        "Too many iterations"
    } else if salt.is_empty() || salted_password.is_empty() {
        "Salt and salted password must not be empty"
    } else {
        let credential =
            ScramCredential::from_salted_password(hash, salted_password, salt, iterations);
        return Ok(ScramChange::Set(stored_user(name.clone(), hash, credential)));
    };
    Err(Refusal::new(ErrorCode::UnacceptableCredential, why))
}

fn checked_hash(name: &str, mechanism: i8) -> Result<ScramHash, Refusal> {
    if name.is_empty() {
        return Err(Refusal::new(ErrorCode::UnacceptableCredential, "Username must not be empty"));
    }
    ScramHash::from_code(mechanism)
        .ok_or_else(|| Refusal::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"))
}

fn audit(context: &Context, change: &ScramChange) {
    let (verb, name, mechanism) = match change {
        ScramChange::Set(user) => ("set", &user.name, user.mechanism.name()),
        ScramChange::Delete(name, mechanism) => ("deleted", name, mechanism.name()),
    };
    let what = format!("{verb} the {mechanism} credential of user {name}");
    context.audit_cluster_change(Operation::Alter, what);
}

fn respond(name: &str, result: Result<(), Refusal>) -> AlterUserScramCredentialsResult {
    let (code, message) = code_and_message(result);
    AlterUserScramCredentialsResult::new(name.to_owned(), code, message)
}
