//! Finds the schemas of keys also if the brokers' registry does not serve them, as at a mirror's target.

use millrace_client::schemas::{RecordPart, SchemaCache};
use millrace_client::{ClusterClient, RegistryAnswer};
use millrace_command_support::failure::Failure;
use millrace_command_support::schema_check::read_registry;
use millrace_model::topic_names::SCHEMAS;
use millrace_schemas::{Call, Circumstances, Question, Registry, Reply, decide};
use serde_json::json;

/// The status of all answers while the topic `_schemas` is a mirror, or belongs to another registry.
const NOT_SERVED: u16 = 503;

const NOT_FOUND: u16 = 404;

/// A cache that asks the brokers' registry. If that does not serve the topic `_schemas`, it answers from the records
/// of that topic. `topic` is one of the erased topics.
pub async fn schemas(cluster: &ClusterClient, topic: &str) -> Result<SchemaCache, Failure> {
    let path = format!("/subjects/{}/versions", RecordPart::Key.subject(topic));
    let answer = cluster.call_registry("GET", &path, &[]).await;
    if !answer.is_ok_and(|answer| answer.status == NOT_SERVED) {
        return Ok(SchemaCache::default());
    }
    let registry = Box::pin(read_registry(cluster)).await.map_err(|error| {
        Failure::new(format!(
            "Nothing was erased, since the schemas in {SCHEMAS} cannot be read: {error}. Try \
             again, or give the bytes of the keys with --key-hex."
        ))
    })?;
    Ok(SchemaCache::answered_by(move |path| match &registry {
        Some(registry) => answer_of(registry, path),
        None => refusal(NOT_SERVED, &format!("that needs the Read permission on {SCHEMAS}")),
    }))
}

fn answer_of(registry: &Registry, path: &str) -> RegistryAnswer {
    let call = Call { method: "GET".to_owned(), path: path.to_owned(), ..Call::default() };
    let circumstances = Circumstances { max_bytes: usize::MAX, loss: None, has_editions: true };
    match decide(registry, &Question::Call(call), circumstances).reply {
        Reply::Answered(answer) => RegistryAnswer { status: 200, body: answer.body.into() },
        _ => refusal(NOT_FOUND, &format!("{SCHEMAS} lacks the schema")),
    }
}

fn refusal(status: u16, message: &str) -> RegistryAnswer {
    RegistryAnswer { status, body: json!({"message": message}).to_string().into() }
}
