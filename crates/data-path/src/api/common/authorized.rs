//! The authorized operations that responses report (KIP-430). They are checked without audit.

use millrace_model::{Operation, ResourceKind};

use crate::access::authorize::CLUSTER;
use crate::api::Context;

/// Sets the field of each resource to the bits of the operations that the client may do with it.
pub async fn report(context: &Context, kind: ResourceKind, mut fields: Vec<(&str, &mut i32)>) {
    fields.iter_mut().for_each(|(_, bits)| **bits = 0);
    for &operation in kind.operations() {
        let grants = context.filter(operation, kind, fields.iter().map(|(name, _)| *name)).await;
        for (_, bits) in fields.iter_mut().filter(|(name, _)| grants.allows(name)) {
            **bits |= operation.bit();
        }
    }
}

/// The bits for the cluster; none if the client may not describe it.
pub async fn on_cluster(context: &Context) -> i32 {
    let mut bits = 0;
    if context.may_on_cluster(Operation::Describe).await {
        report(context, ResourceKind::Cluster, vec![(CLUSTER, &mut bits)]).await;
    }
    bits
}
