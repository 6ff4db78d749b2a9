//! Sets and removes client quotas (KIP-546, Kafka class `ClientQuotaControlManager`).

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use millrace_model::ErrorCode;
use millrace_model::limits::MAX_QUOTA_ENTITIES;

use super::security_limits::{check_change_count, check_room, check_size};
use super::{Decision, Draft, Outcomes, Refusal, all_or_nothing, refuse};
use crate::image::Image;
use crate::quota::{EntityKind, QuotaEntity, QuotaKind, QuotaValue};
use crate::record::SecurityRecord;

/// Changes of the quotas of one entity, as a client sends them.
#[derive(Clone, Debug, PartialEq)]
pub struct QuotaChange {
    /// Entity types with their names; `None` is the default.
    pub entity: Vec<(String, Option<String>)>,
    /// Keys with their new values; `None` removes the quota.
    pub values: Vec<(String, Option<f64>)>,
}

/// Changes quotas. Each entity gets all of its changes or none.
///
/// An entity is refused with INVALID_REQUEST, or with POLICY_VIOLATION at a limit.
pub fn alter_quotas(
    image: &Image,
    changes: &[QuotaChange],
    validate_only: bool,
) -> Decision<Outcomes> {
    let decision = all_or_nothing(image, |draft| {
        check_change_count(changes.iter().map(|change| change.values.len().max(1)).sum())?;
        let mut seen = BTreeSet::new();
        let outcomes = changes.iter().map(|change| {
            let entity = parse_entity(&change.entity)?;
            let keys: BTreeSet<_> = change.values.iter().map(|(key, _)| key).collect();
            // Kafka has the same words for a key that occurs twice.
            if !seen.insert(entity.clone()) || keys.len() < change.values.len() {
                return invalid(format!("Ignoring duplicate entity {entity}"));
            }
            alter(draft, &entity, &change.values)
        });
        Ok(outcomes.collect())
    });
    decision.dry_run_if(validate_only)
}

fn alter(
    draft: &mut Draft,
    entity: &QuotaEntity,
    values: &[(String, Option<f64>)],
) -> Result<(), Refusal> {
    let quotas = draft.image.quotas();
    let known = quotas.of(entity);
    let fits = |kind: &QuotaKind| (*kind == QuotaKind::Connection) == entity.has(EntityKind::Ip);
    let mut records = Vec::new();
    for (key, value) in values {
        check_size("key", key.len())?;
        let (kind, value) = match (QuotaKind::parse(key).filter(fits), value) {
            (Some(kind), Some(value)) => (kind, Some(parse_value(kind, *value)?)),
            (Some(kind), None) => (kind, None),
            (None, Some(_)) => return invalid(format!("Invalid configuration key {key}")),
            (None, None) => continue,
        };
        if known.and_then(|known| known.get(&kind)) != value.as_ref() {
            records.push(SecurityRecord::Quota { entity: entity.clone(), kind, value });
        }
    }
    if known.is_none() && !records.is_empty() {
        check_room("entities with quotas", quotas.entity_count(), MAX_QUOTA_ENTITIES)?;
    }
    records.into_iter().for_each(|record| draft.push_security(record));
    Ok(())
}

fn parse_entity(parts: &[(String, Option<String>)]) -> Result<QuotaEntity, Refusal> {
    let sizes = parts.iter().map(|(kind, name)| kind.len() + name.as_ref().map_or(0, String::len));
    check_size("entity", sizes.sum())?;
    let mut entity = BTreeMap::new();
    for (text, name) in parts {
        let Some(kind) = EntityKind::parse(text) else {
            return invalid(format!("Unhandled client quota entity type: {text}"));
        };
        if name.as_deref() == Some("") {
            return invalid(format!("Empty {text} not supported"));
        }
        if entity.insert(kind, name.clone()).is_some() {
            return invalid(format!("Invalid client quota entity, duplicate entity entry {text}"));
        }
    }
    match entity.get(&EntityKind::Ip) {
        None if entity.is_empty() => invalid("Invalid empty client quota entity"),
        Some(_) if entity.len() > 1 => invalid(
            "Invalid quota entity combination, IP entity should not be combined with User or ClientId",
        ),
        Some(Some(ip)) if ip.parse::<IpAddr>().is_err() => {
            invalid(format!("{ip} is not a valid IP; give an address and not a host name."))
        }
        _ => Ok(QuotaEntity(entity)),
    }
}

fn parse_value(kind: QuotaKind, number: f64) -> Result<QuotaValue, Refusal> {
    let key = kind.name();
    let Some(value) = QuotaValue::new(number) else {
        return invalid(format!("Quota {key} must be greater than 0"));
    };
    let (max, java_type) = match kind {
        QuotaKind::Request | QuotaKind::Mutation => return Ok(value),
        QuotaKind::Produce | QuotaKind::Fetch => (i64::MAX as f64, "a LONG"),
        QuotaKind::Connection => (f64::from(i32::MAX), "an INT"),
    };
    if number > max {
        return invalid(format!("Proposed value for {key} is too large for {java_type}."));
    }
    if number.fract() > 1e-6 {
        return invalid(format!("{key} cannot be a fractional value."));
    }
    Ok(value)
}

fn invalid<T>(why: impl Into<String>) -> Result<T, Refusal> {
    refuse(ErrorCode::InvalidRequest, why)
}
