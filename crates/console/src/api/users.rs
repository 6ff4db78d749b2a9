//! SCRAM users (KIP-554).

use millrace_client::admin::users::NewCredential;
use millrace_model::Principal;
use millrace_security::{Mechanism, SCRAM_ITERATIONS, ScramHash};
use serde_json::{Value, json};

use super::{Call, once_shown};
use crate::error::Result;
use crate::params::{Params, invalid};

/// A page of the users with their mechanisms.
pub async fn list(Call { client, params, .. }: Call) -> Result<Value> {
    let is_wanted = params.filter()?;
    let users = client.describe_credentials(None).await?;
    let (total, users) = params.page(users.iter().filter(|(user, _)| is_wanted(user)).collect())?;
    let items = users.into_iter().map(|(user, credentials)| {
        let credentials = credentials.iter().map(|(hash, iterations)| {
            json!({"mechanism": Mechanism::Scram(*hash).name(), "iterations": iterations})
        });
        json!({"user": user, "credentials": Value::from_iter(credentials)})
    });
    Ok(json!({"total": total, "items": Value::from_iter(items)}))
}

/// Sets a user's password for one mechanism.
pub async fn set(call: Call) -> Result<Value> {
    let params = &call.params;
    let (least, most) = SCRAM_ITERATIONS.into_inner();
    let iterations = params.optional_number("iterations")?.unwrap_or(least);
    // The password is salted here, before a broker could refuse the number.
    if !SCRAM_ITERATIONS.contains(&iterations) {
        return Err(invalid("iterations", &format!("must be from {least} to {most}")));
    }
    let password = match params.text("password")? {
        "" => return Err(invalid("password", "is empty")),
        password => password.into(),
    };
    let (user, hash) = credential(params)?;
    call.client
        .alter_credentials(user, &[NewCredential { hash, iterations, password }], &[])
        .await?;
    finish(&call, true).await
}

/// Deletes a user's password for one mechanism.
pub async fn delete(call: Call) -> Result<Value> {
    let (user, hash) = credential(&call.params)?;
    call.client.alter_credentials(user, &[], &[hash]).await?;
    finish(&call, false).await
}

/// Waits for the change, and makes the user's sessions prove their password again.
async fn finish(Call { state, client, params, .. }: &Call, exists: bool) -> Result<Value> {
    let (user, hash) = credential(params)?;
    let is_shown = || async {
        let users = client.describe_credentials(Some(user)).await?;
        Ok(users.values().flatten().any(|(known, _)| *known == hash) == exists)
    };
    let answer = once_shown(is_shown).await;
    state.logins.drop_clients(&Principal::user(user));
    answer
}

fn credential(params: &Params) -> Result<(&str, ScramHash)> {
    match params.word("mechanism", Mechanism::parse)? {
        Mechanism::Scram(hash) => Ok((params.text("user")?, hash)),
        _ => Err(invalid("mechanism", "must be SCRAM-SHA-256 or SCRAM-SHA-512")),
    }
}
