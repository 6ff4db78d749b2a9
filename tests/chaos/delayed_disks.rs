//! The simulation's churn (`tests/support/churn.rs`) on real processes, whose disk calls are delayed by a seed
//! and which are killed, stopped and paused. It covers what the simulation does not model: real threads
//! between any two instructions, and a real file system.
//!
//! The time is split into rounds. Each has a new cluster and the plan of the next seed, and ends with a
//! look at all files.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_client::{ClusterClient, TopicMetadata};
use millrace_host::disk::RealDisk;
use millrace_host::disk::paced::{DELAY_NOTICE, DELAY_SEED_VARIABLE};
use millrace_host::{Host, Random, Tasks};
use millrace_testkit::process::tail;
use millrace_testkit::{Cluster, NodeId, Options, wait};
use millrace_tests::churn::files::{self, BrokerDisk, Partition};
use millrace_tests::churn::{self, Churn, Plan};
use millrace_tests::report;
use tokio::runtime::{Builder, Runtime};

use crate::fault::Chance;
use crate::{duration, say, seed};

/// How long the load of a round lasts.
const LOAD: Duration = Duration::from_secs(20);
/// How long a client waits for one answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long each step before and after the load may take.
const LIMIT: Duration = Duration::from_secs(120);
/// The internal topic of groups.
const GROUP_OFFSETS: &str = "__consumer_offsets";

#[test]
fn files_of_logs_change_on_delayed_disks() {
    let first = seed();
    let rounds = duration().as_secs() / LOAD.as_secs();
    for seed in (first..).take(rounds as usize) {
        say(&format!("churn on delayed disks: CHAOS_SEED={seed}"));
        let mut round = Round::start(seed);
        round.endure(&mut Chance::of(seed));
        round.conclude();
        report::line(format!("churn, seed {seed}: {}", *round.churn.ledger.lock()));
    }
}

struct Round {
    runtime: Runtime,
    cluster: Cluster,
    churn: Churn,
}

impl Round {
    fn start(seed: u64) -> Round {
        let plan = Plan::new(seed, false);
        let mut options = Options::three()
            .with("offsets.topic.num.partitions", "3")
            .with("auto.create.topics.enable", "false")
            .variable(DELAY_SEED_VARIABLE, &seed.to_string());
        for (name, value) in &plan.properties {
            options = options.with(name, value);
        }
        // A path that is not absolute lies below the node's folder.
        options.more_data = (1..=3).map(|id| (id, vec![PathBuf::from("more")])).collect();
        let cluster = Cluster::start(&options);
        assert!(
            cluster.node(1).output().contains(DELAY_NOTICE),
            "this broker cannot delay its disk calls; set MILLRACE_BIN to a development build"
        );
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("the system grants a thread");
        let tasks = Tasks::on(runtime.handle().clone());
        let directories = |id| (id, cluster.node(id).directories());
        let churn = Churn {
            host: Host { random: Random::from_seed(seed), ..Host::real(tasks.clone(), tasks) },
            bootstrap: cluster.bootstrap(),
            plan: Arc::new(plan),
            ledger: Arc::default(),
            directories: BTreeMap::from_iter(cluster.ids().into_iter().map(directories)),
            timeout: TIMEOUT,
            slowness: 1,
            note: |what| say(&what.to_string()),
        };
        let mut round = Round { runtime, cluster, churn: churn.clone() };
        round.finish(
            "the topics to be made",
            round.runtime.spawn(async move { churn.prepare().await }),
        );
        round
    }

    /// Load, and one fault after the other.
    fn endure(&mut self, chance: &mut Chance) {
        let churn = self.churn.clone();
        let load = self.runtime.spawn(async move { churn.load().await });
        let end = Instant::now() + LOAD;
        while Instant::now() < end {
            std::thread::sleep(chance.millis(500, 4_000));
            self.expect_no_findings();
            let ids = self.cluster.ids();
            let id = ids[chance.below(ids.len())];
            let lasts = chance.millis(0, 2_000);
            match chance.below(6) {
                0..3 => self.restart(&[id], lasts, "killed", Cluster::kill),
                3 => self.restart(&ids, lasts / 10, "killed", Cluster::kill),
                4 => self.restart(&[id], lasts, "stopped", Cluster::stop),
                _ => {
                    say(&format!("broker {id} is paused for {lasts:?}"));
                    self.cluster.pause(id);
                    std::thread::sleep(lasts);
                    self.cluster.resume(id);
                }
            }
        }
        self.churn.ledger.lock().end_load();
        self.finish("the clients to stop", load);
    }

    fn restart(
        &mut self,
        ids: &[NodeId],
        after: Duration,
        how: &str,
        end: fn(&mut Cluster, NodeId),
    ) {
        say(&format!("brokers {ids:?} are {how} for {after:?}"));
        ids.iter().for_each(|id| end(&mut self.cluster, *id));
        for id in ids {
            let findings = files::check_recovery_points(&self.disk(*id), &self.churn.plan);
            assert!(findings.is_empty(), "{}", findings.join("\n"));
        }
        std::thread::sleep(after);
        ids.iter().for_each(|id| self.cluster.node_mut(*id).start());
        ids.iter().for_each(|id| self.cluster.wait_started(*id));
    }

    fn disk(&self, broker: NodeId) -> BrokerDisk {
        let directories = self.cluster.node(broker).directories();
        BrokerDisk { broker, disk: Arc::new(RealDisk), directories }
    }

    /// Reads every replica, first through its broker and then from its files.
    fn conclude(&mut self) {
        self.wait_until_whole();
        let churn = self.churn.clone();
        self.finish(
            "every replica to be read",
            self.runtime.spawn(async move { churn.conclude().await }),
        );
        let partitions = self.wait_until_whole();
        self.expect_no_findings();
        self.cluster.ids().into_iter().for_each(|id| self.cluster.stop(id));
        let disks = Vec::from_iter(self.cluster.ids().into_iter().map(|id| self.disk(id)));
        let now_ms = self.churn.host.clock.wall().get();
        let findings = files::check(&disks, &partitions, &mut self.churn.ledger.lock(), now_ms);
        assert!(findings.is_empty(), "{}", findings.join("\n"));
    }

    /// Waits until no reassignment is under way and all replicas are in sync.
    fn wait_until_whole(&mut self) -> Vec<Partition> {
        let Churn { host, bootstrap, plan, .. } = self.churn.clone();
        let client = ClusterClient::new(&host, &bootstrap, "whole", TIMEOUT).expect("it is valid");
        let topics = plan.topics.iter().map(|topic| (topic.name, topic.compacts, topic.is_remade));
        let topics = Vec::from_iter(topics.chain([(GROUP_OFFSETS, true, false)]));
        let look = async || {
            let moves = client.list_reassignments().await.map_err(|error| error.to_string())?;
            if !moves.is_empty() {
                return Err(format!("{moves:?}"));
            }
            let mut partitions = Vec::new();
            for (name, compacts, may_lack) in &topics {
                match client.fetch_topic(name, false).await {
                    Ok(topic) => partitions.extend(in_sync(&topic, *compacts)?),
                    Err(error) if *may_lack && error.code().is_some() => {}
                    Err(error) => return Err(format!("{name}: {error}")),
                }
            }
            Ok(partitions)
        };
        wait::until("all replicas to be in sync", LIMIT, || {
            self.expect_no_findings();
            self.runtime.block_on(look())
        })
    }

    fn finish(&mut self, what: &str, task: tokio::task::JoinHandle<()>) {
        wait::until(what, LIMIT, || {
            self.expect_no_findings();
            let pending = || format!("{:?}", self.churn.ledger.lock().pending);
            task.is_finished().then_some(()).ok_or_else(pending)
        });
        self.runtime.block_on(task).expect("the clients do not panic");
    }

    /// Nothing has injected a fault of the disk, so no broker may report damage or end by itself.
    fn expect_no_findings(&mut self) {
        let mut findings = std::mem::take(&mut self.churn.ledger.lock().findings);
        for id in self.cluster.ids() {
            let output = self.cluster.node(id).output();
            let alarms = output.lines().filter(|line| churn::is_alarm(line));
            findings.extend(
                alarms.map(|line| format!("a sound broker reports damage: {line}; broker {id}")),
            );
            if !self.cluster.node_mut(id).is_running() {
                findings.push(format!("broker {id} has ended by itself:\n{}", tail(&output, 20)));
            }
        }
        assert!(findings.is_empty(), "{}", findings.join("\n"));
    }
}

/// The partitions of a topic, if all their replicas are in sync.
fn in_sync(topic: &TopicMetadata, compacts: bool) -> Result<Vec<Partition>, String> {
    let partitions = topic.partitions.iter().map(|partition| {
        if partition.leader.is_none() || partition.isr.len() < partition.replicas.len() {
            return Err(format!("{}: {partition:?}", topic.name));
        }
        let replicas = partition.replicas.iter().map(|broker| broker.get()).collect();
        Ok(Partition {
            topic: topic.name.clone(),
            id: topic.id,
            index: partition.index,
            compacts,
            replicas,
        })
    });
    partitions.collect()
}
