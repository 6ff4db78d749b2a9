//! The list of a broker's coordinators, and what is done to all of them. The methods name every
//! field of [`Coordinators`], so the compiler lists the places that a new coordinator must join.

use std::sync::Arc;

use millrace_config::Config;
use millrace_coordinator::{group, share_state, txn};
use millrace_host::{Budget, Host};
use millrace_metadata::{Delta, Image};
use millrace_partition::Partitions;
use millrace_quorum::Quorum;
use millrace_rpc::{PeerChannels, Routes};
use tokio::sync::mpsc;

use crate::groups::Groups;
use crate::kind::CoordinatorKind;
use crate::queues::Queues;
use crate::schemas::Schemas;
use crate::service::{Coordinator, DriverMetrics};
use crate::share_states::ShareStates;
use crate::transactional_ids::TransactionalIds;
use crate::transactions::Transactions;

/// All coordinators of one broker.
pub struct Coordinators {
    /// Groups of consumers.
    pub groups: Arc<Coordinator<Groups>>,
    /// Transactional ids, and the markers of their transactions.
    pub transactions: Arc<Transactions>,
    /// The state of share groups, and their windows.
    pub queues: Arc<Queues>,
    /// The schema registry.
    pub schemas: Arc<Schemas>,
}

/// The budgets in which the shards count.
pub struct CoordinatorBudgets {
    /// Groups, their offsets, and the states of queues.
    pub groups: Arc<Budget>,
    /// Transactional ids.
    pub transactions: Arc<Budget>,
    /// The schema registry.
    pub registry: Arc<Budget>,
}

impl Coordinators {
    /// Starts all coordinators, without partitions.
    pub fn start(
        config: Arc<Config>,
        host: Host,
        quorum: Quorum,
        partitions: Arc<Partitions>,
        channels: PeerChannels,
        memory: CoordinatorBudgets,
    ) -> Coordinators {
        let replicas = partitions.broker().replicas.clone();
        let (order_sender, orders) = mpsc::unbounded_channel();
        let groups = Groups::new(config.clone(), order_sender);
        let groups =
            Arc::new(Coordinator::new(groups, host.clone(), replicas.clone(), memory.groups));
        let queues = Queues::start(
            config.clone(),
            host.clone(),
            quorum.clone(),
            partitions,
            groups.clone(),
            channels.clone(),
            orders,
        );
        let schemas = Schemas::new(
            &config,
            host.clone(),
            quorum.clone(),
            replicas.clone(),
            channels.clone(),
            &memory.registry,
        );
        let transactions = Transactions::start(
            config,
            host,
            quorum,
            replicas,
            groups.clone(),
            channels,
            memory.transactions,
        );
        Coordinators { groups, transactions, queues, schemas }
    }

    /// Follows a new image. Call it after [`Queues::update_settings`], and after the replicas have
    /// been updated.
    pub fn update(&self, config: &Arc<Config>, image: &Arc<Image>, delta: &Delta) {
        let Coordinators { groups, transactions, queues, schemas } = self;
        queues.update(config, image, delta);
        groups.update(config, image, delta);
        transactions.update(config, image, delta);
        schemas.update(config, image, delta);
    }

    /// Ends all coordinators; waiting requests get NOT_COORDINATOR.
    pub fn stop(&self) {
        let Coordinators { groups, transactions, queues, schemas } = self;
        groups.stop();
        transactions.stop();
        queues.stop();
        schemas.coordinator.stop();
    }

    /// The gRPC services that the coordinators offer to other brokers.
    pub fn routes(&self) -> Routes {
        let Coordinators { groups: _, transactions, queues, schemas } = self;
        // Only one of two merged routers may have a fallback.
        let queues = queues.routes().into_axum_router().reset_fallback();
        let schemas = schemas.routes().into_axum_router().reset_fallback();
        transactions.routes().into_axum_router().merge(queues).merge(schemas).into()
    }

    /// The state of each coordinator's drivers, in the order of the page of metrics.
    pub fn driver_metrics(&self) -> Vec<DriverMetrics> {
        let Coordinators { groups, transactions, queues, schemas } = self;
        vec![
            transactions.coordinator.driver_metrics(),
            groups.driver_metrics(),
            queues.coordinator.driver_metrics(),
            schemas.coordinator.driver_metrics(),
        ]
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
            ShareStates::TOPIC => {
                share_state::Record::decode(key, value).map(drop).map_err(|error| error.to_string())
            }
            _ => Err("this version has no such coordinator".to_owned()),
        }
    }
}
