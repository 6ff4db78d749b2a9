//! The controller's decisions: pure functions of an image, one verb a file.
//!
//! A decision returns the records that make it true and the reply to the caller. Nothing has
//! happened until the records are applied. Each verb takes the image first; time, randomness and
//! soft state (sessions) are arguments.

mod acls;
mod alter_partitions;
mod attach;
mod balance;
mod bootstrap;
mod change;
mod claim;
mod configs;
mod controlled_shutdown;
mod create_partitions;
mod create_topics;
mod damage;
mod delete_topics;
mod directories;
mod elect;
mod epoch_jump;
mod erasures;
mod features;
mod fence;
mod heartbeat;
pub mod internal_topics;
mod jobs;
mod lists;
mod place;
mod policies;
mod producer_ids;
mod quotas;
mod reassign;
mod register_broker;
mod register_controller;
mod registry;
mod releases;
mod safety_settings;
mod scram_users;
mod security_limits;
mod session;
mod size_limits;
mod store_owner;
mod tiers;
mod tokens;
mod unregister_broker;
mod unregister_controller;

use millrace_model::{BrokerEpoch, BrokerId, ErrorCode, PartitionId};

use change::Change;

pub use crate::heartbeat::Heartbeat;
pub use acls::{create_acls, delete_acls};
pub use alter_partitions::{IsrChange, IsrMember, IsrRequest, PartitionState, alter_partitions};
pub use attach::StoredTopic;
pub use balance::{balance, restore_leaders};
pub use bootstrap::bootstrap;
pub use claim::{Claim, claim_leaderships};
pub use configs::{AnyConfig, ConfigOp, ConfigRules, alter_configs, replace_configs};
pub use create_partitions::{MorePartitions, create_partitions};
pub use create_topics::{CreatedTopic, NewTopic, TopicDefaults, create_topics};
pub use damage::{DamagedReplica, replicas_damaged};
pub use delete_topics::delete_topics;
pub use directories::assign_directories;
pub use elect::{ElectionKind, ElectionOutcome, elect};
pub use epoch_jump::jump_epochs;
pub use erasures::{cancel_erasure, order_erasure, report_erasure};
pub use features::{FeatureUpdate, UpgradeKind, update_features};
pub use fence::{doubt_all_replicas, fence};
pub use heartbeat::{HeartbeatReply, heartbeat};
pub use jobs::{JobStep, NewJob, cancel_job, check_at_rest, pause_balancer, start_job, take_step};
pub use policies::{Exemptions, Violation, alter_policy, violations};
pub use producer_ids::allocate_producer_ids;
pub use quotas::{QuotaChange, alter_quotas};
pub use reassign::{Reassignment, reassign};
pub use register_broker::{LogList, LogsByDirectory, Registration, register_broker};
pub use register_controller::register_controller;
pub use releases::{begin_voter_change, raise_to_oldest_level};
pub use scram_users::{ScramChange, alter_scram_users};
pub use security_limits::check_change_count;
pub use session::{heartbeat_reply, note_heartbeat};
pub use store_owner::OwnerChange;
pub use tiers::{TierChange, change_tier};
pub use tokens::{create_token, remove_expired_tokens, set_token_expiry};
pub use unregister_broker::unregister_broker;
pub use unregister_controller::unregister_controller;

use crate::broker::Broker;
use crate::image::Image;
use crate::partition::{Partition, PartitionChange, SharedState};
use crate::record::Record;

/// The result of a decision: the records to apply, and the reply to send after that.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Decision<T> {
    /// To be applied together, or not at all; none means that nothing changes.
    pub records: Vec<Record>,
    /// For the caller, after the records are applied.
    pub reply: T,
}

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {}", message.as_deref().unwrap_or("no further reason"))]
pub struct Refusal {
    /// The code for the wire.
    pub code: ErrorCode,
    /// Kafka's message for this case; `None` if Kafka sends only the code.
    pub message: Option<String>,
}

/// The outcome of each change of a request, in order, unless the request is refused as a whole.
pub type Outcomes = Result<Vec<Result<(), Refusal>>, Refusal>;

impl<T> Decision<T> {
    /// Nothing changes.
    pub fn unchanged(reply: T) -> Decision<T> {
        Decision { records: Vec::new(), reply }
    }

    /// The same records with another reply.
    pub fn map<U>(self, reply: impl FnOnce(T) -> U) -> Decision<U> {
        Decision { records: self.records, reply: reply(self.reply) }
    }

    /// Drops the records if the caller only asked for validation.
    fn dry_run_if(self, validate_only: bool) -> Decision<T> {
        if validate_only { Decision::unchanged(self.reply) } else { self }
    }
}

impl Refusal {
    /// A code and its reason.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Refusal {
        Refusal { code, message: Some(message.into()) }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Refusal {
        Refusal { code, message: None }
    }
}

/// A decision in progress. Its image includes its records, so later steps see earlier ones.
struct Draft {
    image: Image,
    records: Vec<Record>,
}

impl Draft {
    fn of(image: &Image) -> Draft {
        Draft { image: image.clone(), records: Vec::new() }
    }

    fn push(&mut self, record: Record) {
        let written = self.image.write(&record, self.image.version().next());
        written.expect("a decision makes records that fit the image it saw");
        self.records.push(record);
    }

    fn extend(&mut self, records: Vec<Record>) {
        records.into_iter().for_each(|record| self.push(record));
    }

    fn push_change(&mut self, change: Option<PartitionChange>) {
        change.into_iter().for_each(|change| self.push(Record::PartitionChange(change)));
    }

    /// Edits each of these partitions. A partition that does not change gets no record.
    fn change_each(&mut self, ids: Vec<PartitionId>, edit: impl Fn(&mut Change<'_>)) {
        for id in ids {
            let mut change = Change::of(&self.image, id);
            edit(&mut change);
            self.push_change(change.settle());
        }
    }

    /// Edits all partitions whose state matches `filter`. `edit` runs once for each state, so it
    /// must not depend on a partition's id or epochs.
    fn change_states(
        &mut self,
        filter: impl Fn(&Image, &SharedState) -> bool,
        edit: impl Fn(&mut Change<'_>),
    ) {
        let image = &self.image;
        let examples = image.examples_where(|state| filter(image, state));
        let changes = Vec::from_iter(examples.into_iter().filter_map(|id| {
            let mut change = Change::of(image, id);
            edit(&mut change);
            change.settle()
        }));
        if !changes.is_empty() {
            self.push(Record::StateChanges(changes));
        }
    }

    fn broker(&self, id: BrokerId) -> &Broker {
        self.image.broker(id).expect("the caller checked that the broker is registered")
    }

    fn finish<T>(mut self, reply: T) -> Decision<T> {
        self.note_registry_loss();
        Decision { records: lists::merge(self.records), reply }
    }
}

/// Runs the steps of a decision. If they fail, nothing changes.
fn all_or_nothing<T>(
    image: &Image,
    steps: impl FnOnce(&mut Draft) -> Result<T, Refusal>,
) -> Decision<Result<T, Refusal>> {
    let mut draft = Draft::of(image);
    let reply = steps(&mut draft);
    if reply.is_ok() { draft.finish(reply) } else { Decision::unchanged(reply) }
}

fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(code, message))
}

/// Refuses a request that does not carry the broker's current epoch (Kafka method
/// `ClusterControlManager.checkBrokerEpoch`).
fn check_broker_epoch(image: &Image, id: BrokerId, epoch: BrokerEpoch) -> Result<(), Refusal> {
    let why = match image.broker(id).map(|broker| broker.epoch) {
        Some(current) if current == epoch => return Ok(()),
        Some(current) => format!("Expected broker epoch {current}, but got broker epoch {epoch}"),
        None => format!("No broker registration found for broker id {id}"),
    };
    refuse(ErrorCode::StaleBrokerEpoch, why)
}

fn check_cluster_id(image: &Image, cluster_id: &str) -> Result<(), Refusal> {
    let Some(known) = image.cluster_id().filter(|id| *id != cluster_id) else { return Ok(()) };
    let why = format!("Expected cluster ID {known}, but got cluster ID {cluster_id}");
    refuse(ErrorCode::InconsistentClusterId, why)
}

fn find_partition(image: &Image, id: PartitionId) -> Result<&Partition, ErrorCode> {
    image.partition(id).ok_or_else(|| match image.topic(id.topic) {
        Some(_) => ErrorCode::UnknownTopicOrPartition,
        None => ErrorCode::UnknownTopicId,
    })
}
