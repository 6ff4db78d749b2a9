//! Saves and restores topic policies.

use millrace_client::ClusterClient;
use millrace_command_support::failure::Failure;
use millrace_model::ErrorCode;

use crate::manifest::Manifest;
use crate::retry::{cannot, retry};

/// Adds the policies to a manifest. Reading them needs the same permission as reading the ACLs, so a user who lacks it
/// has asked for a backup without the ACLs, and gets one without the policies too.
pub async fn save(cluster: &ClusterClient, manifest: &mut Manifest) -> Result<(), Failure> {
    match retry(cluster, || cluster.policy_rules()).await {
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            manifest.not_saved.push(format!("the topic policies, if any ({error})"));
        }
        policies => manifest.policies = policies.map_err(cannot("read the topic policies"))?,
    }
    Ok(())
}

/// Sets the policies of a manifest. A policy that the cluster has already stays, because it may be the stricter one.
pub async fn restore(cluster: &ClusterClient, manifest: &Manifest) -> Result<(), Failure> {
    if manifest.policies.is_empty() {
        return Ok(());
    }
    let present = retry(cluster, || cluster.policy_rules()).await;
    let present = present.map_err(cannot("read the topic policies"))?;
    for (name, rules) in &manifest.policies {
        match present.get(name) {
            Some(known) if known == rules => {}
            Some(_) => {
                eprintln!(
                    "Note: the cluster keeps its policy {name}, which differs from the backup's."
                );
            }
            None => {
                let set = cluster.alter_policy(name, Some(rules)).await;
                set.map_err(cannot(format!("restore the topic policy {name}")))?;
            }
        }
    }
    Ok(())
}
