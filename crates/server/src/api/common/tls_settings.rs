//! Checks new TLS settings and cordons of this broker before their request goes to the controller, which cannot
//! read this broker's files (Kafka method `ConfigAdminManager.preprocess`).

use bytes::Bytes;
use millrace_config::{broker, configs_of, fold_case};
use millrace_metadata::{Refusal, Resource};
use millrace_model::Operation;
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::alter_configs_request::AlterConfigsRequest;
use millrace_protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;

use super::alterations::refuse;
use crate::api::incremental_alter_configs::{APPEND, DELETE, SET};
use crate::api::{Context, ErrorResponder, ResponseBodyFuture, decode};

/// The names of settings with their new values; `None` deletes one.
type Changes = Vec<(String, Option<String>)>;

/// Forwards an AlterConfigs or IncrementalAlterConfigs request, unless its TLS settings or cordons cannot work.
pub fn check(
    context: Context,
    body: Bytes,
    respond_with_error: ErrorResponder,
    forwarded: ResponseBodyFuture,
) -> ResponseBodyFuture {
    Box::pin(async move {
        match try_new_settings(&context, &body).await {
            Ok(()) => forwarded.await,
            Err(why) => respond_with_error(&context, &body, why),
        }
    })
}

/// Passes every request that names no TLS setting or cordon of this broker.
///
/// # Errors
/// INVALID_REQUEST if a listener could not work with the new settings.
async fn try_new_settings(context: &Context, body: &[u8]) -> Result<(), Refusal> {
    let key = context.api_key;
    let own = Resource::broker(context.node.id);
    let changes = changes_of(&own, key, context.api_version, body).unwrap_or_default();
    // A client without the right must not learn about files. The controller denies its request.
    let has_tls = changes.iter().any(|(name, _)| name.contains(".ssl."));
    let cordons = changes.iter().find(|(name, _)| name == broker::CORDONED_LOG_DIRS.name);
    let cordons = cordons.and_then(|(_, value)| value.as_deref());
    if !(has_tls || cordons.is_some()) || !context.may_on_cluster(Operation::AlterConfigs).await {
        return Ok(());
    }
    context
        .node
        .config()
        .check_cordons(cordons.unwrap_or_default())
        .or_else(|error| refuse(error.0))?;
    if !has_tls {
        return Ok(());
    }
    let image = context.node.image();
    let mut values = configs_of(&image, &own).clone();
    if key == ApiKey::AlterConfigs {
        values.clear();
    }
    for (name, value) in changes {
        match value {
            Some(value) => values.insert(fold_case(&name), value),
            None => values.remove(&fold_case(&name)),
        };
    }
    let for_all = configs_of(&image, &Resource::cluster());
    let proposed = context.node.config().settings.with_dynamic(for_all, &values);
    context.node.tls.check(&proposed).await.or_else(|error| refuse(error.0))
}

fn changes_of(own: &Resource, key: ApiKey, version: i16, body: &[u8]) -> Option<Changes> {
    let is_own = |kind: i8, name: &str| kind == own.kind.code() && name == own.name;
    match key {
        ApiKey::AlterConfigs => {
            let all = decode::<AlterConfigsRequest>(body, version).ok()?.resources;
            let own = all
                .into_iter()
                .find(|resource| is_own(resource.resource_type, &resource.resource_name))?;
            Some(own.configs.into_iter().map(|config| (config.name, config.value)).collect())
        }
        ApiKey::IncrementalAlterConfigs => {
            let all = decode::<IncrementalAlterConfigsRequest>(body, version).ok()?.resources;
            let own = all
                .into_iter()
                .find(|resource| is_own(resource.resource_type, &resource.resource_name))?;
            let changes =
                own.configs.into_iter().filter_map(|config| match config.config_operation {
                    SET => Some((config.name, config.value)),
                    APPEND if config.name == broker::CORDONED_LOG_DIRS.name => {
                        Some((config.name, config.value))
                    }
                    DELETE => Some((config.name, None)),
                    // The other operations change lists, which name no files.
                    _ => None,
                });
            Some(changes.collect())
        }
        _ => None,
    }
}
