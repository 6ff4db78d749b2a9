//! DescribeClientQuotas (key 48), versions 0 and 1 (KIP-546).
//!
//! - 1: flexible.
//!
//! Each broker answers from its own image.

use std::collections::BTreeMap;

use millrace_metadata::{EntityKind, QuotaEntity, Refusal};
use millrace_model::ErrorCode;
use millrace_protocol::messages::describe_client_quotas_request::{
    ComponentData, DescribeClientQuotasRequest,
};
use millrace_protocol::messages::describe_client_quotas_response::{
    DescribeClientQuotasResponse, EntityData, EntryData, ValueData,
};

use super::Context;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_SPECIFIED: i8 = 2;

/// The parts that an entity must have.
type Filter = BTreeMap<EntityKind, Condition>;

enum Condition {
    /// The part has this name; `None` is the default.
    Named(Option<String>),
    /// The part has any name, or is the default.
    Any,
}

/// Lists the entities that match the request's filter, with their quotas.
pub async fn handle(
    context: &Context,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let filter = match parse(&request.components) {
        Ok(filter) => filter,
        Err(why) => return refuse(&request, why),
    };
    let image = context.node.image();
    let selected =
        image.quotas().iter().filter(|(entity, _)| matches(&filter, request.strict, entity));
    let entries = selected.map(|(entity, values)| {
        let parts =
            entity.0.iter().map(|(kind, name)| EntityData::new(kind.name().into(), name.clone()));
        let values =
            values.iter().map(|(kind, value)| ValueData::new(kind.name().into(), value.get()));
        EntryData::new(parts.collect(), values.collect())
    });
    DescribeClientQuotasResponse { entries: Some(entries.collect()), ..Default::default() }
}

/// The response to a request that failed as a whole.
pub fn refuse(
    _request: &DescribeClientQuotasRequest,
    why: Refusal,
) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse {
        error_code: why.code.code(),
        error_message: why.message,
        entries: None,
        ..Default::default()
    }
}

/// Whether `filter` selects `entity`. A `strict` filter does not match an entity with further
/// parts.
fn matches(filter: &Filter, strict: bool, entity: &QuotaEntity) -> bool {
    let has_parts = filter.iter().all(|(kind, condition)| match condition {
        Condition::Named(name) => entity.0.get(kind) == Some(name),
        Condition::Any => entity.has(*kind),
    });
    has_parts && (!strict || entity.0.len() == filter.len())
}

fn parse(components: &[ComponentData]) -> Result<Filter, Refusal> {
    let mut filter = Filter::new();
    for component @ ComponentData { entity_type, .. } in components {
        if entity_type.is_empty() {
            return invalid("Invalid empty entity type.");
        }
        let Some(kind) = EntityKind::parse(entity_type) else {
            let why = format!("Unsupported entity type {entity_type:.1000}");
            return Err(Refusal::new(ErrorCode::UnsupportedVersion, why));
        };
        if filter.insert(kind, condition(component)?).is_some() {
            return invalid(format!(
                "Entity type {entity_type} cannot appear more than once in the filter."
            ));
        }
    }
    if filter.contains_key(&EntityKind::Ip) && filter.len() > 1 {
        return invalid(
            "Invalid entity filter component combination. IP filter component should not be used \
             with user or clientId filter component.",
        );
    }
    Ok(filter)
}

fn condition(component: &ComponentData) -> Result<Condition, Refusal> {
    let problem = match (component.match_type, &component.r#match) {
        (MATCH_EXACT, name @ Some(_)) | (MATCH_DEFAULT, name @ None) => {
            return Ok(Condition::Named(name.clone()));
        }
        (MATCH_SPECIFIED, None) => return Ok(Condition::Any),
        (MATCH_EXACT, None) => "MATCH_TYPE_EXACT, but set match string to null",
        (MATCH_DEFAULT, Some(_)) => "MATCH_TYPE_DEFAULT, but also specified a match string",
        (MATCH_SPECIFIED, Some(_)) => "MATCH_TYPE_SPECIFIED, but also specified a match string",
        (unknown, _) => return invalid(format!("Unknown match type {unknown}")),
    };
    invalid(format!("Request specified {problem}."))
}

fn invalid<T>(why: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::InvalidRequest, why))
}
