//! Log levels as resources of the type BROKER_LOGGER (KIP-412, Kafka class `RuntimeLoggerManager`).
//!
//! A node describes and changes only its own levels, and needs no controller for it. They hold until
//! it stops.

use bytes::Bytes;
use millrace_metadata::Refusal;
use millrace_model::{BrokerId, ErrorCode, Operation};
use millrace_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use millrace_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use tracing::level_filters::LevelFilter;

use super::alterations::{Altered, authorize, check_shape, refuse};
use crate::api::incremental_alter_configs::{APPEND, DELETE, SET, SUBTRACT, read, respond};
use crate::api::{
    Context, ErrorResponder, ResponseBodyFuture, code_and_message, decode, duplicates, encode,
};
use millrace_data_path::telemetry::logging::{self, LEVEL_NAMES, ROOT};

/// `ConfigResource.Type.BROKER_LOGGER`.
pub const BROKER_LOGGER: i8 = 8;

/// `ConfigSource.DYNAMIC_BROKER_LOGGER_CONFIG`.
const SOURCE: i8 = 6;

/// The levels of the node `name`; INVALID_REQUEST unless that is this node.
pub fn describe(own: BrokerId, name: &str) -> Result<Vec<DescribeConfigsResourceResult>, Refusal> {
    let entry = |(name, level): (String, &str)| DescribeConfigsResourceResult {
        name,
        value: Some(level.to_owned()),
        config_source: SOURCE,
        ..Default::default()
    };
    match name.parse().map(BrokerId) {
        Ok(id) if id == own => Ok(logging::loggers().into_iter().map(entry).collect()),
        Ok(_) => refuse(format!("Unexpected broker id, expected {own} but received {name}")),
        Err(_) if name.is_empty() => refuse("Broker id must not be empty"),
        Err(_) => refuse(format!("Broker id must be an integer, but it is: {name}")),
    }
}

/// Answers the loggers in an IncrementalAlterConfigs request. `forwarded` runs unless the request has
/// only loggers. The controller refuses the loggers, and this node's results replace the refusals.
pub fn intercept(
    context: Context,
    body: Bytes,
    _refuse: ErrorResponder,
    forwarded: ResponseBodyFuture,
) -> ResponseBodyFuture {
    Box::pin(async move {
        let version = context.api_version;
        let request: IncrementalAlterConfigsRequest = decode(&body, version)?;
        let loggers =
            Vec::from_iter(request.resources.iter().filter(|resource| is_logger(resource)));
        let mut response = match loggers.len() {
            0 => return forwarded.await,
            all if all == request.resources.len() => respond(&request, vec![Ok(()); all]),
            _ => decode(&forwarded.await?, version)?,
        };
        let keys =
            Vec::from_iter(loggers.iter().map(|logger| (BROKER_LOGGER, &*logger.resource_name)));
        let twice = duplicates(keys.iter().copied());
        let granted = authorize(&context, Operation::AlterConfigs, keys).await;
        let answers =
            response.responses.iter_mut().filter(|answer| answer.resource_type == BROKER_LOGGER);
        for ((resource, granted), answer) in loggers.into_iter().zip(granted).zip(answers) {
            let asked = read(resource);
            let result = granted
                .and_then(|()| check_shape(twice.contains(&asked.key), &asked.settings))
                .and_then(|()| alter(&context, resource, request.validate_only));
            (answer.error_code, answer.error_message) = code_and_message(result);
        }
        encode(&response, version)
    })
}

fn is_logger(resource: &AlterConfigsResource) -> bool {
    resource.resource_type == BROKER_LOGGER
}

fn alter(context: &Context, resource: &AlterConfigsResource, validate_only: bool) -> Altered {
    let own = context.node.id;
    let name = &resource.resource_name;
    match name.parse().map(BrokerId) {
        Ok(id) if id == own => {}
        Ok(id) => return refuse(format!("Unexpected node id. Expected {own}, but received {id}")),
        Err(_) => return refuse(format!("Node id must be an integer, but it is: {name}")),
    }
    let levels = resource.configs.iter().map(new_level).collect::<Result<Vec<_>, _>>()?;
    if validate_only {
        return Ok(());
    }
    for (AlterableConfig { name, value, .. }, level) in resource.configs.iter().zip(levels) {
        let to = level.and(value.as_deref()).unwrap_or("its default");
        let change = format!("set the log level of {name} to {to}");
        tracing::warn!("{change}");
        context.audit_cluster_change(Operation::AlterConfigs, change);
        logging::set_level(name, level);
    }
    Ok(())
}

fn new_level(config: &AlterableConfig) -> Result<Option<LevelFilter>, Refusal> {
    let logger = &config.name;
    let value = config.value.as_deref().unwrap_or_default();
    let invalid = |why: String| Err(Refusal::new(ErrorCode::InvalidConfig, why));
    let forbid =
        |what: &str| refuse(format!("{what} is not allowed for the BROKER_LOGGER resource"));
    match config.config_operation {
        SET | DELETE if !logging::loggers().contains_key(logger) => {
            invalid(format!("Logger {logger} does not exist!"))
        }
        SET => match LEVEL_NAMES.iter().find(|(name, _)| *name == value) {
            Some((_, level)) => Ok(Some(*level)),
            None => invalid(format!(
                "Cannot set the log level of {logger} to {value} as it is not a supported log \
                 level. Valid log levels are {}",
                LEVEL_NAMES.map(|(name, _)| name).join(", ")
            )),
        },
        DELETE if logger == ROOT => {
            refuse("Removing the log level of the root logger is not allowed")
        }
        DELETE => Ok(None),
        APPEND => forbid("APPEND operation"),
        SUBTRACT => forbid("SUBTRACT operation"),
        other => forbid(&format!("Unknown operation type {other}")),
    }
}
