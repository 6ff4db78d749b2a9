//! DescribeUserScramCredentials (key 50), version 0 (KIP-554).
//!
//! Each node answers from its own image, with mechanisms and iterations but no salts or keys.

use std::collections::BTreeSet;

use millrace_metadata::{Image, Refusal, ScramMechanism};
use millrace_model::{ErrorCode, set_of};
use millrace_protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use millrace_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
};

use super::{Context, duplicates};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Describes the named users, or all users if the request names none.
pub async fn handle(
    context: &Context,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let image = context.node.image();
    let named = || request.users.iter().flatten().map(|user| user.name.as_str());
    let twice = duplicates(named());
    let mut names: BTreeSet<&str> = set_of(named());
    if names.is_empty() {
        names.extend(image.scram_users().map(|user| user.name.as_str()));
    }
    let results = names.into_iter().map(|name| describe(&image, name, twice.contains(name)));
    DescribeUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

/// The response to a request that failed as a whole.
pub fn refuse(
    request: &DescribeUserScramCredentialsRequest,
    why: Refusal,
) -> DescribeUserScramCredentialsResponse {
    let results = request.users.iter().flatten().map(|user| refused(&user.name, why.clone()));
    DescribeUserScramCredentialsResponse {
        results: results.collect(),
        error_code: why.code.code(),
        error_message: why.message,
        ..Default::default()
    }
}

fn describe(image: &Image, name: &str, is_duplicate: bool) -> DescribeUserScramCredentialsResult {
    let users =
        ScramMechanism::VALUES.into_iter().filter_map(|known| image.scram_user(name, known));
    let credential_infos: Vec<_> = users
        .map(|user| CredentialInfo::new(user.mechanism.code(), user.iterations.cast_signed()))
        .collect();
    let (code, why) = if is_duplicate {
        (
            ErrorCode::DuplicateResource,
            "Cannot describe SCRAM credentials for the same user twice in a single request",
        )
    } else if credential_infos.is_empty() {
        (ErrorCode::ResourceNotFound, "Attempt to describe a user credential that does not exist")
    } else {
        let user = name.to_owned();
        return DescribeUserScramCredentialsResult { user, credential_infos, ..Default::default() };
    };
    refused(name, Refusal::new(code, format!("{why}: {name:.1000}")))
}

fn refused(name: &str, why: Refusal) -> DescribeUserScramCredentialsResult {
    DescribeUserScramCredentialsResult::new(
        name.to_owned(),
        why.code.code(),
        why.message,
        Vec::new(),
    )
}
