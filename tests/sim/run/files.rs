//! The parts of a run that concern the files of logs: churn, reports of damage, and the last look at
//! the disks.

use std::time::Duration;

use millrace_metadata::Image;
use millrace_model::topic_names::SHARE_GROUP_STATE;

use super::{ARRIVING, HEALING, READING, Run, verdict};
use crate::churn::files::{self, BrokerDisk, Partition};
use crate::cluster::{GROUP_OFFSETS, broker_name};
use crate::encryption::decrypted;
use crate::plan::Plan;
use crate::trace::event;
use crate::workload::tiers::UNCLEAN;
use crate::workload::{churn, transactions};
use crate::{seal, trace};

/// How long all brokers together may take to stop.
const STOPPING: Duration = Duration::from_secs(60);
/// Between two looks at the recovery points. A kill could come at any of these moments.
const LOOK_AT_FILES: Duration = Duration::from_millis(100);

impl Run {
    /// What clients of churn have found, and what is wrong on brokers with sound disks: reports of
    /// damage, and recovery points.
    pub(super) fn findings_about_files(&mut self) -> Vec<String> {
        let mut ledger = self.cluster.ledger.lock();
        let mut findings = std::mem::take(&mut ledger.findings);
        for (machine, line) in trace::take_alarms() {
            if !ledger.faulty_disks.iter().any(|id| broker_name(*id) == machine) {
                findings.push(format!("a sound broker reports damage: {line}; {machine}"));
            }
        }
        if let Some(plan) = &self.cluster.churn
            && self.cluster.now >= self.looked_at_files + LOOK_AT_FILES
        {
            self.looked_at_files = self.cluster.now;
            let sound =
                self.disks().into_iter().filter(|disk| !ledger.faulty_disks.contains(&disk.broker));
            findings.extend(sound.flat_map(|disk| files::check_recovery_points(&disk, plan)));
        }
        findings
    }

    fn disks(&self) -> Vec<BrokerDisk> {
        Vec::from_iter(self.cluster.brokers.iter().map(|broker| BrokerDisk {
            broker: broker.id,
            disk: decrypted(&broker.machine.disk),
            directories: self.cluster.directories().iter().map(Into::into).collect(),
        }))
    }

    /// Ends the load of churn, and waits until none of its requests can arrive any more.
    pub(super) fn end_churn(&mut self) -> Result<(), String> {
        self.cluster.ledger.lock().end_load();
        self.until("the clients of churn to stop", ARRIVING, |run| !run.book.open().churns)
    }

    /// Each log takes a last record, and each replica is read up to it.
    pub(super) fn conclude_churn(&mut self, plan: Plan) -> Result<(), String> {
        let Some(churn) = self.cluster.churn.clone() else { return Ok(()) };
        self.until("what was sent to arrive", HEALING, |run| {
            !run.cluster.network.is_retransmitting() && run.cluster.is_at_rest()
        })?;
        let client = self.client();
        let book = self.book.clone();
        book.open().churns = true;
        self.cluster.clients[0].kill();
        self.cluster.clients[0].start(|host| async move {
            churn::clients(&client(host), plan, churn).conclude().await;
            book.open().churns = false;
        });
        let read = self.until("every replica to be read", READING, |run| !run.book.open().churns);
        read.map_err(|why| format!("{why}\nwaiting for {:?}", self.cluster.ledger.lock().pending))
    }

    /// Stops all brokers cleanly, and judges the files of every replica.
    pub(super) fn read_files(&mut self) -> Result<(), String> {
        if self.cluster.tiers.as_ref().is_some_and(|tiers| !tiers.plan.reads_files) {
            return Ok(());
        }
        self.cluster.clients.iter_mut().for_each(crate::machine::Machine::kill);
        self.until("everything to be whole", HEALING, |run| run.cluster.is_whole())?;
        let image = self.cluster.newest_image().expect("a whole cluster has metadata");
        let partitions = self.partitions(&image);
        event!("all brokers stop");
        self.cluster.stop_for_good();
        self.until("all brokers to stop", STOPPING, |run| {
            run.cluster.brokers.iter().all(|broker| !broker.is_up())
        })?;
        let disks = self.disks();
        let now_ms = (seal::BEGIN + self.cluster.now).as_millis() as i64;
        let mut ledger = self.cluster.ledger.lock();
        let mut findings = files::check(&disks, &partitions, &mut ledger, now_ms);
        if ledger.faulty_disks.is_empty() {
            findings.extend(disks.iter().flat_map(|disk| files::cut_records(disk, UNCLEAN)));
        }
        verdict(findings)
    }

    /// The partitions of the workloads and of the internal topics.
    fn partitions(&self, image: &Image) -> Vec<Partition> {
        let compacted = ("cleanup.policy", "compact");
        let ordinary = self
            .cluster
            .topics
            .iter()
            .map(|topic| (topic.name, topic.configs.contains(&compacted)));
        let churned = self.cluster.churn.iter().flat_map(|plan| &plan.topics);
        let tiered = self.cluster.tiers.iter().flat_map(|tiers| &tiers.plan.topics);
        let ordinary = ordinary.chain(tiered.map(|topic| (topic.name, false)));
        let internal =
            [(GROUP_OFFSETS, true), (transactions::STATE, true), (SHARE_GROUP_STATE, true)];
        let mut partitions = Vec::new();
        for (name, compacts) in
            ordinary.chain(churned.map(|topic| (topic.name, topic.compacts))).chain(internal)
        {
            let Some(topic) = image.topic_named(name) else { continue };
            partitions.extend(image.partitions_of(topic.id).map(|(id, partition)| Partition {
                topic: name.to_owned(),
                id: topic.id,
                index: id.index,
                compacts,
                replicas: partition.replicas.iter().map(|broker| broker.get()).collect(),
            }));
        }
        partitions
    }
}
