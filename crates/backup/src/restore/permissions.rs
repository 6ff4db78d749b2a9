//! Finds restored topics that more users could read than in the saved cluster.
//!
//! `--topic` restores no ACLs, and `--rename` renames none. A missing rule that allows only locks users out. But a
//! missing rule that denies lets a user in, and so does a cluster that opens topics without any rule to everyone.

use millrace_client::ClusterClient;
use millrace_client::admin::configs::ConfigKind;
use millrace_command_support::failure::Failure;
use millrace_model::{Operation, Permission};

use super::risks::TopicCopy;
use crate::manifest::{Acl, Manifest};
use crate::selection::or_skip;
use crate::{access, settings};

const OPEN_WITHOUT_RULES: &str = "allow.everyone.if.no.acl.found";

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
        !keeps_rules && saved.iter().any(|acl| acl.covers_topic(copy.old_name))
    }));
    if concerned.is_empty() {
        return Ok(Vec::new());
    }
    // A cluster without an authorizer is open because its operator wants that.
    let Some(present) = access::acls(cluster).await.map_err(or_skip("acls"))? else {
        return Ok(Vec::new());
    };
    let is_open = is_open_without_rules(cluster).await.map_err(or_skip("acls"))?;
    let risks = concerned.into_iter().filter_map(|TopicCopy { old_name, name, .. }| {
        let before = Vec::from_iter(saved.iter().filter(|acl| acl.covers_topic(old_name)));
        let after = present.iter().chain(&manifest.acls).filter(|acl| acl.covers_topic(name));
        let gap = gap(&before, &Vec::from_iter(after), is_open)?;
        Some(format!(
            "ACLs protect {old_name} in the backup, but {gap} for {name}. Add the ACLs for {name} \
             first"
        ))
    });
    Ok(risks.collect())
}

/// How the rules `after` the restore protect a topic less than those `before`.
fn gap(before: &[&Acl], after: &[&Acl], is_open_without_rules: bool) -> Option<String> {
    if after.is_empty() && !is_open_without_rules {
        return None;
    }
    let denies = |acl: &Acl| acl.permission == Permission::Deny.code();
    let is_kept = |old: &Acl| {
        after.iter().any(|new| {
            denies(new)
                && (&new.principal, &new.host) == (&old.principal, &old.host)
                && [old.operation, Operation::All.code()].contains(&new.operation)
        })
    };
    if let Some(lost) = before.iter().find(|acl| denies(acl) && !is_kept(acl)) {
        return Some(format!("this cluster lacks the rule that denies {}", lost.principal));
    }
    let allows_all = |acl: &&Acl| {
        acl.principal == "User:*" && acl.host == "*" && acl.operation == Operation::All.code()
    };
    (after.is_empty() && !before.iter().any(allows_all))
        .then(|| format!("this cluster has {OPEN_WITHOUT_RULES}=true and no rule"))
}

async fn is_open_without_rules(cluster: &ClusterClient) -> Result<bool, Failure> {
    let broker = cluster.nodes().first().map(|node| node.id.to_string()).unwrap_or_default();
    let entries = settings::describe(cluster, ConfigKind::Broker, &broker).await?;
    let entry = entries.iter().find(|entry| entry.name == OPEN_WITHOUT_RULES);
    let value = entry.and_then(|entry| entry.value.as_deref());
    Ok(value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")))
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
        for (before, after, is_open, is_risk) in [
            ("+ann", "", false, false),
            ("+ann", "", true, true),
            ("+ann", "+bob", true, false),
            ("+*", "", true, false),
            ("+* -bob", "+*", false, true),
            ("+* -bob", "+* -bob", true, false),
            // Without any rule, a cluster that is not open denies everyone.
            ("+* -bob", "", false, false),
        ] {
            let [old, new] = [before, after].map(rules);
            let found = gap(&Vec::from_iter(&old), &Vec::from_iter(&new), is_open);
            assert_eq!(found.is_some(), is_risk, "{before}, {after}");
        }
    }
}
