//! AlterConfigs (key 33), versions 0 to 2.
//!
//! - 2: flexible.
//!
//! The older way to alter settings: settings that a request does not name are deleted. See
//! `common::alterations` and IncrementalAlterConfigs.

use std::collections::BTreeMap;

use millrace_config::fold_case;
use millrace_metadata::decide::{ConfigRules, replace_configs};
use millrace_metadata::{Decision, Image, Refusal, Resource};
use millrace_model::MirrorOf;
use millrace_protocol::messages::alter_configs_request::{
    AlterConfigsRequest, AlterConfigsResource,
};
use millrace_protocol::messages::alter_configs_response::{
    AlterConfigsResourceResponse, AlterConfigsResponse,
};

use super::{Context, code_and_message};
use crate::api::common::alterations::{Alteration, Altered, alter, audit};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 2);

/// Replaces all settings of each resource.
pub async fn handle(
    context: &Context,
    request: &AlterConfigsRequest,
) -> Result<AlterConfigsResponse, Refusal> {
    let alterations = request.resources.iter().map(read).collect();
    let results = alter(context, alterations, request.validate_only, replace).await;
    for (resource, result) in request.resources.iter().zip(&results) {
        if result.is_ok() && !request.validate_only {
            let changes = resource.configs.iter().map(|c| ("set", &*c.name, c.value.as_deref()));
            audit(context, (resource.resource_type, &resource.resource_name), "replaced", changes);
        }
    }
    Ok(respond(request, results))
}

/// The response to a request that failed as a whole.
pub fn refuse(request: &AlterConfigsRequest, why: Refusal) -> AlterConfigsResponse {
    respond(request, vec![Err(why); request.resources.len()])
}

/// A tool that does not know the setting of a mirror must not end that mirror (MIRROR-1).
fn replace(
    image: &Image,
    rules: &dyn ConfigRules,
    changes: &[(Resource, BTreeMap<String, String>)],
    validate_only: bool,
) -> Decision<Vec<(Resource, Altered)>> {
    let mut changes = changes.to_vec();
    for (resource, settings) in &mut changes {
        if let Some(value) = image.config(resource, MirrorOf::SETTING) {
            settings.entry(MirrorOf::SETTING.to_owned()).or_insert_with(|| value.to_owned());
        }
    }
    replace_configs(image, rules, &changes, validate_only)
}

fn read(resource: &AlterConfigsResource) -> Alteration<'_, BTreeMap<String, String>> {
    let configs = || resource.configs.iter();
    let values = configs().map(|c| (fold_case(&c.name), c.value.clone().unwrap_or_default()));
    Alteration {
        key: (resource.resource_type, &resource.resource_name),
        settings: configs().map(|config| (config.name.as_str(), config.value.is_none())).collect(),
        changes: Ok(values.collect()),
    }
}

fn respond(request: &AlterConfigsRequest, results: Vec<Altered>) -> AlterConfigsResponse {
    let responses = request.resources.iter().zip(results).map(|(resource, result)| {
        let (code, message) = code_and_message(result);
        let name = resource.resource_name.clone();
        AlterConfigsResourceResponse::new(code, message, resource.resource_type, name)
    });
    AlterConfigsResponse { responses: responses.collect(), ..Default::default() }
}
