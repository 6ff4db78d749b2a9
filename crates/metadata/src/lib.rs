//! Cluster state: metadata records, the image they add up to, and the controller's decisions.
//!
//! Everything changes in one way. A *decision* (`decide`) is a pure function of an [`Image`] that
//! returns [`Record`]s and a reply. The records travel through the quorum's log as a [`Batch`], and
//! every node applies it with [`Image::apply`], the only writer of this state. Two images make a
//! [`Delta`], which is what a node acts upon.
//!
//! **A batch states the image it was decided on.** Every node skips a batch that was decided on
//! another image, so a deposed controller's late proposal is harmless.
//! **The maps are persistent**: an image is a pointer to copy, and a batch costs what it changes.
//! **Partitions share their states.** An image holds each distinct [`SharedState`] once, and a row of
//! epochs for each partition. A decision about a broker is taken once for each state.
//! No clock, no randomness, no I/O: decisions take them as arguments.

mod acl;
mod balancer_rules;
mod broker;
mod config;
mod credential;
pub mod decide;
mod doubts;
mod erasure;
mod feature;
mod heartbeat;
mod image;
mod job;
pub mod moves;
mod partition;
mod policy;
mod quota;
pub mod record;
mod sessions;
mod unknown;

pub use acl::{Acl, AclFilter, Acls, PatternFilter, Rights, Verdict};
pub use broker::{
    Broker, ControllerRegistration, DegradedDirectories, DirectoryMarks, Listener, Share,
};
pub use config::{Resource, ResourceKind, names as config_names};
pub use credential::{DelegationToken, ScramMechanism, ScramUser};
pub use decide::{Decision, Refusal, internal_topics};
pub use doubts::Doubts;
pub use erasure::{
    Awaited, ErasedTopic, ErasedUpTo, Erasure, ErasureProgress, ErasureRecord, ErasureReport,
    WaitReason,
};
pub use feature::{FeatureRange, OLDEST_LEVEL, SUPPORTED_FEATURES, names as feature_names};
pub use image::{
    ApplyError, Changed, Delta, ErasureState, Image, Load, PartitionDelta, SnapshotError,
    StateCount, StateDelta, Topic, tier_prefix,
};
pub use job::{BalancerState, Job, JobOutcome, JobRecord, Pace};
pub use partition::{Partition, Recovery, SharedState, UNASSIGNED_DIRECTORY};
pub use policy::{Policy, Rule};
pub use quota::{ClientQuotas, EntityKind, QuotaEntity, QuotaKind, QuotaValue};
pub use record::{
    Batch, BatchWriter, DecodeError, PartitionChange, Record, SecurityRecord, TierRecord, TooLarge,
    UnknownFields,
};
pub use sessions::Sessions;
