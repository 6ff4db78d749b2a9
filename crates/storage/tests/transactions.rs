//! What a leader accepts of transactions, and what a `read_committed` consumer gets of them after
//! everything that can happen to a log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use millrace_host::Random;
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{read_file, replace_file};
use millrace_model::{
    BrokerEpoch, DirectoryId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp,
    Uuid,
};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, batches};
use millrace_storage::{
    AppendError, Appended, Joined, Log, LogDirectory, LogSettings, Marker, MarkerSource, ReadError,
    Store,
};

use crate::support::*;

const DIRECTORIES: [&str; 2] = ["/a", "/b"];

struct Machine {
    sim: SimDisk,
    store: Store,
    log: Arc<Log>,
}

fn settings(compact: bool) -> LogSettings {
    LogSettings {
        segment_bytes: 600,
        compact,
        delete: false,
        min_cleanable_ppm: 0,
        delete_retention_ms: 0,
        ..LogSettings::default()
    }
}

impl Machine {
    async fn start(sim: &SimDisk, settings: LogSettings) -> Machine {
        let host = host_with_clock(sim, 1).0;
        let mut options = options(Path::new(DIRECTORIES[0]), host, Arc::default());
        let id = DirectoryId(Uuid([8; 16]));
        options.directories.push(LogDirectory { path: DIRECTORIES[1].into(), id });
        options.cleaner.backoff = Duration::from_millis(50);
        options.recovery_checkpoint_interval = Duration::from_millis(300);
        options.default_settings = settings.clone();
        let (store, report) = reopen(&options).await;
        assert!(report.failed.is_empty(), "{report:?}");
        let log = store.create(partition(1, 0), &topic("t"), settings).await.unwrap();
        Machine { sim: sim.clone(), store, log }
    }

    /// Stops the store, cleanly or by a power cut, changes its files, and starts it again.
    async fn restart(self, clean: bool, meanwhile: impl FnOnce(&Machine)) -> Machine {
        if clean {
            self.store.close(BrokerEpoch(1)).await.unwrap();
            self.sim.kill();
        } else {
            self.sim.crash();
        }
        meanwhile(&self);
        Machine::start(&self.sim, (*self.log.settings()).clone()).await
    }

    fn files(&self, suffix: &str) -> Vec<PathBuf> {
        let mut files = Vec::new();
        for folder in DIRECTORIES.map(|directory| Path::new(directory).join("t-0")) {
            let entries = self.sim.mount().list(&folder).unwrap_or_default().into_iter();
            files.extend(
                entries
                    .filter(|entry| entry.name.ends_with(suffix))
                    .map(|entry| folder.join(entry.name)),
            );
        }
        files
    }

    fn epoch(&self) -> LeaderEpoch {
        self.log.last_epoch().max(LeaderEpoch(0))
    }

    /// Appends one record, in a transaction if it has a key.
    fn put(
        &self,
        producer: i64,
        epoch: i16,
        sequence: i32,
        key: Option<u8>,
    ) -> Result<Appended, AppendError> {
        let options = BatchOptions { transactional: key.is_some(), ..BatchOptions::default() };
        let mut batch = BatchBuilder::new(options);
        batch.number(ProducerId(producer), ProducerEpoch(epoch), Sequence(sequence));
        batch.push(NOW, Some(key.as_slice()), Some(b"value"), &[]);
        append_as_leader(&self.log, batch.build().unwrap(), self.epoch(), NOW)
    }

    /// Appends the next record of a producer, in its open transaction or a new one.
    fn write(&self, producer: i64, key: u8) {
        let known = self.log.producers().into_iter().find(|info| info.id.0 == producer);
        let (epoch, sequence) =
            known.map_or((0, 0), |info| (info.epoch.0, info.last_sequence.0 + 1));
        let joined =
            Joined { producer: ProducerId(producer), started: None, ..joined(epoch, 0, 0) };
        self.log.join(joined).unwrap();
        assert!(!self.put(producer, epoch, sequence, Some(key)).unwrap().duplicate);
    }

    /// Appends a marker. Odd producers get a new epoch by it.
    fn end(&self, producer: i64, commit: bool) {
        let known = self.log.producers().into_iter().find(|info| info.id.0 == producer);
        let epoch =
            ProducerEpoch(known.map_or(0, |info| info.epoch.0) + i16::from(producer % 2 == 1));
        let producer = ProducerId(producer);
        let source = MarkerSource::Tool;
        let marker = Marker { producer, epoch, coordinator_epoch: 0, commit, source };
        self.log.append_marker(marker, self.epoch()).unwrap();
    }

    async fn commit_up_to(&self, end: Offset) {
        self.log.make_durable().await.unwrap();
        self.log.note_high_watermark(end);
    }

    fn last_stable(&self) -> Offset {
        let committed = self.log.high_watermark_checkpoint();
        self.log.first_unstable().map_or(committed, |first| first.min(committed))
    }

    /// The offsets of the records that a consumer keeps, and those of the markers.
    async fn consume(&self, mut from: Offset) -> Result<(Vec<i64>, Vec<i64>), ReadError> {
        let mut kept = Vec::new();
        let mut markers = Vec::new();
        while from < self.last_stable() {
            let plan = self.log.read(from, 300, self.last_stable(), true)?;
            let (millrace_storage::Loaded { parts, .. }, mut aborted) =
                match self.log.load_with_aborted(plan).await {
                    Err(ReadError::Changed) => continue,
                    loaded => loaded?,
                };
            let mut skipped = BTreeSet::new();
            for batch in parts.iter().flat_map(|part| batches(part)) {
                let header = batch.unwrap().header().unwrap();
                let offset = header.base_offset;
                let producer = header.producer_id;
                skipped.extend(
                    aborted
                        .extract_if(.., |transaction| transaction.first <= offset)
                        .map(|transaction| transaction.producer),
                );
                if header.record_count > 0 && header.is_control() {
                    skipped.remove(&producer);
                    markers.push(offset.0);
                } else if header.record_count > 0 && !skipped.contains(&producer) {
                    kept.push(offset.0);
                }
                from = header.next_offset();
            }
        }
        Ok((kept, markers))
    }
}

fn joined(epoch: i16, started: i64, coordinator_epoch: i32) -> Joined {
    let epoch = ProducerEpoch(epoch);
    let started = Some(Timestamp(started));
    Joined { producer: ProducerId(1), epoch, started, coordinator_epoch, new_client: true }
}

/// Runs steps of producer 1, each with its result: `join EPOCH START COORDINATOR`, the same for `end`,
/// `end-new` and `tool`, `put EPOCH SEQUENCE`, the same for `plain`, and `lead`.
fn check(script: &str) {
    simulate(async {
        let machine = Machine::start(&SimDisk::new(1), settings(false)).await;
        for step in script.split(',').map(str::trim) {
            let (command, wanted) = step.split_once(": ").unwrap_or((step, "done"));
            let words: Vec<&str> = command.split(' ').collect();
            let [epoch, second, third] =
                [1, 2, 3].map(|at| words.get(at).map_or(0_i16, |word| word.parse().unwrap()));
            let end = |source| {
                let producer = ProducerId(1);
                let epoch = ProducerEpoch(epoch);
                let marker = Marker {
                    producer,
                    epoch,
                    coordinator_epoch: third.into(),
                    commit: true,
                    source,
                };
                machine
                    .log
                    .append_marker(marker, machine.epoch())
                    .map(|appended| appended.duplicate)
            };
            let put =
                |key| machine.put(1, epoch, second.into(), key).map(|appended| appended.duplicate);
            let started = Timestamp(second.into());
            let result = match words[0] {
                "join" => machine.log.join(joined(epoch, started.0, third.into())).map(|()| false),
                "put" => put(Some(0)),
                "plain" => put(None),
                "end" => end(MarkerSource::Coordinator { started, new_client: false }),
                "end-new" => end(MarkerSource::Coordinator { started, new_client: true }),
                "tool" => end(MarkerSource::Tool),
                "lead" => {
                    machine.log.start_epoch(LeaderEpoch(machine.epoch().0 + 1));
                    Ok(false)
                }
                other => panic!("{other} is no step"),
            };
            let found =
                format!("{:?}", result.map(|skipped| if skipped { "skipped" } else { "done" }));
            assert!(found.contains(wanted), "{step} gave {found} in: {script}");
        }
    });
}

#[test]
fn a_transaction_opens_only_while_its_confirmation_holds() {
    check("put 0 0: NotJoined, join 0 1, put 0 0, put 0 1, put 0 1: skipped, lead, put 0 2");
    check("join 0 1, lead, put 0 0: NotJoined");
    // A deposed leader never gets the marker, but the coordinator may still answer it.
    check("join 0 1, put 0 0, join 1 2, put 1 0: MarkerMissing");
    check(
        "join 0 1, end 0 1, put 0 0: InvalidTxnState, join 0 1: InvalidTxnState, join 0 2, put 0 0",
    );
    check("end 0 1 5, lead, join 0 1 4: CoordinatorFenced, join 0 2 5");
    check("end-new 1 1, lead, join 0 1: InvalidProducerEpoch, put 0 0: InvalidProducerEpoch");
    check("join 0 1, put 0 3: OutOfOrderSequence, put 0 0, plain 0 1: InvalidTxnState");
}

#[test]
fn a_marker_ends_only_its_own_transaction() {
    check(
        "join 0 1, put 0 0, end 0 1, end 0 1: skipped, join 0 2, put 0 1, end 0 1: skipped, end 0 2",
    );
    check("end 0 1, lead, join 0 2, end 0 1: skipped, put 0 0, end 0 1: skipped");
    check(
        "end-new 1 1, join 1 2, put 1 0, lead, end-new 1 1: skipped, end-new 2 2, lead, end 1 1: skipped",
    );
    check(
        "end 1 1 5, tool 0 0 5: InvalidProducerEpoch, tool 1 0 4: CoordinatorFenced, tool 1 0 9, end 1 2 5",
    );
}

/// What a producer has written at one offset.
#[derive(Clone, Copy)]
enum Entry {
    Record { key: u8 },
    Marker { commit: bool },
}

/// Compares the log with the entries of all its offsets.
async fn compare(machine: &Machine, model: &[(i64, Entry)], seed: u64) {
    let start = machine.log.bounds().log_start;
    let committed = machine.log.high_watermark_checkpoint();
    let mut open = BTreeMap::<i64, Vec<(i64, u8)>>::new();
    let mut visible = BTreeMap::new();
    for (offset, (producer, entry)) in (0..committed.0).zip(model) {
        match entry {
            Entry::Record { key } => open.entry(*producer).or_default().push((offset, *key)),
            Entry::Marker { commit: true } => {
                visible.extend(open.remove(producer).unwrap_or_default())
            }
            Entry::Marker { commit: false } => _ = open.remove(producer),
        }
    }
    let stable = open.values().map(|records| records[0].0).min().unwrap_or(committed.0);
    assert_eq!(machine.last_stable(), Offset(stable), "seed {seed}");
    visible.retain(|offset, _| (start.0..stable).contains(offset));
    let (read, _) = machine.consume(start).await.unwrap();
    if machine.log.settings().compact {
        let newest: BTreeMap<u8, i64> = visible.iter().map(|(at, key)| (*key, *at)).collect();
        visible.retain(|offset, key| newest[key] == *offset || read.contains(offset));
    }
    assert_eq!(read, Vec::from_iter(visible.into_keys()), "seed {seed}");
}

/// Removes or damages some of the files that describe transactions.
fn harm(machine: &Machine, random: &Random) {
    for path in
        [".txnindex", ".txncrc", ".snapshot"].iter().flat_map(|suffix| machine.files(suffix))
    {
        match random.range(0..8) {
            0 => machine.sim.mount().remove_file(&path).unwrap(),
            // The file may be shorter.
            1 => _ = machine.sim.flip_bit(&path, random.range(0..34)),
            _ => {}
        }
    }
}

async fn walk(seed: u64) {
    let random = Random::from_seed(seed);
    let mut machine = Machine::start(&SimDisk::new(seed), settings(seed % 2 == 1)).await;
    let mut model = Vec::new();
    let mut committed = Offset::ZERO;
    for _ in 0..300 {
        let producer = random.range(0..4) as i64;
        let uncommitted = Offset(random.range(committed.0 as u64..model.len() as u64 + 1) as i64);
        match random.range(0..60) {
            0..28 => {
                let key = random.range(0..12) as u8;
                machine.write(producer, key);
                model.push((producer, Entry::Record { key }));
            }
            step @ 28..44 => {
                machine.end(producer, step < 36);
                model.push((producer, Entry::Marker { commit: step < 36 }));
            }
            44..50 => {
                committed = uncommitted;
                machine.commit_up_to(committed).await;
                tokio::time::sleep(Duration::from_millis(random.range(0..200))).await;
            }
            50 => machine.log.truncate_to(uncommitted).await.unwrap(),
            step @ 51..54 => {
                machine = machine.restart(step > 51, |stopped| harm(stopped, &random)).await;
                machine.log.note_high_watermark(committed);
            }
            54 => {
                let to = Path::new(DIRECTORIES[random.range(0..2) as usize]);
                machine.store.move_log(machine.log.id(), to).unwrap();
                while !machine.store.futures().is_empty() {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            }
            55 => machine.log.advance_log_start(Offset(machine.last_stable().0 / 3)),
            _ => compare(&machine, &model, seed).await,
        }
        model.truncate(machine.log.bounds().log_end.0 as usize);
    }
}

#[test]
fn consumers_get_what_is_committed_after_cuts_crashes_moves_compaction_and_lost_indexes() {
    millrace_testkit::cases::seeds(16).for_each(|seed| simulate(walk(seed)));
}

#[test]
fn an_intact_index_is_used_and_none_is_made_from_damaged_batches() {
    simulate(async {
        let machine = Machine::start(&SimDisk::new(1), LogSettings::default()).await;
        machine.write(0, 0);
        machine.end(0, false);
        machine.commit_up_to(Offset(2)).await;
        assert_eq!(machine.files(".txnindex").len(), 1, "written with the marker");
        let in_marker = machine.log.size_bytes() - 2;
        let damage =
            |machine: &Machine| machine.sim.flip_bit(&machine.files(".log")[0], in_marker).unwrap();
        let first =
            async |log: &Log| log.load_with_aborted(log.read(Offset(0), 1, Offset(1), true)?).await;
        let machine = machine.restart(true, damage).await;
        assert_eq!(first(&machine.log).await.unwrap().1.len(), 1);
        let lose = |machine: &Machine| {
            machine.sim.mount().remove_file(&machine.files(".txnindex")[0]).unwrap()
        };
        let machine = machine.restart(true, lose).await;
        assert!(matches!(first(&machine.log).await, Err(ReadError::Damaged { .. })));

        // The repair: truncate, and fetch the marker again.
        machine.log.truncate_to(machine.log.damaged_from().unwrap()).await.unwrap();
        assert_eq!(machine.last_stable(), Offset(0));
        machine.end(0, false);
        machine.commit_up_to(Offset(2)).await;
        assert_eq!(machine.consume(Offset(0)).await.unwrap(), (vec![], vec![1]));
    });
}

#[test]
fn markers_stay_while_a_replica_is_out_of_sync() {
    simulate(async {
        let machine = Machine::start(&SimDisk::new(1), settings(true)).await;
        for keeps_expired in [true, false] {
            machine.log.reconfigure(LogSettings { keeps_expired, ..settings(true) });
            for _ in 0..20 {
                machine.write(1, 0);
                machine.end(1, false);
                machine.commit_up_to(machine.log.bounds().log_end).await;
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            let (records, markers) = machine.consume(Offset(0)).await.unwrap();
            assert_eq!((records.len(), markers.contains(&1)), (0, keeps_expired));
        }
    });
}

#[test]
fn a_compacted_log_that_is_damaged_within_a_transaction_is_fetched_anew() {
    simulate(async {
        let machine = Machine::start(&SimDisk::new(1), settings(true)).await;
        machine.write(0, 0);
        machine.end(0, true);
        machine.commit_up_to(Offset(2)).await;
        let in_marker = machine.log.size_bytes() - 2;
        let damage =
            |machine: &Machine| machine.sim.flip_bit(&machine.files(".log")[0], in_marker).unwrap();
        let machine = machine.restart(true, damage).await;
        assert!(matches!(machine.consume(Offset(0)).await, Err(ReadError::Damaged { .. })));
        machine.log.truncate_to(Offset(1)).await.unwrap();
        assert_eq!((machine.log.bounds().log_end, machine.log.first_unstable()), (Offset(0), None));
    });
}

#[test]
fn a_transaction_outlives_the_deletion_of_its_first_segments() {
    simulate(async {
        let machine = Machine::start(&SimDisk::new(1), settings(false)).await;
        (0..30).for_each(|key| machine.write(0, key));
        machine.commit_up_to(Offset(30)).await;
        machine.log.advance_log_start(Offset(20));
        let machine = machine.restart(true, |_| {}).await;
        assert_eq!(machine.log.first_unstable(), Some(Offset(0)));
        machine.end(0, false);
        machine.commit_up_to(Offset(31)).await;
        assert_eq!(machine.consume(Offset(20)).await.unwrap(), (vec![], vec![30]));
    });
}

#[test]
fn a_crash_loses_nothing_if_compaction_has_passed_the_checkpointed_high_watermark() {
    simulate(async {
        let machine = Machine::start(&SimDisk::new(1), settings(true)).await;
        machine.write(0, 0);
        machine.commit_up_to(Offset(1)).await;
        let machine = machine.restart(true, |_| {}).await;
        (1..20).for_each(|_| machine.write(0, 0));
        machine.end(0, true);
        machine.commit_up_to(Offset(21)).await;
        while machine.consume(Offset(0)).await.unwrap().0.contains(&1) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let log = machine.restart(false, |_| {}).await.log;
        assert_eq!(
            (log.high_watermark_checkpoint(), log.bounds().log_end),
            (Offset(1), Offset(21))
        );
    });
}

#[test]
fn compaction_takes_no_outcome_from_behind_a_damaged_marker() {
    // In the marker's magic and in its attributes.
    for place in [16, 22] {
        simulate(async {
            let machine = Machine::start(&SimDisk::new(1), settings(false)).await;
            // A full segment. The next one begins with the marker, and an open transaction follows.
            (0..8).for_each(|key| machine.write(0, key));
            machine.end(0, true);
            machine.write(2, 9);
            (0..8).for_each(|key| machine.write(0, key));
            machine.end(0, false);
            machine.commit_up_to(Offset(19)).await;
            machine.sim.flip_bit(&machine.files("08.log")[0], place).unwrap();
            let size = machine.log.size_bytes();
            machine.log.reconfigure(settings(true));
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(
                (machine.log.damaged_from(), machine.log.size_bytes()),
                (Some(Offset(8)), size)
            );
        });
    }
}

/// The contents of the files with these suffixes.
fn save(machine: &Machine, suffixes: &[&str]) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = suffixes.iter().flat_map(|suffix| machine.files(suffix));
    let read =
        |path: PathBuf| (path.clone(), read_file(&*machine.sim.mount(), &path, u64::MAX).unwrap());
    paths.map(read).collect()
}

#[test]
fn files_of_a_truncated_tail_change_no_outcome() {
    // The transaction spans two segments. In the old tail it is one of another producer, and committed.
    let write = async |machine: &Machine, producer, commit| {
        (0..12).for_each(|key| machine.write(producer, key));
        machine.end(producer, commit);
        machine.commit_up_to(Offset(13)).await;
    };
    for (suffixes, clean) in [(&[".snapshot"][..], false), (&[".txnindex", ".txncrc"], true)] {
        simulate(async {
            let machine = Machine::start(&SimDisk::new(1), settings(false)).await;
            write(&machine, 0, true).await;
            let machine = machine.restart(true, |_| {}).await;
            let old = save(&machine, suffixes);
            assert!(old.len() > 1);
            machine.log.truncate_to(Offset::ZERO).await.unwrap();
            machine.log.start_epoch(LeaderEpoch(1));
            write(&machine, 2, false).await;
            let put_back = |machine: &Machine| {
                for (path, content) in old {
                    replace_file(&*machine.sim.mount(), &path, content.into()).unwrap();
                }
            };
            let machine = machine.restart(clean, put_back).await;
            machine.log.note_high_watermark(Offset(13));
            let read = machine.consume(Offset::ZERO).await.unwrap();
            assert_eq!(read, (vec![], vec![12]), "{suffixes:?}");
        });
    }
}

#[test]
fn a_flipped_producer_id_opens_no_transaction() {
    const PRODUCER_ID: u64 = 50;
    simulate(async {
        let machine = Machine::start(&SimDisk::new(1), settings(false)).await;
        (0..12).for_each(|key| machine.write(0, key));
        machine.end(0, true);
        machine.commit_up_to(Offset(13)).await;
        let fault = |machine: &Machine| {
            machine.sim.flip_bit(&machine.files(".log")[0], PRODUCER_ID).unwrap();
            for path in machine.files(".snapshot") {
                machine.sim.mount().remove_file(&path).unwrap();
            }
        };
        let machine = machine.restart(true, fault).await;
        assert_eq!(machine.log.first_unstable(), None);
        assert_eq!(machine.log.damaged_from(), Some(Offset::ZERO));
    });
}

#[test]
fn damage_before_the_log_start_that_spoils_the_transactions_is_repaired() {
    const VALUE: u64 = 69;
    for clean in [true, false] {
        simulate(async {
            let settings =
                LogSettings { segment_bytes: 1 << 20, is_replicated: true, ..settings(false) };
            let machine = Machine::start(&SimDisk::new(1), settings).await;
            for commit in [true, false] {
                machine.write(0, 1);
                machine.end(0, commit);
            }
            machine.commit_up_to(Offset(4)).await;
            machine.log.advance_log_start(Offset(2));
            tokio::time::sleep(Duration::from_secs(1)).await;
            let fault = |machine: &Machine| {
                machine.sim.flip_bit(&machine.files(".log")[0], VALUE).unwrap();
                for path in [".snapshot", ".txncrc"].iter().flat_map(|suffix| machine.files(suffix))
                {
                    machine.sim.mount().remove_file(&path).unwrap();
                }
            };
            let machine = machine.restart(clean, fault).await;
            machine.log.note_high_watermark(Offset(4));
            assert!(machine.consume(Offset(2)).await.is_err(), "{clean}");
            assert_eq!(machine.log.damaged_from(), Some(Offset(2)), "{clean}");
            let machine = machine.restart(true, |_| {}).await;
            assert!(machine.consume(Offset(2)).await.is_err(), "{clean}");
            assert_eq!(machine.log.damaged_from(), Some(Offset(2)), "{clean}");
            machine.log.truncate_to(Offset(2)).await.unwrap();
            assert_eq!(machine.log.damaged_from(), None);
        });
    }
}
