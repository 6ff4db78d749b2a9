//! The routes below `/api/`. A GET changes nothing; a POST needs `millrace.console.allow.changes`.
//!
//! Lists answer with `total` and a page of `items`. Integers of 64 bits are decimal strings, since
//! JavaScript's numbers would lose digits. A value that is unknown, or that the person may not see,
//! is null.

mod acls;
mod census;
mod charts;
mod cluster;
mod configs;
mod empty;
mod groups;
mod messages;
mod mirrors;
mod moves;
mod policies;
mod quotas;
mod reassign;
mod resend;
mod reset;
mod schemas;
mod topics;
mod transactions;
mod usage;
mod users;

use std::sync::Arc;
use std::time::Duration;

use axum::http::Method;
use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_client::{ClientError, ClusterClient, TopicMetadata, TopicPartition};
use millrace_model::{Operation, Principal};
use serde_json::{Value, json};

use crate::error::{Kind, Result};
use crate::limits::CHANGE_VISIBLE_TIMEOUT;
use crate::params::Params;
use crate::state::State;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A request that has passed all checks.
pub struct Call {
    pub state: Arc<State>,
    /// A client with the login of the person who asks.
    pub client: ClusterClient,
    /// The name that the brokers know the person by.
    pub principal: Principal,
    pub params: Params,
}

/// One route of the API. A path has one method.
pub struct Route {
    pub method: Method,
    /// Without `/api/`.
    pub path: &'static str,
    /// The names of a request's fields, separated by spaces.
    pub fields: &'static str,
    pub handler: fn(Call) -> BoxFuture<'static, Result<Value>>,
}

macro_rules! routes {
    ($($method:ident $path:literal => $handler:path, $fields:expr;)*) => {
        /// All routes of the API.
        pub static ROUTES: &[Route] = &[$(Route {
            method: Method::$method,
            path: $path,
            fields: $fields,
            handler: |call| $handler(call).boxed(),
        },)*];
    };
}

routes! {
    GET "cluster" => cluster::describe, "";
    GET "health" => cluster::health, "";
    GET "charts" => charts::describe, "topic group broker";
    GET "disks" => cluster::disks, "broker";
    GET "quorum" => cluster::quorum, "";
    GET "topics" => topics::list, "internal unhealthy q sort descending skip limit";
    GET "topic" => topics::describe, "topic unhealthy skip limit";
    POST "topics/create" => topics::create, "topic partitions replication_factor configs";
    POST "topics/delete" => topics::delete, "topic";
    GET "topics/empty-preview" => empty::preview, "topic";
    POST "topics/empty" => empty::execute, "topic id items";
    POST "topics/partitions" => topics::add_partitions, "topic partitions";
    GET "messages" => messages::search, messages::SEARCH_FIELDS;
    POST "messages/produce" => messages::produce, messages::PRODUCE_FIELDS;
    POST "messages/resend" => resend::resend, resend::FIELDS;
    GET "groups" => groups::list, "state topic q sort descending skip limit";
    GET "group" => groups::describe, "group q sort descending skip limit";
    POST "groups/delete" => groups::delete, "group";
    GET "groups/reset-preview" => reset::preview, "group topic partition to value";
    POST "groups/reset" => reset::execute, "group items";
    GET "transactions" => transactions::list, "open q skip limit";
    GET "transactions/holds" => transactions::holds, "";
    GET "transaction" => transactions::describe, "id skip limit";
    POST "transactions/abort" => transactions::abort, "id started";
    GET "subjects" => schemas::list, "deleted q skip limit";
    GET "subjects/names" => schemas::names, "q skip limit";
    GET "subjects/of-topic" => schemas::of_topic, "topic";
    GET "subjects/default-level" => schemas::default_level, "";
    POST "subjects/set-default-level" => schemas::changes::set_default_level, "level";
    GET "subject" => schemas::subject, "subject";
    POST "subjects/set-level" => schemas::changes::set_level, "subject level";
    POST "subjects/delete" => schemas::changes::delete_subject, "subject deletion";
    GET "schema" => schemas::version, "subject version";
    GET "schemas/messages" => schemas::messages, "subject version";
    POST "schemas/check" => schemas::changes::check, schemas::changes::SCHEMA_FIELDS;
    POST "schemas/register" => schemas::changes::register, schemas::changes::SCHEMA_FIELDS;
    POST "schemas/delete" => schemas::changes::delete_version, "subject version deletion";
    GET "mirrors" => mirrors::list, "q skip limit";
    GET "mirror" => mirrors::describe, "mirror state q skip limit";
    GET "mirror/groups" => mirrors::groups, "mirror q skip limit";
    GET "moves" => moves::list, "q skip limit";
    GET "moves/preview" => reassign::preview, "topic partition brokers replication_factor";
    POST "moves/start" => reassign::start, "topic items";
    POST "moves/cancel" => moves::cancel, "topic partition";
    POST "moves/cancel-all" => moves::cancel_all, "";
    POST "moves/cancel-job" => moves::cancel_job, "id";
    POST "moves/resume" => moves::resume, "";
    GET "policies" => policies::list, "q skip limit";
    POST "policies/set" => policies::set, "name rules";
    POST "policies/delete" => policies::delete, "name";
    GET "usage" => usage::list, "of q skip limit";
    GET "quotas" => quotas::list, "q skip limit";
    POST "quotas/alter" => quotas::alter, "entity changes";
    GET "configs" => configs::describe, "kind name";
    POST "configs/alter" => configs::alter, "kind name changes";
    GET "acls" => acls::list, "q skip limit";
    POST "acls/create" => acls::create, acls::FIELDS;
    POST "acls/delete" => acls::delete, acls::FIELDS;
    GET "users" => users::list, "q skip limit";
    POST "users/set" => users::set, "user mechanism password iterations";
    POST "users/delete" => users::delete, "user mechanism";
}

/// The answer to a change. A broker learns of a change a moment after the controller has made it,
/// and a page that reloads at once should show it. If `is_shown` fails, the wait ends.
async fn once_shown<F>(is_shown: impl Fn() -> F) -> Result<Value>
where
    F: Future<Output = std::result::Result<bool, ClientError>>,
{
    let shown = async {
        while !is_shown().await.unwrap_or(true) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(CHANGE_VISIBLE_TIMEOUT, shown).await;
    Ok(json!({}))
}

/// The partition of a topic that the field `partition` names, or all of them.
fn chosen_partitions(topic: &TopicMetadata, params: &Params) -> Result<Vec<TopicPartition>> {
    let name = &topic.name;
    let mut all = topic.partitions.iter().map(|partition| (name.clone(), partition.index));
    let Some(index) = params.optional_number::<i32>("partition")? else { return Ok(all.collect()) };
    let missing = || Kind::NotFound.because(format!("The topic {name} has no partition {index}."));
    Ok(vec![all.find(|(_, known)| *known == index).ok_or_else(missing)?])
}

/// An integer of 64 bits. Kafka's protocol has negative ones for "unknown".
fn long(number: impl Into<Option<i64>>) -> Value {
    number.into().filter(|number| *number >= 0).map(|number| number.to_string()).into()
}

/// The sum, if all parts are known.
fn sum(mut parts: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    parts.try_fold(0, |sum: i64, part| Some(sum.saturating_add(part?)))
}

/// The names of the operations in a field of authorized operations (KIP-430).
fn operations(bits: i32) -> Value {
    let allowed = Operation::VALUES.iter().filter(|operation| bits & operation.bit() != 0);
    allowed.map(|operation| operation.constant()).collect()
}
