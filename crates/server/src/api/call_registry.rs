//! CallRegistry (key 10004, Millrace's own), version 0.
//!
//! Carries one call of the schema registry's REST interface: `Method`, `Path` with its query, and `Body`. The
//! answer has the HTTP `Status` and `Body`. `ErrorCode` only repeats a denial, as for other APIs.
//!
//! Any broker takes the call. It checks the rights (SCHEMA-15, SCHEMA-16), and asks the leader of `_schemas`.
//! The method `PEEK` is a `GET` by id that fails at once if the broker has not cached the answer (SCHEMA-8).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_config::topic::MILLRACE_SCHEMA_VALUE_PLAIN_JSON;
use millrace_coordinator_runtime::CoordinatorKind;
use millrace_coordinator_runtime::schemas::{RegistryTopic, Schemas};
use millrace_metadata::Resource;
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{ErrorCode, Operation, Planted, ResourceKind};
use millrace_protocol::messages::call_registry_request::CallRegistryRequest;
use millrace_protocol::messages::call_registry_response::CallRegistryResponse;
use millrace_schemas::limits::{LEADER_WAIT, LONGEST_PAUSE, MAX_BODY_BYTES, REFRESH_WAIT};
use millrace_schemas::{Answer, Call, Code, Need, Question, Refusal, Reply, Rights, Route};

use super::Context;
use super::metadata::auto_creation::{as_node, create_as_caller};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// The name of a topic follows this path.
const TOPICS_PATH: &str = "/v1/topics/";

/// A failed call.
struct Failure {
    refusal: Refusal,
    /// The error of a denial.
    error: ErrorCode,
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure { refusal, error: ErrorCode::None }
    }
}

/// Answers the call.
pub async fn handle(context: &Context, mut request: CallRegistryRequest) -> CallRegistryResponse {
    let peeks = request.method == "PEEK";
    if peeks {
        request.method = "GET".to_owned();
    }
    let asks_status = request.path.starts_with("/v1/status");
    let (status, body, error) = match Box::pin(answer(context, request, peeks)).await {
        Ok(body) => (if body.is_empty() { 204 } else { 200 }, body, ErrorCode::None),
        Err(Failure { refusal, error }) if asks_status && refusal.code == Code::Foreign => {
            (refusal.code.status(), refusal.body_with_limit(schemas(context).max_bytes), error)
        }
        Err(Failure { refusal, error }) => (refusal.code.status(), refusal.body(), error),
    };
    let [succeeded, refused, failed] = &schemas(context).calls;
    let counter = match status {
        ..400 => succeeded,
        400..500 => refused,
        _ => failed,
    };
    // The same call follows a look at the cache that has failed.
    counter.fetch_add(u64::from(!peeks || status == 200), Ordering::Relaxed);
    CallRegistryResponse {
        error_code: error.code(),
        status: status.cast_signed(),
        body: body.into(),
        ..Default::default()
    }
}

fn schemas(context: &Context) -> &Schemas {
    &context.node.broker().coordinators.schemas
}

async fn answer(
    context: &Context,
    request: CallRegistryRequest,
    peeks: bool,
) -> Result<String, Failure> {
    if let Some(topic) = request.path.strip_prefix(TOPICS_PATH).filter(|_| request.method == "GET")
    {
        return describe_topic(context, topic).await;
    }
    let route = Route::parse(&request.method, &request.path)?;
    if let Some(answer) = route.fixed_answer(&context.node.cluster_id) {
        return Ok(answer);
    }
    let need = route.need();
    authorize(context, need).await?;
    if request.body.len() > MAX_BODY_BYTES {
        return Err(Code::TooLarge
            .because(format!("The body has more than {MAX_BODY_BYTES} bytes."))
            .into());
    }
    let body = str::from_utf8(&request.body).map_err(|why| {
        Code::Malformed.because(format!("The body is not UTF-8, at byte {}.", why.valid_up_to()))
    })?;
    let deletes = request.method == "DELETE";
    let mut call =
        Call { method: request.method, path: request.path, body: body.to_owned(), rights: None };
    if context.node.authorizer.is_enabled() {
        let may_import = route.stores() && context.may_on_cluster(Operation::AlterConfigs).await;
        let principal = Some(context.caller.principal.as_str().to_owned());
        call.rights = Some(Rights { may_import, principal, ..Rights::default() });
    }
    if route.is_cached() {
        return Ok(Box::pin(read_by_id(context, call, peeks)).await?.body.clone());
    }
    if peeks {
        return Err(not_cached());
    }
    let answer = ask(context, call, LEADER_WAIT).await?;
    match (&answer.change, need) {
        (Some(change), Need::Topic(operation, topic)) => {
            context.audit_change(operation, ResourceKind::Topic, topic, change)
        }
        (Some(change), Need::Cluster(operation)) => context.audit_cluster_change(operation, change),
        (None, _) | (_, Need::Nothing) => {}
    }
    if deletes && answer.change.is_some() {
        schemas(context).forget();
    }
    if answer.change.is_none() && answer.body.len() > context.max_answer_bytes() {
        let why = "The broker has no memory for a response of this size now; try again, or read it in parts with offset and limit.";
        return Err(Code::TooLarge.because(why).into());
    }
    Ok(answer.body)
}

/// How the values of a topic name their schema. Readers need that, and rarely have DescribeConfigs (SCHEMA-24).
async fn describe_topic(context: &Context, name: &str) -> Result<String, Failure> {
    authorize(context, Need::Topic(Operation::Describe, name)).await?;
    let image = context.node.image();
    let resource = Resource { kind: millrace_metadata::ResourceKind::Topic, name: name.to_owned() };
    let setting = image.config(&resource, MILLRACE_SCHEMA_VALUE_PLAIN_JSON.name);
    let is_plain = setting.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    Ok(format!("{{\"plainJson\":{is_plain}}}"))
}

async fn authorize(context: &Context, need: Need<'_>) -> Result<(), Failure> {
    let granted = match need {
        Need::Nothing => return Ok(()),
        Need::Topic(operation, topic) => {
            context.authorize(operation, ResourceKind::Topic, topic).await
        }
        Need::Cluster(operation) => context.authorize_cluster(operation).await,
    };
    granted.map(drop).map_err(|_| denied(context, need))
}

/// A denial. With [`Need::Nothing`] it does not tell the caller which topic has the schema.
fn denied(context: &Context, need: Need<'_>) -> Failure {
    let (right, error) = match need {
        Need::Topic(operation, topic) => {
            (format!("{operation:?} on the topic '{topic}'"), ErrorCode::TopicAuthorizationFailed)
        }
        Need::Cluster(operation) => {
            (format!("{operation:?} on the cluster"), ErrorCode::ClusterAuthorizationFailed)
        }
        Need::Nothing => (
            "Describe on the topic of each schema that it reads or references".to_owned(),
            ErrorCode::TopicAuthorizationFailed,
        ),
    };
    Failure {
        refusal: Code::Denied
            .because(format!("{} needs the right {right}.", context.caller.principal)),
        error,
    }
}

/// Answers from the cache if it can (SCHEMA-8). An answer names a subject, so each principal has its own.
async fn read_by_id(context: &Context, call: Call, peeks: bool) -> Result<Arc<Answer>, Failure> {
    let schemas = schemas(context);
    let cache = &schemas.answers;
    let principal = if call.rights.is_some() { context.caller.principal.as_str() } else { "" };
    let key = (principal.to_owned(), call.path.clone());
    let fresh = cache.lock().fresh(&key, schemas.now());
    let is_fresh = fresh.is_some();
    let mut known = fresh.or_else(|| cache.lock().renew(&key, schemas.now()));
    if Planted::CachesNotFound.is_here()
        && known.as_ref().is_some_and(|known| known.body.is_empty())
    {
        return Err(Code::NoSchema.because("Schema not found.").into());
    }
    let topic = known.as_ref().and_then(|known| known.granted_by.as_deref());
    if let Some(topic) = topic
        && !context.may(Operation::Describe, ResourceKind::Topic, topic).await
    {
        known = None;
    }
    if let Some(known) = known.take_if(|_| is_fresh) {
        return Ok(known);
    }
    if peeks && known.is_none() {
        return Err(not_cached());
    }
    match ask(context, call, if known.is_some() { REFRESH_WAIT } else { LEADER_WAIT }).await {
        Ok(answer) => {
            // The cache holds two copies of a key.
            let bytes = 2 * (key.0.len() + key.1.len()) + answer.body.capacity();
            let answer = Arc::new(answer);
            cache.lock().insert(key, answer.clone(), bytes, schemas.now());
            Ok(answer)
        }
        Err(failure) if failure.refusal.code == Code::NoLeader => known.ok_or(failure),
        Err(failure) => {
            cache.lock().remove(&key);
            if Planted::CachesNotFound.is_here() {
                cache.lock().insert(key, Arc::default(), 0, schemas.now());
            }
            Err(failure)
        }
    }
}

fn not_cached() -> Failure {
    Code::NoMethod.because("This broker has not cached the response; use GET.").into()
}

/// Asks the leader, and gives it what it needs for its answer: verdicts on topics, or its topic.
async fn ask(context: &Context, mut call: Call, wait: Duration) -> Result<Answer, Failure> {
    let clock = &context.node.host.clock;
    let deadline = clock.now() + wait;
    loop {
        match schemas(context).ask(Question::Call(call.clone()), deadline).await {
            Reply::Answered(answer) => return Ok(answer),
            Reply::Refused(refusal) => return Err(refusal.into()),
            Reply::Denied(None) => {
                let need = Need::Cluster(Operation::AlterConfigs);
                return authorize(context, need).await.and_then(|()| Err(denied(context, need)));
            }
            Reply::Denied(Some(topic)) => {
                let _audited = authorize(context, Need::Topic(Operation::Describe, &topic)).await;
                return Err(denied(context, Need::Nothing));
            }
            Reply::NeedsRights(mut topics) => {
                let names = Vec::from_iter(topics.iter().map(String::as_str));
                let grants = context.filter(Operation::Describe, ResourceKind::Topic, names).await;
                if context.omissions().lacks_verdict {
                    return Err(Code::NoLeader
                        .because("The broker's policy service does not respond; try again.")
                        .into());
                }
                topics.retain(|topic| grants.allows(topic));
                call.rights =
                    call.rights.map(|rights| Rights { topics, is_complete: true, ..rights });
            }
            Reply::NoTopic if clock.now() < deadline => Box::pin(create_topic(context)).await?,
            Reply::NoTopic | Reply::Unavailable(_) | Reply::Sources(_) => {
                return Err(Code::NoLeader
                    .because("The topic _schemas is not ready; try again.")
                    .into());
            }
        }
    }
}

/// Creates `_schemas` in the name of this node, and waits a moment until the image has it (SCHEMA-2).
async fn create_topic(context: &Context) -> Result<(), Refusal> {
    let topics = vec![RegistryTopic::new_topic(&context.node.config())];
    let refused = create_as_caller(&as_node(context), topics).await.pop();
    if let Some(refused) =
        refused.filter(|topic| topic.error_code != ErrorCode::RequestTimedOut.code())
    {
        let advice = match refused.error_code {
            code if code == ErrorCode::InvalidReplicationFactor.code() => {
                " It gets the brokers' offsets.topic.replication.factor."
            }
            code if code == ErrorCode::InvalidConfig.code() => {
                " All nodes need a release with the schema registry."
            }
            _ => "",
        };
        let why = refused.error_message.unwrap_or_default();
        return Err(Code::StoreFailed.because(format!(
            "The topic _schemas cannot be created: {}.{advice}",
            why.trim_end_matches('.')
        )));
    }
    let mut images = context.node.quorum.images();
    let created = images.wait_for(|image| image.topic_named(SCHEMAS).is_some());
    let _ = tokio::time::timeout(LONGEST_PAUSE, created).await;
    Ok(())
}
