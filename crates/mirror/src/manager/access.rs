//! Copies ACLs and quotas. Each is noted before it is made, and only noted ones are changed or removed
//! (MIRROR-12).

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::admin::acls::{AclEntry, Acls, ResourcePattern};
use millrace_client::admin::quotas::QuotaEntity;
use millrace_command_support::mirror_notes::Notes;
use millrace_model::Permission;
use serde_json::json;

use crate::error::Result;
use crate::journal::{ACLS, Changes, QUOTAS, RIGHTS_ENDED, TopicNote};
use crate::mirror::{Mirror, Offer, Survey, Topic, all};
use crate::side::Side;

/// ACLs or quotas by the keys of their notes.
type Items<T> = BTreeMap<String, T>;
type Acl = (ResourcePattern, AclEntry);
type Quota = (QuotaEntity, String, f64);

/// All ACLs of a cluster.
pub async fn acls(side: &Side) -> Result<Items<Acl>> {
    let mut items = Items::new();
    let described = side.ask("read the ACLs", side.client.describe_acls(None)).await;
    for (resource, entries) in described.map_err(|error| side.name_permission(error, "Describe"))? {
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
pub async fn quotas(side: &Side) -> Result<Items<Quota>> {
    let mut items = Items::new();
    let described = side.ask("read the quotas", side.client.all_quotas()).await;
    for (entity, values) in
        described.map_err(|error| side.name_permission(error, "DescribeConfigs"))?
    {
        for (name, value) in values {
            items.insert(
                format!("{QUOTAS}{}", json!([entity, name])),
                (entity.clone(), name, value),
            );
        }
    }
    Ok(items)
}

/// An ACL in words.
pub fn acl_text(acl: &Acl) -> String {
    let ResourcePattern { kind, name, pattern } = &acl.0;
    let AclEntry { principal, host, operation, permission } = &acl.1;
    let from = if host == "*" { String::new() } else { format!(" from {host}") };
    format!("{permission:?} {operation:?} of {principal}{from} on {pattern:?} {kind:?} {name:?}")
}

/// A quota in words.
pub fn quota_text(quota: &Quota) -> String {
    let (entity, name, value) = quota;
    format!("{name}={value} of {}", json!(entity))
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

/// Whether ACLs and quotas follow in this round. After the last promotion they are this cluster's own, also if
/// the source gets a new topic, until `demote` or `return`.
pub async fn are_following(mirror: &Mirror, survey: &Survey, offer: &Offer) -> Result<bool> {
    if !mirror.settings.copies_rights() {
        return Ok(false);
    }
    let has_mirror = survey.topics.iter().any(Topic::is_copied);
    let mut has_ended = false;
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        has_ended = notes.get(RIGHTS_ENDED).unwrap_or(false);
        // An adoption may have replaced a note since the survey.
        let is_promoted = |topic: &Topic| {
            let note = notes.get::<TopicNote>(&TopicNote::key(&topic.name));
            note.is_some_and(|note| !note.cuts.is_empty() && !note.is_back)
        };
        if !has_ended && !has_mirror && survey.topics.iter().any(is_promoted) {
            changes.put(RIGHTS_ENDED.to_owned(), &true);
        }
    };
    mirror.journal.update(&mut decide).await?;
    let is_beginning = survey.topics.is_empty()
        && (offer.topics.is_empty() || !mirror.missing(survey, offer).await.is_empty());
    Ok(!has_ended && (has_mirror || is_beginning))
}

/// Whether the file asks for ACLs or quotas that no longer follow.
pub async fn have_ended(mirror: &Mirror) -> bool {
    let has_ended = mirror.journal.known().await.get(RIGHTS_ENDED).unwrap_or(false);
    has_ended && mirror.settings.copies_rights()
}

/// Notes ACLs and quotas here as copies, so that their removal follows: those that both clusters have, and
/// those that were `copied` to the source, which may have revoked them since. Returns the others in words.
pub async fn adopt(mirror: &Mirror, copied: &BTreeSet<String>) -> Result<Vec<String>> {
    let Mirror { source, here, settings, journal } = mirror;
    let mut ours = Items::new();
    let mut following = copied.clone();
    if settings.copies_acls {
        following.extend(acls(source).await?.into_keys());
        for (key, acl) in acls(here).await? {
            ours.insert(key, format!("the ACL {}", acl_text(&acl)));
        }
    }
    if settings.copies_quotas {
        let theirs = quotas(source).await?;
        for (key, quota) in quotas(here).await? {
            following.extend((theirs.get(&key) == Some(&quota)).then(|| key.clone()));
            ours.insert(key, format!("the quota {}", quota_text(&quota)));
        }
    }
    let mut decide = |_: &Notes, changes: &mut Changes| {
        for key in ours.keys().filter(|key| following.contains(*key)) {
            changes.put(key.clone(), &true);
        }
    };
    journal.update(&mut decide).await?;
    let notes = journal.known().await;
    ours.retain(|key, _| notes.get::<bool>(key).is_none());
    Ok(ours.into_values().collect())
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
