//! The subjects of the brokers' own registry, with the rights of the person who asks.
//!
//! A registry of the settings is not listed: its one login would show every subject to every person.

pub mod changes;

use futures::{StreamExt, TryStreamExt, stream};
use millrace_client::schemas::{
    RecordPart, SchemaCache, SchemaChoice, SchemaFailure, Schemas, is_of_subject,
};
use millrace_client::{ClientError, ClusterClient, path_segment};
use serde_json::{Value, json};

use super::{Call, operations, topics};
use crate::error::{Kind, Result};
use crate::limits::{MAX_TOPIC_SUBJECTS, OPTIONAL_CALL_TIMEOUT, PARALLEL_SUBJECTS};
use crate::params::{Params, invalid};

/// A page of the subjects of all contexts, each with its newest version. With `deleted`, the page
/// has the subjects of which all versions are soft-deleted.
pub async fn list(Call { client, params, .. }: Call) -> Result<Value> {
    let is_wanted = params.filter()?;
    let is_deleted = params.flag("deleted")?;
    let mut names = subject_names(&client, "", is_deleted).await?;
    names.retain(|name| is_wanted(name));
    let (total, names) = params.page(names)?;
    let rows = stream::iter(names).map(|subject| row(client.clone(), subject, is_deleted));
    let items: Vec<Value> = rows.buffered(PARALLEL_SUBJECTS).try_collect().await?;
    Ok(json!({"total": total, "items": items}))
}

async fn row(client: ClusterClient, subject: String, is_deleted: bool) -> Result<Value> {
    let path = format!("/subjects/{}/versions/latest?deleted={is_deleted}", path_segment(&subject));
    // The subject may have been deleted after it was listed.
    let latest = null_if_missing(client.read_registry(&path).await)?;
    Ok(
        json!({"subject": subject, "type": latest["schemaType"], "version": latest["version"], "id": latest["id"]}),
    )
}

/// A page of the names of the subjects, for the search. It is empty if the registry does not answer soon.
pub async fn names(Call { client, params, .. }: Call) -> Result<Value> {
    let is_wanted = params.filter()?;
    let mut names = subject_names_soon(&client, "").await.unwrap_or_default();
    names.retain(|name| is_wanted(name));
    let (total, items) = params.page(names)?;
    Ok(json!({"total": total, "items": items}))
}

/// The subjects `TOPIC-key` and `TOPIC-value` of all contexts, those of the default context first.
/// If the registry does not answer soon, the lists are empty and `problem` says why.
pub async fn of_topic(Call { state, client, params, .. }: Call) -> Result<Value> {
    let topic = params.text("topic")?;
    // If the records use another registry, the ids of the brokers' own registry mean other schemas there.
    let found = if state.registry.is_external() {
        Ok(Vec::new())
    } else {
        subject_names_soon(&client, &format!("{topic}-")).await
    };
    let registry = Schemas { client: &client, cache: &SchemaCache::default(), caller: "" };
    let has_subjects = found.as_ref().is_ok_and(|names| !names.is_empty());
    let is_plain = has_subjects && registry.has_plain_json(topic).await?;
    let mut answer = json!({"problem": found.as_ref().err(), "plain_json": is_plain});
    let mut names = found.unwrap_or_default();
    names.sort_by_key(|name| !split_context(name).0.is_empty());
    for part in RecordPart::BOTH {
        let wanted = part.subject(topic);
        let own = names.iter().filter(|name| split_context(name).1 == wanted);
        answer[part.name()] = own.take(MAX_TOPIC_SUBJECTS).map(String::as_str).collect();
    }
    Ok(answer)
}

/// The versions of a subject, its compatibility level, and its topic.
pub async fn subject(Call { client, params, .. }: Call) -> Result<Value> {
    let subject = subject_segment(&params)?;
    let (context, name) = split_context(params.text("subject")?);
    let read = async |path: String| client.read_registry(&path).await;
    let all = read(format!("/subjects/{subject}/versions?deleted=true")).await?;
    let live = null_if_missing(read(format!("/subjects/{subject}/versions")).await)?;
    let own_config = null_if_missing(read(format!("/config/{subject}")).await)?;
    // The subjects `T-key` and `T-value` have the ACLs of the topic `T`, and any other those of its own name.
    let topic_name = name.strip_suffix("-value").or_else(|| name.strip_suffix("-key"));
    let topic = topics::with_operations(&client, topic_name.unwrap_or(name)).await.ok();
    Ok(json!({
        "versions": live.as_array().map_or(&[][..], Vec::as_slice),
        "all_versions": all,
        "own_level": own_config["compatibilityLevel"],
        "default_level": level_in_force(&client, context).await?,
        "topic": topic_name.filter(|_| topic.is_some()),
        "operations": topic.map(|topic| operations(topic.topic_authorized_operations)),
    }))
}

/// The compatibility level of the subjects that have none of their own.
pub async fn default_level(Call { client, .. }: Call) -> Result<Value> {
    Ok(json!({"level": level_in_force(&client, "").await?}))
}

/// One version with its text, also if it is soft-deleted.
pub async fn version(Call { client, params, .. }: Call) -> Result<Value> {
    let subject = subject_segment(&params)?;
    let version: u32 = params.number("version")?;
    let path = format!("/subjects/{subject}/versions/{version}?deleted=true");
    let found = client.read_registry(&path).await?;
    if !is_of_subject(&found, params.text("subject")?) {
        return Err(Kind::NotFound.because(format!("Version {version} not found.")));
    }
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

/// The top-level messages of a Protobuf version.
pub async fn messages(Call { state, client, params, .. }: Call) -> Result<Value> {
    let choice = SchemaChoice::Version(params.number("version")?);
    // Parsing a schema can take as much memory as a search.
    let _turn = state.searches.take().await?;
    let registry = Schemas { client: &client, cache: &SchemaCache::default(), caller: "" };
    let schema = registry.find(params.text("subject")?, choice).await?;
    Ok(json!({"items": schema.definition.message_names()}))
}

/// The subjects of all contexts whose names begin with `prefix`.
async fn subject_names(
    client: &ClusterClient,
    prefix: &str,
    only_deleted: bool,
) -> std::result::Result<Vec<String>, SchemaFailure> {
    let prefix = path_segment(&format!(":*:{prefix}"));
    let path = format!("/subjects?subjectPrefix={prefix}&deletedOnly={only_deleted}");
    Ok(serde_json::from_value(client.read_registry(&path).await?).unwrap_or_default())
}

/// Like [`subject_names`], for a page that must also work while the registry is down.
async fn subject_names_soon(
    client: &ClusterClient,
    prefix: &str,
) -> std::result::Result<Vec<String>, String> {
    match tokio::time::timeout(OPTIONAL_CALL_TIMEOUT, subject_names(client, prefix, false)).await {
        // With 503, the topic `_schemas` belongs to another registry.
        Ok(Err(SchemaFailure::Refused { status: 503, .. })) => Ok(Vec::new()),
        Ok(Err(SchemaFailure::Client(error)))
            if matches!(*error, ClientError::NeedsMillrace { .. }) =>
        {
            Ok(Vec::new())
        }
        Ok(names) => names.map_err(|why| why.to_string()),
        Err(_) => Err("the schema registry does not answer".to_owned()),
    }
}

/// The level that holds for a subject or a context such as `:.eu:`. An empty `scope` is the whole registry.
async fn level_in_force(client: &ClusterClient, scope: &str) -> Result<Value> {
    let path = format!("{}?defaultToGlobal=true", config_path(scope));
    Ok(client.read_registry(&path).await?["compatibilityLevel"].take())
}

fn config_path(scope: &str) -> String {
    if scope.is_empty() { "/config".to_owned() } else { format!("/config/{}", path_segment(scope)) }
}

/// The field `subject`, encoded for a path. A subject without a name is refused, because the
/// registry would take it for a whole context, or for all subjects.
fn subject_segment(params: &Params) -> Result<String> {
    let subject = params.text("subject")?;
    if split_context(subject).1.trim().is_empty() {
        return Err(invalid("subject", "needs a name, as in orders-value or :.eu:orders-value"));
    }
    Ok(path_segment(subject))
}

/// Splits `:.eu:orders-value` into `:.eu:` and `orders-value`. The default context is empty.
fn split_context(subject: &str) -> (&str, &str) {
    let Some(rest) = subject.strip_prefix(":.") else { return ("", subject) };
    let name = rest.split_once(':').map_or("", |(_, name)| name);
    subject.split_at(subject.len() - name.len())
}

/// Turns the registry's "not found" into null.
fn null_if_missing(answer: std::result::Result<Value, SchemaFailure>) -> Result<Value> {
    match answer {
        Err(SchemaFailure::Refused { status: 404, .. }) => Ok(Value::Null),
        answer => Ok(answer?),
    }
}
