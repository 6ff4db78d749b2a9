//! ManageStore (key 10003, Millrace's own), version 0.
//!
//! Takes one step of `millrace tier`; `protocol/src/store_steps.rs` has the
//! numbers. Needs Alter on the cluster.
//!
//! - Describe gives `IsOwner`, the `Generation` of the newest claim in the store, the number of
//!   `TieredPartitions`, and in `WaitMs` for how much longer that claim must stand before Begin is granted.
//! - Survey and Move give the next `Partitions` that this broker leads, behind `AfterTopicId` and `AfterPartition`.
//!   The last answer has none. Move refuses a partition that has diverged, unless `DropsDiverged` is set;
//!   the same holds for `DropsUncompared`. Without `AllowsPlain`, a broker with master keys takes no new plain manifest.
//! - Begin takes the largest `LackingEpochs` of all surveyed partitions.
//! - Inspect gives the `Homes` of the store if `Home` is empty. Else it gives `IsOwner`, the newest `Generation` there,
//!   and in `WaitMs` for how long the client must see that generation stand before it sends Enter with it.
//! - Find gives the next `Topics` of `Home` behind `Folder`. One that cannot be read has a `Problem`.
//! - Attach makes the topic of `Folder` with these `Settings`, and gives its `Bytes` and `MissingObjects`. It refuses
//!   segments that are newer than every manifest, unless `DropsUnlisted` is set; Survey counts them.
//!
//! Each step may be repeated. LEADER_NOT_AVAILABLE asks for that.

use millrace_metadata::Refusal;
use millrace_model::Operation;
use millrace_protocol::messages::manage_store_request::ManageStoreRequest;
use millrace_protocol::messages::manage_store_response::ManageStoreResponse;
use millrace_protocol::store_steps::StoreStep;

use super::Context;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Takes the step.
pub async fn handle(context: &Context, request: ManageStoreRequest) -> ManageStoreResponse {
    let answer = context.node.broker().partitions.manage_store(request.clone()).await;
    let change = match StoreStep::of(request.step) {
        Some(StoreStep::Begin) => Some("took over the object store".to_owned()),
        Some(StoreStep::Forget) => Some("released the object store".to_owned()),
        Some(StoreStep::Enter) => {
            Some(format!("took over the directory {:?} of the object store", request.home))
        }
        Some(StoreStep::Attach) => Some(format!("attached the tier {:?}", request.folder)),
        _ => None,
    };
    if let Some(change) = change.filter(|_| answer.is_ok()) {
        context.audit_cluster_change(Operation::Alter, change);
    }
    answer.unwrap_or_else(|why| refuse(&request, why))
}

/// The response to a request that failed.
pub fn refuse(_request: &ManageStoreRequest, why: Refusal) -> ManageStoreResponse {
    let error_code = why.code.code();
    ManageStoreResponse { error_code, error_message: why.message, ..Default::default() }
}
