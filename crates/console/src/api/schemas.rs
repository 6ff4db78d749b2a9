//! The subjects of the brokers' own registry, with the rights of the person who asks.
//!
//! A registry of the settings is not listed: its one login would show every subject to every person.

use futures::{StreamExt, TryStreamExt, stream};
use millrace_client::schemas::SchemaFailure;
use millrace_client::{ClusterClient, path_segment};
use serde_json::{Value, json};

use super::Call;
use crate::error::Result;
use crate::limits::PARALLEL_SUBJECTS;

/// A page of the subjects of all contexts, each with its newest version.
pub async fn list(Call { client, params, .. }: Call) -> Result<Value> {
    let is_wanted = params.filter()?;
    let all = client.read_registry("/subjects?subjectPrefix=%3A%2A%3A").await?;
    let names = all.as_array().into_iter().flatten().filter_map(Value::as_str);
    let names = Vec::from_iter(names.filter(|name| is_wanted(name)).map(str::to_owned));
    let (total, names) = params.page(names)?;
    let rows = stream::iter(names).map(|subject| row(client.clone(), subject));
    let items: Vec<Value> = rows.buffered(PARALLEL_SUBJECTS).try_collect().await?;
    Ok(json!({"total": total, "items": items}))
}

async fn row(client: ClusterClient, subject: String) -> Result<Value> {
    let path = format!("/subjects/{}/versions/latest", path_segment(&subject));
    let latest = match client.read_registry(&path).await {
        // The subject was deleted after it was listed.
        Err(SchemaFailure::Refused { status: 404, .. }) => Value::Null,
        answer => answer?,
    };
    Ok(
        json!({"subject": subject, "type": latest["schemaType"], "version": latest["version"], "id": latest["id"]}),
    )
}

/// The versions of a subject, and the level of compatibility that holds for it.
pub async fn subject(Call { client, params, .. }: Call) -> Result<Value> {
    let subject = path_segment(params.text("subject")?);
    let versions = client.read_registry(&format!("/subjects/{subject}/versions")).await?;
    let config = client.read_registry(&format!("/config/{subject}?defaultToGlobal=true")).await;
    let config = config.unwrap_or_default();
    Ok(json!({"versions": versions, "compatibility": config["compatibilityLevel"]}))
}

/// One version with its text.
pub async fn version(Call { client, params, .. }: Call) -> Result<Value> {
    let subject = path_segment(params.text("subject")?);
    let version: u32 = params.number("version")?;
    let found = client.read_registry(&format!("/subjects/{subject}/versions/{version}")).await?;
    let references = found["references"].as_array().map_or(&[][..], Vec::as_slice);
    Ok(json!({
        "version": version,
        "id": found["id"],
        "guid": found["guid"],
        "type": found["schemaType"],
        "text": found["schema"],
        "references": references,
    }))
}
