//! AlterClientQuotas (key 49), versions 0 and 1 (KIP-546); the active controller answers.
//!
//! - 1: flexible.
//!
//! Left out: a host name in place of an IP address is refused with INVALID_REQUEST.

use millrace_metadata::Refusal;
use millrace_metadata::decide::{QuotaChange, alter_quotas};
use millrace_model::Operation;
use millrace_protocol::messages::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntryData,
};
use millrace_protocol::messages::alter_client_quotas_response::{
    AlterClientQuotasResponse, EntityData, EntryData as EntryResult,
};

use super::{Context, code_and_message};
use crate::api::common::security_decisions;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Sets and removes quotas, or only validates the request.
pub async fn handle(
    context: &Context,
    request: &AlterClientQuotasRequest,
) -> Result<AlterClientQuotasResponse, Refusal> {
    let changes: Vec<_> = request.entries.iter().map(change).collect();
    let validate_only = request.validate_only;
    let alter = move |image: &_| alter_quotas(image, &changes, validate_only);
    let outcomes = security_decisions::change(context, alter).await?;
    let mut entries = Vec::new();
    for (entry, outcome) in request.entries.iter().zip(outcomes) {
        if outcome.is_ok() && !validate_only {
            audit(context, entry);
        }
        entries.push(respond(entry, outcome));
    }
    Ok(AlterClientQuotasResponse { entries, ..Default::default() })
}

/// The response to a request that failed as a whole.
pub fn refuse(request: &AlterClientQuotasRequest, why: Refusal) -> AlterClientQuotasResponse {
    let entries = request.entries.iter().map(|entry| respond(entry, Err(why.clone())));
    AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
}

fn change(entry: &EntryData) -> QuotaChange {
    let entity =
        entry.entity.iter().map(|part| (part.entity_type.clone(), part.entity_name.clone()));
    let values = entry.ops.iter().map(|op| (op.key.clone(), (!op.remove).then_some(op.value)));
    QuotaChange { entity: entity.collect(), values: values.collect() }
}

fn audit(context: &Context, entry: &EntryData) {
    let QuotaChange { entity, values } = change(entry);
    let parts = entity
        .iter()
        .map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or("<default>")));
    let entity = Vec::from_iter(parts).join(", ");
    for (key, value) in values {
        let what = match value {
            Some(value) => format!("set quota {key} of {entity} to {value}"),
            None => format!("removed quota {key} of {entity}"),
        };
        context.audit_cluster_change(Operation::AlterConfigs, what);
    }
}

fn respond(entry: &EntryData, result: Result<(), Refusal>) -> EntryResult {
    let entity = change(entry).entity.into_iter().map(|(kind, name)| EntityData::new(kind, name));
    let (code, message) = code_and_message(result);
    EntryResult::new(code, message, entity.collect())
}
