//! Quotas of users, client ids and addresses (KIP-546).
//!
//! An entity is an object with the keys `user`, `client-id` or `ip`. Null stands for the default.

use millrace_client::admin::quotas::QuotaEntity;
use millrace_model::map_of;
use serde_json::{Value, json};

use super::{Call, once_shown};
use crate::error::Result;
use crate::params::{Params, invalid};

/// The parts that an entity can have, in the order in which brokers look for a client's quota.
const SHAPES: [&[&str]; 4] = [&["user", "client-id"], &["user"], &["client-id"], &["ip"]];

/// A page of the entities that have a quota, and a name that contains `q`.
pub async fn list(Call { client, params, .. }: Call) -> Result<Value> {
    let is_wanted = params.filter()?;
    let mut rows = Vec::new();
    for shape in SHAPES {
        rows.extend(client.describe_quotas(&QuotaEntity::new(), shape).await?);
    }
    rows.retain(|(entity, _)| {
        entity.values().any(|name| is_wanted(name.as_deref().unwrap_or("default")))
    });
    let (total, rows) = params.page(rows)?;
    let items = rows.into_iter().map(|(entity, values)| {
        let values = values.into_iter().map(|(key, value)| (key, value.to_string()));
        json!({"entity": entity, "values": map_of(values)})
    });
    Ok(json!({"total": total, "items": Value::from_iter(items)}))
}

/// Changes quotas of one entity, all or none. Null removes a quota.
pub async fn alter(Call { client, params, .. }: Call) -> Result<Value> {
    let entity = entity(&params)?;
    let changes = changes(&params)?;
    client.alter_quotas(&entity, &changes).await?;
    once_shown(|| async {
        let values = client.describe_quotas(&entity, &[]).await?.into_values().next();
        let values = values.unwrap_or_default();
        Ok(changes.iter().all(|(key, value)| values.get(*key) == value.as_ref()))
    })
    .await
}

fn entity(params: &Params) -> Result<QuotaEntity> {
    let parts = params.pairs("entity")?.into_iter();
    let entity: QuotaEntity =
        parts.map(|(kind, name)| (kind.to_owned(), name.map(str::to_owned))).collect();
    let fits = |shape: &&[&str]| {
        shape.len() == entity.len() && shape.iter().all(|kind| entity.contains_key(*kind))
    };
    if !SHAPES.iter().any(fits) {
        return Err(invalid("entity", "must have user, client-id, both of them, or ip"));
    }
    if entity.values().flatten().any(|name| i16::try_from(name.len()).is_err()) {
        return Err(invalid("entity", "has a name that is too long"));
    }
    Ok(entity)
}

fn changes(params: &Params) -> Result<Vec<(&str, Option<f64>)>> {
    let number = |text: &str| {
        let parsed = text.parse::<f64>().ok().filter(|number| number.is_finite() && *number > 0.0);
        parsed.ok_or_else(|| invalid("changes", "must have numbers above 0, or null"))
    };
    let changes = params.pairs("changes")?;
    if changes.is_empty() {
        return Err(invalid("changes", "names no quota"));
    }
    changes.into_iter().map(|(key, text)| Ok((key, text.map(number).transpose()?))).collect()
}
