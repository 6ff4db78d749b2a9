//! The list of a broker's coordinators, and what is done to all of them. The methods name every
//! field of [`Coordinators`], so the compiler lists the places that a new coordinator must join.

use std::sync::Arc;

use millrace_config::Config;
use millrace_coordinator::{group, txn};
use millrace_host::Host;
use millrace_metadata::{Delta, Image};
use millrace_quorum::Quorum;
use millrace_replication::Replicas;
use millrace_rpc::{PeerChannels, Routes};

use crate::groups::Groups;
use crate::kind::CoordinatorKind;
use crate::service::{Coordinator, DriverMetrics};
use crate::transactional_ids::TransactionalIds;
use crate::transactions::Transactions;

/// All coordinators of one broker.
pub struct Coordinators {
    /// Groups of consumers.
    pub groups: Arc<Coordinator<Groups>>,
    /// Transactional ids, and the markers of their transactions.
    pub transactions: Arc<Transactions>,
}

impl Coordinators {
    /// Starts all coordinators, without partitions.
    pub fn start(
        config: Arc<Config>,
        host: Host,
        quorum: Quorum,
        replicas: Replicas,
        channels: PeerChannels,
    ) -> Coordinators {
        let groups = Groups::new(config.clone());
        let groups = Arc::new(Coordinator::new(groups, host.clone(), replicas.clone()));
        let transactions =
            Transactions::start(config, host, quorum, replicas, groups.clone(), channels);
        Coordinators { groups, transactions }
    }

    /// Follows a new image. Call it after the replicas have been updated.
    pub fn update(&self, config: &Arc<Config>, image: &Arc<Image>, delta: &Delta) {
        let Coordinators { groups, transactions } = self;
        groups.update(config, image, delta);
        transactions.update(config, image, delta);
    }

    /// Ends all coordinators; waiting requests get NOT_COORDINATOR.
    pub fn stop(&self) {
        let Coordinators { groups, transactions } = self;
        groups.stop();
        transactions.stop();
    }

    /// The gRPC services that the coordinators offer to other brokers.
    pub fn routes(&self) -> Routes {
        let Coordinators { groups: _, transactions } = self;
        transactions.routes()
    }

    /// The state of each coordinator's drivers, in the order of the page of metrics.
    pub fn driver_metrics(&self) -> Vec<DriverMetrics> {
        let Coordinators { groups, transactions } = self;
        vec![transactions.coordinator.driver_metrics(), groups.driver_metrics()]
    }

    /// Checks that the coordinator of an internal topic could load a record. A record of an unknown
    /// type passes, since loading skips it.
    ///
    /// # Errors
    /// Why the record is malformed, or that the topic has no coordinator.
    pub fn check_record(topic: &str, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        match topic {
            Groups::TOPIC => match group::Record::decode(key, value) {
                Ok(_) | Err(group::RecordError::Unknown(_)) => Ok(()),
                Err(error) => Err(error.to_string()),
            },
            TransactionalIds::TOPIC => txn::Record::decode(key, value).map(drop),
            _ => Err("this version has no such coordinator".to_owned()),
        }
    }
}
