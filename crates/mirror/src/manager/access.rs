//! Copies ACLs and quotas. Each is noted before it is made, and only noted ones are changed or removed
//! (MIRROR-12).

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::admin::acls::{AclEntry, Acls, ResourcePattern};
use millrace_client::admin::quotas::QuotaEntity;
use millrace_model::Permission;
use millrace_tools::mirror_notes::Notes;
use serde_json::json;

use crate::error::Result;
use crate::journal::Changes;
use crate::mirror::{Mirror, all};
use crate::side::Side;

const ACLS: &str = "acl/";
const QUOTAS: &str = "quota/";

/// ACLs or quotas by the keys of their notes.
type Items<T> = BTreeMap<String, T>;
type Acl = (ResourcePattern, AclEntry);

/// All ACLs of a cluster.
pub async fn acls(side: &Side) -> Result<Items<Acl>> {
    let mut items = Items::new();
    for (resource, entries) in side.ask("read the ACLs", side.client.describe_acls(None)).await? {
        for entry in entries {
            let codes = [
                resource.kind.code(),
                resource.pattern as i8,
                entry.operation.code(),
                entry.permission.code(),
            ];
            let key =
                format!("{ACLS}{}", json!([resource.name, entry.principal, entry.host, codes]));
            items.insert(key, (resource.clone(), entry));
        }
    }
    Ok(items)
}

/// All quotas of a cluster.
pub async fn quotas(side: &Side) -> Result<Items<(QuotaEntity, String, f64)>> {
    let mut items = Items::new();
    for (entity, values) in side.ask("read the quotas", side.client.all_quotas()).await? {
        for (name, value) in values {
            items.insert(
                format!("{QUOTAS}{}", json!([entity, name])),
                (entity.clone(), name, value),
            );
        }
    }
    Ok(items)
}

/// Makes the ACLs follow. Those changes come first that take rights away, so no moment allows more.
pub async fn follow_acls(mirror: &Mirror) -> Result<()> {
    let Mirror { source, here, settings, .. } = mirror;
    if !settings.copies_acls {
        return Ok(());
    }
    let [added, removed] =
        note_changes(mirror, ACLS, acls(source).await?, acls(here).await?).await?;
    for (adding, removing) in
        [(Permission::Deny, Permission::Allow), (Permission::Allow, Permission::Deny)]
    {
        let mut outcomes = Vec::new();
        for (resource, entries) in by_resource(&added, adding) {
            outcomes
                .push(here.ask("create ACLs", here.client.create_acls(&resource, &entries)).await);
        }
        for (resource, entries) in by_resource(&removed, removing) {
            outcomes.push(
                here.ask("remove ACLs", here.client.delete_acls(&resource, Some(&entries)))
                    .await
                    .map(drop),
            );
        }
        all(outcomes)?;
    }
    Ok(())
}

fn by_resource(acls: &[Acl], permission: Permission) -> Acls {
    let mut found = Acls::new();
    for (resource, entry) in acls.iter().filter(|(_, entry)| entry.permission == permission) {
        found.entry(resource.clone()).or_default().insert(entry.clone());
    }
    found
}

/// Makes the quotas follow.
pub async fn follow_quotas(mirror: &Mirror) -> Result<()> {
    let Mirror { source, here, settings, .. } = mirror;
    if !settings.copies_quotas {
        return Ok(());
    }
    let [set, removed] =
        note_changes(mirror, QUOTAS, quotas(source).await?, quotas(here).await?).await?;
    let mut outcomes = Vec::new();
    for (quotas, is_set) in [(set, true), (removed, false)] {
        for (entity, name, value) in quotas {
            let change = [(name.as_str(), is_set.then_some(value))];
            outcomes
                .push(here.ask("change a quota", here.client.alter_quotas(&entity, &change)).await);
        }
    }
    all(outcomes).map(drop)
}

/// Notes the ACLs and quotas that both clusters have as copies, so that their removal follows after a swap.
pub async fn adopt(mirror: &Mirror) -> Result<()> {
    let Mirror { source, here, settings, journal } = mirror;
    let mut shared = Vec::new();
    if settings.copies_acls {
        let theirs = acls(source).await?;
        shared.extend(acls(here).await?.into_keys().filter(|key| theirs.contains_key(key)));
    }
    if settings.copies_quotas {
        let theirs = quotas(source).await?;
        shared.extend(
            quotas(here)
                .await?
                .into_iter()
                .filter(|(key, quota)| theirs.get(key) == Some(quota))
                .map(|(key, _)| key),
        );
    }
    journal
        .update(&mut |_, changes| shared.iter().for_each(|key| changes.put(key.clone(), &true)))
        .await
}

/// Notes the items that are new. Returns those that are to be set here, and those that are to be removed.
async fn note_changes<T: PartialEq + Sync>(
    mirror: &Mirror,
    prefix: &str,
    mut theirs: Items<T>,
    mut ours: Items<T>,
) -> Result<[Vec<T>; 2]> {
    let mut noted = BTreeSet::new();
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        noted = notes.keys(prefix).map(str::to_owned).collect();
        for key in noted.iter().filter(|key| !theirs.contains_key(*key) && !ours.contains_key(*key))
        {
            changes.remove(key);
        }
        for key in theirs.keys().filter(|key| !ours.contains_key(*key)) {
            if noted.insert(key.clone()) {
                changes.put(key.clone(), &true);
            }
        }
    };
    mirror.journal.update(&mut decide).await?;
    ours.retain(|key, _| noted.contains(key));
    theirs.retain(|key, item| noted.contains(key) && ours.remove(key).as_ref() != Some(item));
    Ok([theirs, ours].map(|items| items.into_values().collect()))
}
