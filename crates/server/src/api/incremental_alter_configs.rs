//! IncrementalAlterConfigs (key 44), versions 0 and 1.
//!
//! - 1: flexible.
//!
//! Changes single settings of topics, brokers, all brokers (the broker without a name), groups and
//! client metrics subscriptions (KIP-339); see `common::alterations`. The node that
//! receives the request changes its own log levels (KIP-412), in `common/loggers.rs`.

use millrace_config::fold_case;
use millrace_metadata::Refusal;
use millrace_metadata::decide::{ConfigOp, alter_configs};
use millrace_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millrace_protocol::messages::incremental_alter_configs_response::{
    AlterConfigsResourceResponse, IncrementalAlterConfigsResponse,
};

use super::{Context, code_and_message};
use crate::api::common::alterations::{self, Alteration, Altered, alter, audit};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
pub(super) const APPEND: i8 = 2;
pub(super) const SUBTRACT: i8 = 3;

/// Changes the named settings of each resource.
pub async fn handle(
    context: &Context,
    request: &IncrementalAlterConfigsRequest,
) -> Result<IncrementalAlterConfigsResponse, Refusal> {
    let alterations = request.resources.iter().map(read).collect();
    let results = alter(context, alterations, request.validate_only, alter_configs).await;
    for (resource, result) in request.resources.iter().zip(&results) {
        if result.is_ok() && !request.validate_only {
            let changes = resource.configs.iter().map(audited);
            audit(context, (resource.resource_type, &resource.resource_name), "changed", changes);
        }
    }
    Ok(respond(request, results))
}

/// The response to a request that failed as a whole.
pub fn refuse(
    request: &IncrementalAlterConfigsRequest,
    why: Refusal,
) -> IncrementalAlterConfigsResponse {
    respond(request, vec![Err(why); request.resources.len()])
}

pub(super) fn read(resource: &AlterConfigsResource) -> Alteration<'_, Vec<(String, ConfigOp)>> {
    let is_null = |c: &AlterableConfig| c.config_operation != DELETE && c.value.is_none();
    let configs = || resource.configs.iter();
    Alteration {
        key: (resource.resource_type, &resource.resource_name),
        settings: configs().map(|config| (config.name.as_str(), is_null(config))).collect(),
        changes: configs()
            .map(|config| Ok((fold_case(&config.name), operation(config)?)))
            .collect(),
    }
}

fn operation(config: &AlterableConfig) -> Result<ConfigOp, Refusal> {
    let value = config.value.clone().unwrap_or_default();
    match config.config_operation {
        SET => Ok(ConfigOp::Set(value)),
        DELETE => Ok(ConfigOp::Delete),
        APPEND => Ok(ConfigOp::Append(value)),
        SUBTRACT => Ok(ConfigOp::Subtract(value)),
        other => alterations::refuse(format!("Unknown operations type {other}")),
    }
}

fn audited(config: &AlterableConfig) -> (&'static str, &str, Option<&str>) {
    let name = config.name.as_str();
    let value = config.value.as_deref();
    match config.config_operation {
        DELETE => ("delete", name, None),
        APPEND => ("append", name, value),
        SUBTRACT => ("subtract", name, value),
        _ => ("set", name, value),
    }
}

pub(super) fn respond(
    request: &IncrementalAlterConfigsRequest,
    results: Vec<Altered>,
) -> IncrementalAlterConfigsResponse {
    let responses = request.resources.iter().zip(results).map(|(resource, result)| {
        let (code, message) = code_and_message(result);
        let name = resource.resource_name.clone();
        AlterConfigsResourceResponse::new(code, message, resource.resource_type, name)
    });
    IncrementalAlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}
