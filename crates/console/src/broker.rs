//! What the console knows about the broker in whose process it runs.

use std::net::IpAddr;

use futures::future::BoxFuture;
use millrace_client::ClusterClient;
use millrace_client::admin::configs::ConfigKind;
use millrace_model::{BrokerId, Principal};
use serde_json::Value;

use crate::activity::{ActivityQuery, ClusterActivity};

/// The running broker.
pub trait Broker: Send + Sync {
    /// The broker's id.
    fn id(&self) -> BrokerId;

    /// The advertised host and port of the console's Kafka listener; `None` until clients are served.
    fn address(&self) -> Option<(String, u16)>;

    /// An ACL by host that could give `principal` more rights through the console than at the
    /// browser's address. `browser` is `None` if a proxy hides that address.
    fn bypassed_acl(&self, principal: &Principal, browser: Option<IpAddr>) -> Option<String>;

    /// What limits changes of a setting that DescribeConfigs calls changeable.
    fn restriction(&self, kind: ConfigKind, setting: &str) -> Option<Restriction>;

    /// How many partitions the cluster has.
    fn partition_count(&self) -> usize;

    /// Runs `millrace doctor` with a person's client. The error says why no broker answers.
    fn examine(
        &self,
        client: ClusterClient,
        limits: DoctorLimits,
    ) -> BoxFuture<'_, Result<Value, String>>;

    /// The counters and offsets of all brokers. A silent broker delays them by a few seconds.
    fn activity(&self, query: ActivityQuery) -> BoxFuture<'_, ClusterActivity>;
}

/// The bounds of one run of doctor.
#[derive(Clone, Copy)]
pub struct DoctorLimits {
    /// In a cluster with more partitions, only brokers, disks and the quorum are examined.
    pub partitions: usize,
    /// The groups of a broker with more groups are not examined.
    pub groups: usize,
    /// The most topics with trouble that the result lists.
    pub listed_topics: usize,
}

/// Why a change of a setting is refused or useless, whatever its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restriction {
    /// Millrace does not obey the setting.
    NoEffect,
    /// The setting changes only behind the prefix of a listener.
    PerListener,
    /// The setting changes for one broker, but not for all at once.
    PerBroker,
}
