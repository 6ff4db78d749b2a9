//! The steps of a run: a calm opening, load under faults, and one of the ways in which a mirror ends.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{Acks, NewTopic};
use millrace_mirror::Mirror;
use millrace_mirror::commands::{self, Cut, Order};
use millrace_model::special_timestamps::EARLIEST;
use millrace_model::{BrokerId, Offset, PartitionId};
use rand::RngExt;

use super::checks::{GOES_ON, LOSES_NOTHING, MOVING, NO_SKIP, ONE_HISTORY, ONE_RECORD, STAYING};
use super::clients::{At, PARTITIONS, Records, TOPIC};
use super::{PATIENCE, PROCESSES, ROUND, Run, mirror_on};
use crate::cluster::broker_name;
use crate::trace::event;

const QUIET: Duration = Duration::from_millis(100);

/// How the mirror ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Promotion,
    Failover,
    /// The source demotes the topic, and follows the target after the promotion.
    Swap,
    /// The source loses records that the mirror has. A failover follows.
    UncleanElection,
}

/// A command of the operator.
type Command<T> = fn(Arc<Mirror>, Order) -> BoxFuture<'static, millrace_mirror::Result<T>>;

const PROMOTE: Command<Vec<Cut>> =
    |mirror, order| Box::pin(async move { commands::promote(&mirror, &order, QUIET).await });
const FAIL_OVER: Command<Vec<Cut>> =
    |mirror, order| Box::pin(async move { Ok(commands::failover(&mirror, &order).await?.cuts) });
const DEMOTE: Command<()> =
    |mirror, order| Box::pin(async move { commands::demote(&mirror, &order).await.map(drop) });
const WAIT: Command<()> =
    |mirror, order| Box::pin(async move { commands::wait(&mirror, &order, &[]).await.map(drop) });
const WAIT_FOR_GROUP: Command<()> = |mirror, order| {
    Box::pin(async move { commands::wait(&mirror, &order, &[MOVING.to_owned()]).await.map(drop) })
};

impl Ending {
    /// A seed draws one of these.
    pub const DRAWN: [Ending; 6] = [
        Ending::Promotion,
        Ending::Promotion,
        Ending::Failover,
        Ending::Failover,
        Ending::Swap,
        Ending::UncleanElection,
    ];
}

impl Run {
    pub(super) fn play(&mut self, ending: Ending) -> Result<(), String> {
        self.open()?;
        for _ in 0..self.rng.random_range(8..24) {
            self.load()?;
        }
        event!("the ending is {ending:?}");
        match ending {
            Ending::Promotion => self.promote(),
            Ending::Failover => self.fail_over(),
            Ending::Swap => self.swap(),
            Ending::UncleanElection => self.diverge(),
        }
    }

    /// The late commit of a replaced manager may put a group back, so these steps come before the faults.
    fn open(&mut self) -> Result<(), String> {
        self.until_whole()?;
        let [first, last] = [1, 0].map(|back| BrokerId(self.source.brokers.end() - back));
        let topic = NewTopic {
            name: TOPIC.to_owned(),
            assignment: vec![vec![last, first], vec![first, last]],
            ..NewTopic::default()
        };
        self.ask(At::Source, async move |client| client.create_topic(&topic).await)?;
        self.write_both(At::Source)?;
        self.insist("a commit", |run| run.commit(At::Source, MOVING, 0))?;
        self.start_process(1);
        self.command(WAIT)?;
        match self.rng.random_range(0..4) {
            0 => {
                self.command(WAIT_FOR_GROUP)?;
                self.insist("a commit", |run| run.commit(At::Target, MOVING, 1))?;
                self.ledger.moved_to = Some(1);
                self.count("moved groups");
            }
            1 => self.watch_log_start()?,
            2 => {
                // The group is ahead of the mirror for a whole round.
                self.transact(0)?;
                self.write_both(At::Source)?;
                self.consume()?;
                self.pass(ROUND * 3 / 2)?;
                self.check()?;
            }
            _ => {}
        }
        if self.rng.random() {
            self.start_process(2);
        }
        Ok(())
    }

    /// A consumer whose position is before the log start may begin at the end.
    fn watch_log_start(&mut self) -> Result<(), String> {
        self.insist("a deletion", Run::trim)?;
        let end = self.cluster.now + PATIENCE;
        while self.offset(At::Target, EARLIEST)? != Some(self.ledger.deleted) {
            if self.cluster.now > end {
                return Err(format!("{GOES_ON}: the log start does not follow"));
            }
        }
        match self.position(At::Target, STAYING)? {
            Some(position) if position < self.ledger.deleted => {
                Err(format!("{NO_SKIP}: its position {position} is before the log start"))
            }
            _ => Ok(()),
        }
    }

    fn load(&mut self) -> Result<(), String> {
        let index = self.rng.random_range(0..2);
        match self.rng.random_range(0..20) {
            0..6 => _ = self.write(At::Source, index, Acks::All)?,
            6..10 => self.transact(index)?,
            10..12 => _ = self.consume()?,
            12 => _ = self.trim()?,
            13 => self.intrude(index)?,
            14..17 => _ = self.check()?,
            _ => self.strike(),
        }
        let pause = self.rng.random_range(0..40);
        self.pass(Duration::from_millis(pause))
    }

    /// Both groups read to the end at the source, also past an open transaction.
    fn consume(&mut self) -> Result<Option<()>, String> {
        let position =
            self.ledger.acked.range(..(1, 0)).next_back().map_or(0, |((_, offset), _)| offset + 1);
        self.ledger.position = position;
        self.commit(At::Source, MOVING, position)?;
        self.commit(At::Source, STAYING, position)
    }

    /// The source deletes records that the groups have read, perhaps within a batch and ahead of the mirror.
    fn trim(&mut self) -> Result<Option<()>, String> {
        if self.consume()?.is_none() || self.learn_history()?.is_none() {
            return Ok(None);
        }
        let before = (self.ledger.position.min(self.ledger.history.ends[0])
            - self.rng.random_range(0..2))
        .max(1);
        event!("the source deletes the records before {before}");
        self.ledger.deleted = self.ledger.deleted.max(before);
        self.count("deletions");
        self.ask(At::Source, async move |client| {
            client.delete_records(TOPIC, 0, Offset(before)).await.map(drop)
        })
    }

    fn write_both(&mut self, at: At) -> Result<Records, String> {
        let mut written = Records::new();
        for index in PARTITIONS {
            written.extend(self.insist("a write", |run| run.write(at, index, Acks::All))?);
        }
        Ok(written)
    }

    /// Runs a command, which is killed after `limit`.
    fn attempt<T: Send + 'static>(
        &mut self,
        limit: Duration,
        command: Command<T>,
    ) -> Result<Option<millrace_mirror::Result<T>>, String> {
        let mirror = mirror_on(self.source.client.host(), &self.source, &self.target);
        let order = Order::new(&[], None, |what| event!("the command waits: {what}"))
            .expect("it has no expression");
        self.finish(limit, command(mirror, order))
    }

    fn command<T: Send + 'static>(&mut self, command: Command<T>) -> Result<T, String> {
        let outcome = self
            .attempt(PATIENCE, command)?
            .ok_or_else(|| format!("{GOES_ON}: a command does not end"))?;
        outcome.map_err(|error| format!("{GOES_ON}: a command failed: {error}"))
    }

    /// Runs a command, in some runs after an attempt that is killed.
    fn repeat<T: Send + 'static>(
        &mut self,
        usual_ms: u64,
        command: Command<T>,
    ) -> Result<T, String> {
        if self.rng.random() {
            let limit = Duration::from_millis(self.rng.random_range(0..usual_ms));
            if self.attempt(limit, command)?.is_none() {
                self.count("killed commands");
            }
        }
        self.command(command)
    }

    /// Ends the faults and the source's transactions.
    fn calm_down(&mut self) -> Result<(), String> {
        self.until_whole()?;
        self.insist("the end of the transaction", |run| run.fence(At::Source))?;
        self.insist("a comparison", Run::check)
    }

    /// The leader of a partition at the source, and how many replicas are in sync.
    fn leadership(&self, index: i32) -> Option<(i32, usize)> {
        let image = self.source.image(&self.cluster)?;
        let partition =
            image.partition(PartitionId { topic: image.topic_named(TOPIC)?.id, index })?;
        Some((partition.leader?.get(), partition.isr.len()))
    }

    fn promote(&mut self) -> Result<(), String> {
        self.calm_down()?;
        if self.rng.random() && self.leadership(1) == Some((1, 2)) {
            // The high watermark stays behind these records for longer than the quiet time.
            self.cut(broker_name(2), broker_name(1), ROUND * 2);
            self.write(At::Source, 1, Acks::Leader)?;
        } else if self.rng.random() {
            self.strike();
        }
        let cuts = self.repeat(250, PROMOTE)?;
        self.count("promotions");
        let acked = self.ledger.acked.clone();
        self.write_both(At::Source)?;
        self.pass(ROUND / 10)?;
        self.insist("the history", Run::learn_history)?;
        let here = self.go_on_here(&cuts)?;
        self.ledger
            .missing(&acked, &here, [i64::MAX; 2])
            .map_or(Ok(()), |place| Err(format!("{LOSES_NOTHING}: it lacks {place:?}")))
    }

    /// Writes to the former mirror, checks it, and returns its records.
    fn go_on_here(&mut self, cuts: &[Cut]) -> Result<Records, String> {
        let own = self.write_both(At::Target)?;
        let here = self.insist("the records", |run| run.read(At::Target))?.records;
        self.ledger.check_cut(here.clone(), cuts)?;
        if let Some(place) = self.ledger.missing(&own, &here, [i64::MAX; 2]) {
            return Err(format!("{LOSES_NOTHING}: the own record at {place:?} is gone"));
        }
        self.insist("the positions", Run::check_groups)?;
        Ok(here)
    }

    /// The faults and the processes may go on, and the source takes further records.
    fn fail_over(&mut self) -> Result<(), String> {
        if self.rng.random_ratio(1, 3) {
            self.kill_processes();
        }
        let limit = Duration::from_millis(self.rng.random_range(0..60));
        self.attempt(limit, FAIL_OVER)?;
        self.write(At::Source, 0, Acks::All)?;
        let cuts = self.command(FAIL_OVER)?;
        self.count("failovers");
        self.write_both(At::Source)?;
        self.insist("the history", Run::learn_history)?;
        let here = self.go_on_here(&cuts)?;
        if let Some((place, _)) = here
            .iter()
            .find(|(place, own)| self.ledger.acked.get(place).is_some_and(|serial| serial != *own))
        {
            return Err(format!("{ONE_RECORD}: the clusters differ at {place:?}"));
        }
        let again = self.command(FAIL_OVER)?;
        if again.iter().zip(&cuts).any(|(second, first)| {
            (second.cut, second.next_offset) != (first.cut, first.next_offset)
        }) {
            return Err(format!(
                "{ONE_HISTORY}: a second failover says {again:?}, the first {cuts:?}"
            ));
        }
        Ok(())
    }

    /// Does something with the roles of the clusters exchanged.
    fn backwards(
        &mut self,
        work: impl FnOnce(&mut Run) -> Result<(), String>,
    ) -> Result<(), String> {
        std::mem::swap(&mut self.source, &mut self.target);
        work(self)?;
        std::mem::swap(&mut self.source, &mut self.target);
        Ok(())
    }

    fn swap(&mut self) -> Result<(), String> {
        self.calm_down()?;
        self.write_both(At::Source)?;
        self.cluster.clients[2].kill();
        self.backwards(|run| run.repeat(100, DEMOTE).map(|()| run.start_process(2)))?;
        let cuts = self.command(PROMOTE)?;
        self.insist("the history", Run::learn_history)?;
        let here = self.go_on_here(&cuts)?;
        self.backwards(|run| run.command(WAIT))?;
        self.count("swaps");
        let there = self.insist("the records", |run| run.read(At::Source))?.records;
        let lost = self.ledger.missing(&self.ledger.acked, &here, [i64::MAX; 2]);
        match lost.or_else(|| self.ledger.missing(&here, &there, [i64::MAX; 2])) {
            Some(place) => {
                Err(format!("{LOSES_NOTHING}: a cluster lacks {place:?} after the swap"))
            }
            None => Ok(()),
        }
    }

    /// Stops a broker of the source in order, and keeps it down.
    fn take_down(&mut self, id: i32) -> Result<(), String> {
        self.cluster.broker(id).terminate();
        self.insist("a stop", |run| Ok((!run.cluster.broker(id).is_up()).then_some(())))?;
        self.cluster.broker(id).restart_at = None;
        Ok(())
    }

    fn until_led_by(&mut self, id: i32) -> Result<(), String> {
        self.insist("an election", |run| {
            Ok((PARTITIONS.map(|index| run.leadership(index)) == [Some((id, 1)); 2]).then_some(()))
        })
    }

    fn diverge(&mut self) -> Result<(), String> {
        self.calm_down()?;
        let unclean = [("unclean.leader.election.enable", Some("true"))];
        self.insist("a setting", |run| {
            run.ask(At::Source, async move |client| {
                client.alter_configs(ConfigKind::Topic, TOPIC, &unclean).await
            })
        })?;
        self.take_down(3)?;
        self.until_led_by(2)?;
        let lost = self.write_both(At::Source)?;
        self.command(WAIT)?;
        self.insist("the history", Run::learn_history)?;
        if self.rng.random() {
            self.kill_processes();
        }
        self.take_down(2)?;
        self.cluster.start(3);
        self.until_led_by(3)?;
        self.count("unclean elections");
        for _ in 0..self.rng.random_range(0..4) {
            self.write_both(At::Source)?;
        }
        PROCESSES.for_each(|place| self.start_process(place));
        self.pass(ROUND * 3)?;
        let here = self.insist("the records", |run| run.read(At::Target))?;
        self.ledger.check_history(&here)?;
        match self.attempt(PATIENCE / 8, PROMOTE)? {
            Some(Err(error))
                if error.to_string().contains("can no longer be copied from its source") => {}
            other => {
                return Err(format!(
                    "{ONE_HISTORY}: a promotion after the election gives {other:?}"
                ));
            }
        }
        let cuts = self.repeat(60, FAIL_OVER)?;
        let here = self.go_on_here(&cuts)?;
        self.ledger.missing(&lost, &here, [i64::MAX; 2]).map_or(Ok(()), |place| {
            Err(format!("{ONE_HISTORY}: the last copy of {place:?} is gone"))
        })
    }
}
