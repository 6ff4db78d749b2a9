//! Finds restored topics that more users could read than in the saved cluster.
//!
//! `--topic` restores no ACLs, and `--rename` renames none. A missing rule that allows only locks users out. But a
//! missing rule that denies lets a user in, if a wider rule allows the topic.

use millrace_client::ClusterClient;
use millrace_command_support::failure::Failure;
use millrace_model::{Operation, Permission};

use super::risks::TopicCopy;
use crate::access;
use crate::manifest::{Acl, Manifest};
use crate::selection::or_skip;

/// A sentence for each topic that loses protection. `saved` are all ACLs of the snapshot, and `manifest` has those
/// that are restored.
pub async fn risks(
    cluster: &ClusterClient,
    saved: &[Acl],
    manifest: &Manifest,
    copies: &[TopicCopy<'_>],
) -> Result<Vec<String>, Failure> {
    let concerned = Vec::from_iter(copies.iter().filter(|copy| {
        let keeps_rules = !manifest.acls.is_empty() && copy.name == copy.old_name;
        !keeps_rules && saved.iter().any(|acl| denies(acl) && acl.covers_topic(copy.old_name))
    }));
    if concerned.is_empty() {
        return Ok(Vec::new());
    }
    // A cluster without an authorizer is open because its operator wants that.
    let Some(present) = access::acls(cluster).await.map_err(or_skip("acls"))? else {
        return Ok(Vec::new());
    };
    let risks = concerned.into_iter().filter_map(|TopicCopy { old_name, name, .. }| {
        let before = Vec::from_iter(saved.iter().filter(|acl| acl.covers_topic(old_name)));
        let after = present.iter().chain(&manifest.acls).filter(|acl| acl.covers_topic(name));
        let principal = &lost_denial(&before, &Vec::from_iter(after))?.principal;
        Some(format!(
            "an ACL denies {principal} access to {old_name} in the backup, but this cluster lacks \
             that ACL for {name}. Add it first"
        ))
    });
    Ok(risks.collect())
}

/// A rule from `before` the restore that denies, and is missing `after` it although some rule allows.
fn lost_denial<'a>(before: &[&'a Acl], after: &[&Acl]) -> Option<&'a Acl> {
    if after.iter().all(|acl| denies(acl)) {
        return None;
    }
    let is_kept = |old: &Acl| {
        after.iter().any(|new| {
            denies(new)
                && (&new.principal, &new.host) == (&old.principal, &old.host)
                && [old.operation, Operation::All.code()].contains(&new.operation)
        })
    };
    before.iter().copied().find(|acl| denies(acl) && !is_kept(acl))
}

fn denies(acl: &Acl) -> bool {
    acl.permission == Permission::Deny.code()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a rule for all operations: `+` allows, `-` denies, and the user's name follows.
    fn rules(words: &str) -> Vec<Acl> {
        let rule = |word: &str| Acl {
            resource_type: 2,
            resource_name: "t".to_owned(),
            pattern_type: 3,
            principal: format!("User:{}", &word[1..]),
            host: "*".to_owned(),
            operation: Operation::All.code(),
            permission: if word.starts_with('-') { Permission::Deny } else { Permission::Allow }
                .code(),
        };
        words.split_whitespace().map(rule).collect()
    }

    #[test]
    fn only_a_topic_that_becomes_more_open_is_a_risk() {
        for (before, after, is_risk) in [
            ("+ann", "+bob", false),
            ("+* -bob", "+*", true),
            ("+* -bob", "+* -ann", true),
            ("+* -bob", "+* -bob", false),
            ("+* -bob", "", false),
        ] {
            let [old, new] = [before, after].map(rules);
            let found = lost_denial(&Vec::from_iter(&old), &Vec::from_iter(&new));
            assert_eq!(found.is_some(), is_risk, "{before}, {after}");
        }
    }
}
