//! Creates and deletes ACLs (KIP-140, Kafka class `AclControlManager`).

use std::sync::Arc;

use millrace_model::limits::MAX_ACLS;
use millrace_model::{BrokerId, CLUSTER_RESOURCE, ErrorCode, ResourceKind};

use super::releases::if_all_can_read;
use super::security_limits::{check_change_count, check_room, check_size};
use super::{Decision, Draft, Outcomes, Refusal, all_or_nothing, refuse};
use crate::acl::Acl;
use crate::image::Image;
use crate::record::SecurityRecord;

/// Adds the valid rules, all in one batch. A rule that exists counts as created.
///
/// A rule is refused with INVALID_REQUEST for its name or principal, or with POLICY_VIOLATION at a
/// limit. All are refused with UNSUPPORTED_VERSION while a broker or voter cannot read ACLs.
pub fn create_acls(image: &Image, voters: &[BrokerId], acls: &[Acl]) -> Decision<Outcomes> {
    if_all_can_read(image, voters, |draft| {
        check_change_count(acls.len())?;
        Ok(acls.iter().map(|acl| create(draft, acl)).collect())
    })
}

/// Removes those of the rules that exist, all in one batch.
///
/// Refuses with POLICY_VIOLATION if they are too many.
pub fn delete_acls(image: &Image, acls: &[Arc<Acl>]) -> Decision<Result<(), Refusal>> {
    all_or_nothing(image, |draft| {
        check_change_count(acls.len())?;
        for acl in acls {
            if draft.image.acls().contains(acl) {
                draft.push_security(SecurityRecord::RemoveAcl(acl.clone()));
            }
        }
        Ok(())
    })
}

fn create(draft: &mut Draft, acl: &Acl) -> Result<(), Refusal> {
    check_size("ACL", acl.name.len() + acl.principal.len() + acl.host.len())?;
    check(acl)?;
    if !draft.image.acls().contains(acl) {
        check_room("ACLs", draft.image.acls().len(), MAX_ACLS)?;
        draft.push_security(SecurityRecord::Acl(Arc::new(acl.clone())));
    }
    Ok(())
}

fn check(Acl { kind, name, principal, .. }: &Acl) -> Result<(), Refusal> {
    let why = if *kind == ResourceKind::Cluster && name != CLUSTER_RESOURCE {
        format!("The only valid name for the CLUSTER resource is {CLUSTER_RESOURCE}")
    } else if name.is_empty() {
        "Invalid empty resource name".to_owned()
    } else if !principal.contains(':') {
        format!(
            "Could not parse principal from `{principal}` (no colon is present separating the \
             principal type from the principal name)"
        )
    } else {
        return Ok(());
    };
    refuse(ErrorCode::InvalidRequest, why)
}
