//! Logs sleep, wake, are truncated, deleted and made again, and the power fails at each change of the
//! disk in turn. No acknowledged batch is lost, and every row tells the truth about its files.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Random;
use millrace_host::disk::sim::SimDisk;
use millrace_model::{BrokerEpoch, Durability, Offset, PartitionId, Planted};
use millrace_storage::{Log, LogSettings, Presence};

use crate::dormant::{A_WHILE, Machine, put_to_sleep, settings};
use crate::support::*;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Wakes the log if it sleeps, and appends two batches.
    Append,
    Sleep,
    /// Lets the checkpoints run.
    Wait,
    /// Wakes the log and cuts off its last batch.
    Truncate,
    /// Wakes the log and deletes one more record.
    DeleteRecord,
    /// Deletes the log. The next one of its name belongs to another topic.
    Delete,
    Close,
}

use Step::{Append, Close, Delete, DeleteRecord, Sleep, Truncate, Wait};

const SCRIPT: [Step; 22] = [
    Append,
    DeleteRecord,
    Sleep,
    Wait,
    Append,
    Append,
    Sleep,
    Append,
    Sleep,
    Wait,
    Truncate,
    Append,
    Sleep,
    Wait,
    Delete,
    Append,
    Sleep,
    Append,
    Delete,
    Append,
    Sleep,
    Close,
];

/// What was appended to one log, in batches of three records, and what of it must survive.
#[derive(Default)]
struct Model {
    batches: Vec<Bytes>,
    promised_start: i64,
    promised_end: i64,
}

struct Run {
    machine: Machine,
    settings: LogSettings,
    /// The topic that each partition number has now.
    topics: [u8; 2],
    models: BTreeMap<PartitionId, Model>,
    appended: u8,
}

fn check(holds: bool, what: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what()) }
}

impl Run {
    async fn new(seed: u64) -> Run {
        let sim = SimDisk::new(seed);
        let durability =
            if seed.is_multiple_of(2) { Durability::Fsync } else { Durability::PageCache };
        let settings = LogSettings { durability, file_delete_delay_ms: 500, ..settings() };
        let machine = Machine::on(sim, &["/data"]).await;
        Run { machine, settings, topics: [1; 2], models: BTreeMap::new(), appended: 0 }
    }

    async fn wake(&self, id: PartitionId) -> Option<Arc<Log>> {
        self.machine.store.create(id, &topic("t"), self.settings.clone()).await.ok()
    }

    /// `None` if the power has failed.
    async fn step(&mut self, index: usize, step: Step) -> Option<()> {
        let id = partition(self.topics[index], index as i32);
        let store = self.machine.store.clone();
        match step {
            Append => self.append(id).await?,
            Sleep => {
                let Some(log) = store.log(id) else { return Some(()) };
                log.note_high_watermark(log.bounds().log_end);
                if put_to_sleep(&store, &log).await.is_ok() {
                    self.models.entry(id).or_default().promised_end = log.bounds().log_end.0;
                }
            }
            Wait => tokio::time::sleep(A_WHILE).await,
            Truncate => {
                let log = self.wake(id).await?;
                let model = self.models.entry(id).or_default();
                let to = log.bounds().log_end.0 - 3;
                if to > log.bounds().log_start.0 {
                    model.promised_end = model.promised_end.min(to);
                    log.truncate_to(Offset(to)).await.ok()?;
                    model.batches.pop();
                }
            }
            DeleteRecord => {
                let log = self.wake(id).await?;
                let start = log.bounds().log_start.next();
                if start.0 + 3 < log.bounds().log_end.0 {
                    log.make_durable().await.ok()?;
                    log.advance_log_start(start);
                    tokio::time::sleep(Duration::from_millis(30)).await;
                    self.models.entry(id).or_default().promised_start = log.durable_log_start().0;
                }
            }
            Delete => {
                self.models.remove(&id);
                self.topics[index] += 1;
                store.delete(id).await.ok()?;
            }
            Close => store.close(BrokerEpoch(1)).await.ok()?,
        }
        (self.machine.sim.crashes() == 0).then_some(())
    }

    async fn append(&mut self, id: PartitionId) -> Option<()> {
        let log = self.wake(id).await?;
        let model = self.models.entry(id).or_default();
        for _ in 0..2 {
            self.appended += 1;
            let end = log.bounds().log_end;
            let batch = Batch { seed: self.appended, ..Batch::default() }.stored(end.0, 0);
            model.batches.push(batch.clone());
            log.append_as_follower(end, batch).ok()?;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        if self.settings.durability == Durability::Fsync {
            model.promised_end = log.bounds().durable_end.0;
        }
        Some(())
    }

    /// Cuts the power unless it has failed, starts again, and compares the logs with their models.
    async fn verify(mut self) -> Result<(), String> {
        self.machine = self.machine.crash().await;
        let is_missing = |(name, index): &(_, i32)| {
            !self.machine.names("/data").contains(&format!("{name}-{index}"))
        };
        let has_missing = self.machine.store.failed_partitions().iter().any(is_missing);
        check(!has_missing, || "a row has no folder".to_owned())?;
        for (id, model) in self.models.iter().filter(|(_, model)| model.promised_end > 0) {
            let row = match self.machine.store.presence(*id, &topic("t"), None) {
                Presence::Awake(_) => None,
                Presence::Dormant(row) => Some((row.log_start, row.log_end)),
                Presence::Empty | Presence::Unavailable => return Err(format!("{id} is gone")),
            };
            let log = self.wake(*id).await.ok_or_else(|| format!("{id} does not wake"))?;
            let start = log.bounds().log_start;
            let end = log.bounds().log_end;
            let found =
                |what| move || format!("{what}: {id} has {start} to {end} and the row {row:?}");
            check(row.is_none_or(|row| row == (start, end)), found("the row is outdated"))?;
            check(
                start.0 >= model.promised_start && end.0 >= model.promised_end,
                found("records are lost"),
            )?;
            let is_relaxed = self.settings.durability == Durability::PageCache;
            check(is_relaxed || log.missing_records_end().is_none(), found("records are lost"))?;
            check(!log.is_unproven(), found("a crash has cast doubt"))?;
            let expected = model
                .batches
                .get(start.0 as usize / 3..end.0 as usize / 3)
                .ok_or_else(found("records are back"))?;
            let read = read_all(&log, &self.machine.host, start, end, 1 << 20).await;
            check(read == expected.concat(), found("records differ"))?;
        }
        Ok(())
    }
}

/// Runs steps with a power cut after so many changes. Returns whether the steps ended before it.
fn run(seed: u64, steps: &[(usize, Step)], changes: u64) -> Result<bool, String> {
    let mut result = Ok(true);
    simulate(async {
        let mut run = Run::new(seed).await;
        run.machine.sim.crash_after(changes);
        let mut failed_at = None;
        for (at, (index, step)) in steps.iter().enumerate() {
            if run.step(*index, *step).await.is_none() {
                assert!(
                    run.machine.sim.crashes() > 0,
                    "seed {seed}: step {at} of {steps:?} failed"
                );
                failed_at = Some(at);
                break;
            }
        }
        let explain = |why| format!("seed {seed}, {changes} changes, step {failed_at:?}: {why}");
        result = run.verify().await.map(|()| failed_at.is_none()).map_err(explain);
    });
    result
}

/// Runs the script with a power cut at each change, under both durabilities and both kinds of sync.
fn cut_at_every_change() -> Result<(), String> {
    let steps = SCRIPT.map(|step| (0, step));
    for kind in 0..4 {
        let mut changes = 0;
        while !run(4 * changes + kind, &steps, changes)? {
            changes += 1;
        }
        assert!(changes > 100, "the script changes the disk {changes} times");
    }
    Ok(())
}

#[test]
fn a_power_cut_at_any_change_loses_nothing() {
    cut_at_every_change().unwrap();
}

#[test]
fn a_power_cut_after_random_steps_loses_nothing() {
    let choices =
        [Append, Append, Append, Sleep, Sleep, Sleep, Wait, Truncate, DeleteRecord, Delete];
    for seed in 0..200 {
        let random = Random::from_seed(seed);
        let pick = |count: usize| random.range(0..count as u64) as usize;
        let steps: Vec<_> = (0..40).map(|_| (pick(2), choices[pick(choices.len())])).collect();
        run(seed, &steps, random.range(0..500)).unwrap();
    }
}

#[test]
fn power_cuts_find_the_planted_bugs() {
    for (bug, wanted) in [
        (Planted::AckBeforeAwake, "the row is outdated"),
        (Planted::AsleepBeforeSync, "records are lost"),
        (Planted::RowOutlivesLog, "a row has no folder"),
    ] {
        let found = Planted::during(Some(bug), cut_at_every_change).expect_err(wanted);
        assert!(found.contains(wanted), "{bug:?}: {found}");
    }
}
