//! Creates and deletes ACLs (KIP-140, Kafka class `AclControlManager`).

use std::sync::Arc;

use millrace_model::limits::MAX_ACLS;
use millrace_model::{CLUSTER_RESOURCE, ErrorCode, ResourceKind};

use super::security_limits::{check_change_count, check_room, check_size};
use super::{Decision, Draft, Outcomes, Refusal, all_or_nothing, refuse};
use crate::acl::{Acl, AddressRange};
use crate::feature::{InUse, LEVEL_WITH_ADDRESS_RANGES, names};
use crate::image::Image;
use crate::record::SecurityRecord;

/// Adds the valid rules, all in one batch. A rule that exists counts as created.
///
/// A rule is refused with INVALID_REQUEST for its name, principal or host, with POLICY_VIOLATION at a
/// limit, or with UNSUPPORTED_VERSION for an address range below `metadata.version` 4.4-IV1.
pub fn create_acls(image: &Image, acls: &[Acl]) -> Decision<Outcomes> {
    all_or_nothing(image, |draft| {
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
    if acl.has_address_range() {
        check_range(&draft.image, &acl.host)?;
    }
    if !draft.image.acls().contains(acl) {
        check_room("ACLs", draft.image.acls().len(), MAX_ACLS)?;
        if acl.has_address_range() {
            draft.note_use(InUse::Kafka44);
        }
        draft.push_security(SecurityRecord::Acl(Arc::new(acl.clone())));
    }
    Ok(())
}

fn check(Acl { kind, name, principal, host, .. }: &Acl) -> Result<(), Refusal> {
    let why = if *kind == ResourceKind::Cluster && name != CLUSTER_RESOURCE {
        format!("The only valid name for the CLUSTER resource is {CLUSTER_RESOURCE}")
    } else if name.is_empty() {
        "Invalid empty resource name".to_owned()
    } else if !principal.contains(':') {
        format!(
            "Could not parse principal from `{principal}` (no colon is present separating the \
             principal type from the principal name)"
        )
    } else if host.is_empty() {
        "Host pattern cannot be null or empty".to_owned()
    } else {
        return Ok(());
    };
    refuse(ErrorCode::InvalidRequest, why)
}

fn check_range(image: &Image, host: &str) -> Result<(), Refusal> {
    if image.feature(names::METADATA_VERSION) < LEVEL_WITH_ADDRESS_RANGES {
        let why = "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.";
        return refuse(ErrorCode::UnsupportedVersion, why);
    }
    AddressRange::parse(host).map(drop).map_err(|why| {
        Refusal::new(ErrorCode::InvalidRequest, format!("Invalid CIDR notation '{host}': {why}"))
    })
}
