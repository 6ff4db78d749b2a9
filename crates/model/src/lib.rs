//! The vocabulary of Millrace: identities, offsets, epochs, error codes, time and limits.
//!
//! Plain data, no behaviour beyond what the types themselves mean. Numbers that differ in meaning
//! differ in type, so that a leader epoch can never stand where an offset belongs. Nothing here
//! reads a clock, a disk or a network, and nothing here depends on another crate.

mod acl;
mod bounded_cache;
mod damage;
mod durability;
mod erasure;
mod error;
mod id;
pub mod limits;
pub mod liveness;
mod matched;
mod mirror;
pub mod mqtt_routes;
pub mod mqtt_topics;
mod number;
mod planted;
pub mod policy_rules;
mod principal;
pub mod release;
mod safety_setting;
mod schema_checks;
mod secret;
pub mod sickness;
mod situation;
mod sorted;
pub mod space;
pub mod special_timestamps;
mod tier;
mod time;
pub mod topic_names;
mod uuid;
mod voter;

pub use acl::{CLUSTER_RESOURCE, Operation, PatternKind, Permission, ResourceKind};
pub use bounded_cache::BoundedCache;
pub use damage::DamageKind;
pub use durability::Durability;
pub use erasure::{ErasedKeys, ErasureEnd};
pub use error::ErrorCode;
pub use id::{PartitionId, TopicName, TopicNameError};
pub use matched::Matched;
pub use mirror::MirrorOf;
pub use number::{
    BrokerEpoch, BrokerId, ControllerEpoch, ImageVersion, LeaderEpoch, Offset, PartitionEpoch,
    ProducerEpoch, ProducerId, Sequence,
};
pub use planted::Planted;
pub use principal::Principal;
pub use safety_setting::SafetySetting;
pub use schema_checks::{SchemaChecks, SubjectStrategy};
pub use secret::Secret;
pub use situation::Situation;
pub use sorted::{map_of, set_of};
pub use tier::{ObjectName, StoreClaim, StoreOwner, Tier, TierSettings};
pub use time::Timestamp;
pub use uuid::{DirectoryId, Incarnation, ParseUuidError, TierId, TopicId, Uuid};
pub use voter::{NodeAddress, Voter};

/// Whether this is the build of `cargo run` and `cargo test`. It optimizes only the data path, checks its own
/// invariants, and contains what tests need, such as [planted bugs](Planted).
pub const IS_DEVELOPMENT_BUILD: bool = cfg!(debug_assertions);

/// Like `assert!`, in a development build only.
///
/// It takes the place of `debug_assert!`, which that build turns off. Debug assertions would bring along the standard
/// library's checks of unsafe code, and those slow down both the compiler and the broker.
#[macro_export]
macro_rules! dev_assert {
    ($($arguments:tt)+) => {
        if $crate::IS_DEVELOPMENT_BUILD {
            assert!($($arguments)+);
        }
    };
}
