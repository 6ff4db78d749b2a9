//! Checks, registers and deletes schemas, and sets compatibility levels. Each call has the login of the
//! person, so the brokers check the ACLs and write the audit log.

use millrace_client::schemas::is_of_subject;
use serde_json::{Value, json};

use super::{config_path, level_in_force, null_if_missing, subject_segment};
use crate::api::Call;
use crate::error::Result;
use crate::params::{Params, invalid};

/// The fields of a check and of a registration.
pub const SCHEMA_FIELDS: &str = "subject type text references";

/// Says what a registration of the schema would do, and stores nothing.
pub async fn check(Call { client, mut params, .. }: Call) -> Result<Value> {
    let subject = subject_segment(&params)?;
    let body = schema_body(&mut params)?;
    let path = format!("/compatibility/subjects/{subject}/versions?verbose=true&warn=true");
    let verdict = client.send_to_registry("POST", &path, &body).await?;
    let versions = client.read_registry(&format!("/subjects/{subject}/versions")).await;
    let same = client.send_to_registry("POST", &format!("/subjects/{subject}"), &body).await;
    let same = null_if_missing(same)?;
    let name = params.text("subject")?;
    Ok(json!({
        "compatible": verdict["is_compatible"],
        "reasons": verdict["messages"].as_array().map_or(&[][..], Vec::as_slice),
        "warning": verdict["warning"],
        "level": level_in_force(&client, name).await?,
        "latest_version": null_if_missing(versions)?.as_array().and_then(|all| all.last()),
        "same_version": same.get("version").filter(|_| is_of_subject(&same, name)),
    }))
}

/// Adds a version to a subject, which may be new.
pub async fn register(Call { client, mut params, .. }: Call) -> Result<Value> {
    let path = format!("/subjects/{}/versions", subject_segment(&params)?);
    let stored = client.send_to_registry("POST", &path, &schema_body(&mut params)?).await?;
    Ok(json!({"version": stored["version"], "id": stored["id"]}))
}

/// Sets the level of a subject. Without `level`, the subject follows the default again.
pub async fn set_level(Call { client, params, .. }: Call) -> Result<Value> {
    let path = format!("/config/{}", subject_segment(&params)?);
    match params.optional_text("level")? {
        Some(level) => client.send_to_registry("PUT", &path, &level_body(level)).await?,
        // "Not found" means that the subject follows the default already.
        None => null_if_missing(client.send_to_registry("DELETE", &path, "").await)?,
    };
    Ok(json!({}))
}

/// Sets the level of all subjects that have none of their own.
pub async fn set_default_level(Call { client, params, .. }: Call) -> Result<Value> {
    client.send_to_registry("PUT", &config_path(""), &level_body(params.text("level")?)).await?;
    Ok(json!({}))
}

/// Deletes all versions of a subject.
pub async fn delete_subject(call: Call) -> Result<Value> {
    let path = format!("/subjects/{}", subject_segment(&call.params)?);
    delete(&call, &path).await
}

/// Deletes one version of a subject.
pub async fn delete_version(call: Call) -> Result<Value> {
    let version: u32 = call.params.number("version")?;
    let path = format!("/subjects/{}/versions/{version}", subject_segment(&call.params)?);
    delete(&call, &path).await
}

/// The registry refuses a permanent deletion unless a soft one came first.
async fn delete(Call { client, params, .. }: &Call, path: &str) -> Result<Value> {
    let is_permanent = params.choice("deletion", &[("soft", false), ("permanent", true)])?;
    client.send_to_registry("DELETE", &format!("{path}?permanent={is_permanent}"), "").await?;
    Ok(json!({}))
}

fn level_body(level: &str) -> String {
    json!({"compatibility": level}).to_string()
}

/// The schema of a request in the registry's JSON. A reference without a version means the latest one.
fn schema_body(params: &mut Params) -> Result<String> {
    let mut references = Vec::new();
    for reference in params.take_list("references", "name subject version")? {
        references.push(json!({
            "name": reference.text("name")?,
            "subject": reference.text("subject")?,
            "version": reference.optional_number::<i32>("version")?.unwrap_or(-1),
        }));
    }
    let text = params.optional_text("text")?.filter(|text| !text.trim().is_empty());
    let text = text.ok_or_else(|| invalid("text", "must have a schema"))?;
    let kind = params.text("type")?;
    Ok(json!({"schemaType": kind, "schema": text, "references": references}).to_string())
}
