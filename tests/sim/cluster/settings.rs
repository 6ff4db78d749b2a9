//! The properties of a simulated broker.

use std::time::Duration;

use millrace_config::Config;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::{CLIENT_PORT, Cluster, OFFSETS_PARTITIONS, broker_name};
use crate::encryption::Encryption;
use crate::plan::{Feature, Plan};
use crate::trace::event;
use crate::workload::transactions::STATE_PARTITIONS;
use crate::workload::{dormancy, erasure, jobs};

/// The cluster's identity; Kafka's form of it is 22 characters of base64.
const CLUSTER_ID: &str = "c2ltdWxhdGVkLWNsdXN0cg";

/// With these times more happens in a run, and planted bugs are found sooner.
const SHORT_TIMES: &str = "broker.session.timeout.ms=1000\ncontroller.quorum.fetch.timeout.ms=800\n\
                           controller.quorum.election.timeout.ms=960\n\
                           controller.quorum.request.timeout.ms=1000\n";

/// How long brokers take to decide a metadata record, to apply it and to reconcile it.
pub(super) fn record_cost(plan: Plan) -> Duration {
    let drawn = [1, 1, 3, 3, 10].choose(&mut StdRng::seed_from_u64(plan.seed ^ 0xc057));
    let millis = drawn.filter(|_| plan.has(Feature::RecordCost));
    Duration::from_millis(millis.copied().unwrap_or(0))
}

/// The settings that a machine with many cores has by default. The brokers of a run differ in them.
fn parallel_properties(plan: Plan, broker: i32) -> String {
    if !plan.has(Feature::ManyCores) {
        return String::new();
    }
    let mut random = StdRng::seed_from_u64(plan.seed ^ u64::from(broker.unsigned_abs()) << 32);
    let lanes = [1, 2, 3, 4].choose(&mut random).expect("there are choices");
    let overlap_bytes = [0, 0, 1, 300, -1].choose(&mut random).expect("there are choices");
    event!("broker {broker} has {lanes} fetchers, and overlaps from {overlap_bytes} bytes on");
    format!("num.replica.fetchers={lanes}\nmillrace.log.overlap.bytes={overlap_bytes}\n")
}

/// A run writes little, so most journals are small enough to become full many times.
fn journal_properties(plan: Plan, broker: i32) -> String {
    let mut random = StdRng::seed_from_u64(plan.seed ^ u64::from(broker.unsigned_abs()) << 40);
    let kibibytes =
        [0, 16, 16, 64, 64, 256, 65_536].choose(&mut random).expect("there are choices");
    format!("millrace.log.journal.bytes={}\n", kibibytes << 10)
}

impl Cluster {
    pub(super) fn config(&self, id: i32) -> Config {
        let voters = self.brokers.iter().take(3);
        let voters = voters.map(|broker| format!("{}@{}:9093", broker.id, broker.machine.name));
        let voters = voters.collect::<Vec<_>>().join(",");
        let replication = self.brokers.len().min(3);
        let in_sync = replication.div_ceil(2);
        let name = broker_name(id);
        let (roles, listeners) = if id <= 3 {
            (
                "broker,controller",
                format!("PLAINTEXT://{name}:{CLIENT_PORT},CONTROLLER://{name}:9093"),
            )
        } else {
            ("broker", format!("PLAINTEXT://{name}:{CLIENT_PORT}"))
        };
        let scrub = if self.bits_flip {
            "millrace.scrub.interval.ms=1000\nlog.initial.task.delay.ms=500\n"
        } else {
            ""
        };
        // Often enough for some snapshots in the time of a run.
        let snapshots = if self.small_files_rot {
            "millrace.metadata.entries.between.snapshots=40\n"
        } else {
            ""
        };
        let transactions = if self.has_transactions {
            "log.cleaner.backoff.ms=200\nlog.cleaner.dedupe.buffer.size=1048576\n\
             replica.high.watermark.checkpoint.interval.ms=1000\n"
        } else {
            ""
        };
        let times = if self.has_default_times { "" } else { SHORT_TIMES };
        // These come later, so they replace the lines above.
        let churn = self.churn.iter().flat_map(|plan| &plan.properties);
        let churn: String = churn.map(|(name, value)| format!("{name}={value}\n")).collect();
        let erasure = erasure::properties(self.plan);
        let tiers = self.tiers.as_ref().map_or("", |tiers| &tiers.plan.properties);
        let dormancy = dormancy::properties(self.plan, id);
        let parallel = parallel_properties(self.plan, id) + &journal_properties(self.plan, id);
        let balancer = self.plan.has(Feature::Balancer).then(jobs::properties).unwrap_or_default();
        let directories = self.directories().join(",");
        let rack = self.racks.map(|racks| format!("broker.rack=rack-{}\n", id % racks));
        let rack = rack.unwrap_or_default();
        // A large cluster waits for its leaders to return after each restart.
        let rebalance = if self.racks.is_some() { 1 } else { 5 };
        let text = format!(
            "{rack}{times}{scrub}{snapshots}{transactions}{churn}{erasure}{tiers}{dormancy}{parallel}\
             {balancer}\
             transaction.state.log.num.partitions={STATE_PARTITIONS}\n\
             share.coordinator.state.topic.num.partitions=2\n\
             group.share.session.timeout.ms=3500\ngroup.share.record.lock.duration.ms=1500\n\
             process.roles={roles}\nnode.id={id}\nlisteners={listeners}\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters={voters}\n\
             log.dirs={directories}\ndefault.replication.factor={replication}\n\
             min.insync.replicas={in_sync}\nauto.create.topics.enable=false\n\
             leader.imbalance.check.interval.seconds={rebalance}\n\
             offsets.topic.num.partitions={OFFSETS_PARTITIONS}\noffsets.topic.segment.bytes=1048576\n\
             group.initial.rebalance.delay.ms=200\ngroup.min.session.timeout.ms=500\n\
             group.streams.min.session.timeout.ms=500\ngroup.streams.session.timeout.ms=3500\n\
             group.streams.min.heartbeat.interval.ms=50\ngroup.streams.heartbeat.interval.ms=300\n\
             group.streams.initial.rebalance.delay.ms=200\ngroup.streams.num.standby.replicas=1\n\
             group.consumer.min.session.timeout.ms=500\n\
             group.consumer.session.timeout.ms=3500\n\
             group.consumer.min.heartbeat.interval.ms=50\n\
             group.consumer.heartbeat.interval.ms=300\n"
        );
        let keys = self.encryption.as_ref().map(Encryption::properties).unwrap_or_default();
        let own = self.brokers.iter().filter(|broker| broker.id == id);
        let cluster_id = own.clone().find_map(|broker| broker.cluster_id).unwrap_or(CLUSTER_ID);
        let text = own.fold(text + &keys, |text, broker| text + &broker.properties);
        let config = Config::parse(&text).expect("the simulation's own settings are valid");
        Config { cluster_id: Some(cluster_id.to_owned()), ..config }
    }
}
