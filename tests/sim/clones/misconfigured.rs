//! Runs in which one of three nodes starts with a clock that is ahead, with a copy of the store, or with a short
//! retention in its properties. No record may be lost, and retention must work afterwards while a node is down.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_client::admin::configs::ConfigKind;
use millrace_model::Offset;
use millrace_model::special_timestamps::EARLIEST;
use rand::RngExt;

use super::invariant::{GOES_ON, NOTHING_EXPIRES, RETENTION_WORKS, STORE_UNCHANGED};
use super::{Run, Side, partition_in};
use crate::trace::event;
use crate::workload::tiers::KEPT;
use crate::workload::transactions::elect;

const DAY_MS: i64 = 86_400_000;

/// What is wrong with the faulty node during one round.
#[derive(Clone, Copy, Debug, Default)]
struct Mistakes {
    clock_ahead_ms: i64,
    has_former_store: bool,
    has_short_retention: bool,
}

impl Run {
    pub(super) fn play_misconfigured(&mut self) -> Result<(), String> {
        let is_tiered = self.rng.random_ratio(2, 3);
        // The topic gets the brokers' retention of seven days.
        self.settings.remove("retention.ms");
        self.settings.retain(|name, _| is_tiered || name == "internal.segment.bytes");
        let faulty = self.rng.random_range(1..=3);
        self.owner.start();
        self.until_whole()?;
        self.insist(GOES_ON, "the topic", Run::create)?;
        self.fill(is_tiered)?;
        for _ in 0..self.rng.random_range(1..=2) {
            let choice: u8 = self.rng.random_range(1..8);
            let mistakes = Mistakes {
                clock_ahead_ms: self.rng.random_range(8..400) * DAY_MS * i64::from(choice & 1),
                has_former_store: is_tiered && choice & 2 != 0,
                has_short_retention: choice & 4 != 0,
            };
            self.run_with(faulty, mistakes)?;
            self.fill(is_tiered)?;
            self.read_back()?;
        }
        self.expire_while_one_is_down()
    }

    fn fill(&mut self, is_tiered: bool) -> Result<(), String> {
        if is_tiered {
            return self.write_and_upload();
        }
        (0..4).try_for_each(|_| self.insist(GOES_ON, "a write", |run| run.write(Side::Owner)))
    }

    /// Runs the faulty node with these mistakes for a while, and corrects them.
    fn run_with(&mut self, faulty: i32, mistakes: Mistakes) -> Result<(), String> {
        let mut copied = self.copy_store();
        let is_replicated = self.rng.random_ratio(1, 2);
        let age = self.rng.random_range(0..3) * 400;
        self.pass(Duration::from_millis(age))?;
        let with_others = self.rng.random_ratio(1, 3);
        self.restart_with(faulty, mistakes, with_others)?;
        for _ in 0..self.rng.random_range(8..16) {
            match self.rng.random_range(0..8) {
                0 => self.strike(),
                1..3 => self.lead_at(faulty)?,
                _ => _ = self.write(Side::Owner)?,
            }
            let pause = self.rng.random_range(20..400);
            self.pass(Duration::from_millis(pause))?;
            self.check_nothing_expired()?;
            if let Some(key) = self.objects_of_former_store().symmetric_difference(&copied).next() {
                return Err(format!("{STORE_UNCHANGED}: {key}"));
            }
            if is_replicated {
                copied = self.copy_store();
            }
        }
        self.tiers.bucket.set_faults(self.tiers.plan.usual_store());
        self.count("rounds with a mistake");
        self.restart_with(faulty, Mistakes::default(), false)
    }

    fn restart_with(
        &mut self,
        faulty: i32,
        mistakes: Mistakes,
        with_others: bool,
    ) -> Result<(), String> {
        event!("broker {faulty} gets {mistakes:?}");
        self.tiers.ledger().misled = mistakes.has_former_store.then_some(faulty);
        let broker = self.owner.cluster.broker(faulty);
        broker.kill();
        broker.machine.set_wall_offset(mistakes.clock_ahead_ms);
        let retention = if mistakes.has_short_retention { "log.retention.ms=1\n" } else { "" };
        retention.clone_into(&mut broker.properties);
        if with_others {
            self.owner.kill();
            self.owner.start();
        } else {
            self.owner.cluster.start(faulty);
        }
        self.until_whole()
    }

    fn lead_at(&mut self, leader: i32) -> Result<(), String> {
        let mut replicas = self.owner.ids();
        replicas.sort_by_key(|id| *id != leader);
        let begun = self.begin(Side::Owner, leader, async move |client| {
            elect(&client, (KEPT, 0), replicas).await
        });
        self.finish(begun).map(drop)
    }

    /// Copies all objects to the former store, as the replication of a bucket does. Returns the keys of its tiers.
    fn copy_store(&self) -> BTreeSet<String> {
        for (key, content) in self.tiers.bucket.content() {
            self.tiers.wrong_bucket.set_object(&key, Some(content));
        }
        self.objects_of_former_store()
    }

    /// The keys of its tiers. A broker may write claims and confirmations anywhere.
    fn objects_of_former_store(&self) -> BTreeSet<String> {
        let keys = self.tiers.wrong_bucket.content().into_keys();
        keys.filter(|key| !key.contains("/owner/")).collect()
    }

    fn check_nothing_expired(&self) -> Result<(), String> {
        for (broker, node) in self.owner.cluster.nodes() {
            let image = node.image();
            let Some(id) = partition_in(&image) else { continue };
            let local = || Some(node.broker().store.log(id)?.bounds().log_start);
            let start = image.tier(id).map(|tier| tier.start).or_else(local);
            if let Some(start) = start.filter(|start| *start > Offset::ZERO) {
                return Err(format!("{NOTHING_EXPIRES}: broker {broker} begins at {start}"));
            }
        }
        Ok(())
    }

    /// The other side of the guard: two nodes are enough to delete by time.
    fn expire_while_one_is_down(&mut self) -> Result<(), String> {
        let down = self.rng.random_range(1..=3);
        let running = down % 3 + 1;
        event!("broker {down} is killed, and the retention becomes short");
        self.owner.cluster.broker(down).kill();
        if self.rng.random() {
            self.owner.cluster.broker(running).kill();
            self.owner.cluster.start(running);
        }
        self.insist(GOES_ON, "a shorter retention", |run| {
            let begun = run.begin(Side::Owner, running, async move |client| {
                client
                    .alter_configs(ConfigKind::Topic, KEPT, &[("retention.ms", Some("600"))])
                    .await
            });
            Ok(run.finish(begun)?.is_some())
        })?;
        self.insist(RETENTION_WORKS, "old records to expire", |run| {
            let begun = run.begin(Side::Owner, running, async move |client| {
                client.list_offset(KEPT, 0, EARLIEST).await
            });
            Ok(run.finish(begun)?.is_some_and(|start| start > Offset::ZERO))
        })
    }
}
