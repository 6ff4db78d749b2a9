//! Small writes to several logs share one sync of the journal. A power cut at any step loses none of them, and an old
//! or foreign journal changes no record.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::disk::sim::{DiskFault, DiskOperation, SimDisk};
use millrace_host::disk::{read_file, replace_file};
use millrace_host::encryption::DirectoryKeys;
use millrace_host::{Host, Random};
use millrace_model::{BrokerEpoch, DirectoryId, Durability, LeaderEpoch, Offset, Planted, Uuid};
use millrace_storage::{
    Log, LogDirectory, LogSettings, MetaProperties, OwnRuns, Store, StoreOptions, encryption,
    replay_journal,
};

use crate::encrypted::{master, with_keys};
use crate::replica::{Files, disk_with, files_of, laid_over, only, renamed};
use crate::support::*;

use Step::*;

const LOGS: usize = 3;
/// Each file of the journal takes three frames.
const JOURNAL_BYTES: u64 = 24 << 10;
const QUIET_INTERVAL: Duration = Duration::from_secs(60);
const FIRST_SEGMENT: &str = "/data/t-0/00000000000000000000.log";

/// All steps but `Small` concern the first log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// A small batch for each log.
    Small,
    /// A batch that is too large for the journal.
    Large,
    /// A batch in a new segment.
    Roll,
    NewEpoch,
    /// Cuts off two batches, and appends one with other bytes.
    Truncate,
    /// A batch under page-cache durability, and a sync after the change back.
    Relax,
    Move,
    /// The process is killed, and starts again.
    Kill,
    /// Nothing is written until the journal is emptied.
    Rest,
}

const STEPS: [Step; 9] = [Small, Large, Roll, NewEpoch, Truncate, Relax, Move, Kill, Rest];

/// What the test expects of one log.
#[derive(Clone, Default)]
struct Expected {
    batches: Vec<Vec<u8>>,
    /// So many of them were reported as durable.
    durable: usize,
}

struct Machine {
    sim: SimDisk,
    host: Host,
    store: Store,
    logs: Vec<Arc<Log>>,
    expected: Vec<Expected>,
    run: u64,
    epoch: i32,
    /// Makes the bytes of each batch differ.
    appends: u8,
}

/// A new disk whose directories have keys.
fn encrypted_disk(seed: u64) -> SimDisk {
    let sim = SimDisk::new(seed);
    let master = master(Random::from_seed(7));
    for path in ["/data", "/more"].map(Path::new) {
        sim.mount().create_directories(path).unwrap();
        DirectoryKeys::create(&*sim.mount(), path, &master).unwrap();
    }
    sim.sync_everything();
    sim
}

fn is_journal(path: &str) -> bool {
    path.contains("millrace.journal")
}

fn journal_of(sim: &SimDisk) -> Files {
    only(&files_of(sim), is_journal)
}

/// Whether the journal holds no record.
fn is_blank(sim: &SimDisk) -> bool {
    journal_of(sim).values().flat_map(|file| file.iter()).all(|byte| *byte == 0)
}

impl Machine {
    async fn after(seed: u64, steps: &[Step]) -> Machine {
        Machine::on(SimDisk::new(seed), steps).await
    }

    async fn on(sim: SimDisk, steps: &[Step]) -> Machine {
        let mut machine = Machine::start(sim, 1).await.unwrap();
        for step in steps {
            machine.take(*step).await.unwrap();
        }
        machine
    }

    /// `None` if the disk fails.
    async fn start(sim: SimDisk, run: u64) -> Option<Machine> {
        let machine = Machine::start_unfinalized(sim, run).await?;
        machine.store.enable_encrypted_journals();
        Some(machine)
    }

    async fn start_unfinalized(sim: SimDisk, run: u64) -> Option<Machine> {
        let host = with_keys(sim_host(&sim, run), &sim);
        let directories = [("/data", 1), ("/more", 2)]
            .map(|(path, id)| LogDirectory { path: path.into(), id: DirectoryId(Uuid([id; 16])) });
        let told = Arc::new(Told::default());
        let mut options = StoreOptions::new(directories.into(), host.clone(), told);
        options.runs = OwnRuns { current: run, known: None };
        options.journal_bytes = JOURNAL_BYTES;
        options.recovery_checkpoint_interval = QUIET_INTERVAL;
        options.reserve_bytes = Some(0);
        let (store, report) = Store::open(options).await.ok()?;
        report.offline.is_empty().then_some(())?;
        let mut logs = Vec::new();
        for index in 0..LOGS as i32 {
            let first = Some(DirectoryId(Uuid([1; 16])));
            let name = topic("t");
            let created =
                store.create_in(partition(1, index), &name, LogSettings::default(), first);
            logs.push(created.await.ok()?);
        }
        let expected = vec![Expected::default(); LOGS];
        Some(Machine { sim, host, store, logs, expected, run, epoch: 0, appends: 0 })
    }

    /// The next run, on this disk or on another one.
    async fn start_on(&self, sim: SimDisk) -> Option<Machine> {
        let next = Machine::start(sim, self.run + 1).await?;
        let expected = self.expected.clone();
        Some(Machine { expected, epoch: self.epoch, appends: self.appends, ..next })
    }

    fn append(&mut self, index: usize, value_bytes: usize) -> Option<()> {
        self.appends = self.appends.wrapping_add(1);
        let batch = Batch { count: 1, value_bytes, seed: self.appends, ..Batch::default() };
        let epoch = if index == 0 { self.epoch } else { 0 };
        let appended = append_as_leader(&self.logs[index], batch.bytes(), LeaderEpoch(epoch), NOW);
        let stored = batch.stored(appended.ok()?.first.get(), epoch);
        self.expected[index].batches.push(stored.into());
        Some(())
    }

    /// Waits for the writer, and notes what it has reported. `None` if that is not all.
    async fn settle(&mut self) -> Option<()> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        for (log, expected) in self.logs.iter().zip(&mut self.expected) {
            expected.durable = log.bounds().durable_end.get() as usize;
            log.note_high_watermark(log.bounds().durable_end);
        }
        self.expected.iter().all(|one| one.durable == one.batches.len()).then_some(())
    }

    async fn take(&mut self, step: Step) -> Option<()> {
        let first = self.logs[0].clone();
        match step {
            Small => (0..LOGS).try_for_each(|index| self.append(index, 700))?,
            Large => self.append(0, 70_000)?,
            Roll => {
                first.reconfigure(LogSettings { segment_bytes: 800, ..LogSettings::default() });
                self.append(0, 700)?;
                first.reconfigure(LogSettings::default());
            }
            NewEpoch => {
                self.epoch += 1;
                self.append(0, 700)?;
            }
            Truncate => {
                let kept = self.expected[0].batches.len().saturating_sub(2);
                self.expected[0].durable = kept;
                first.truncate_to(Offset(kept as i64)).await.ok()?;
                self.expected[0].batches.truncate(kept);
                self.append(0, 700)?;
            }
            Relax => {
                let durability = Durability::PageCache;
                first.reconfigure(LogSettings { durability, ..LogSettings::default() });
                self.append(0, 700)?;
                tokio::time::sleep(Duration::from_millis(100)).await;
                first.reconfigure(LogSettings::default());
                first.make_durable().await.ok()?;
            }
            Move => {
                self.store.move_log(first.id(), Path::new("/more")).ok()?;
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
            Kill => {
                self.sim.kill();
                *self = self.start_on(self.sim.clone()).await?;
            }
            Rest => tokio::time::sleep(3 * QUIET_INTERVAL).await,
        }
        self.settle().await
    }

    /// Whether each log has its durable batches, nothing that was not appended, and no flag.
    async fn is_whole(&self) -> bool {
        for (log, expected) in self.logs.iter().zip(&self.expected) {
            let end = log.bounds().log_end;
            let count = end.get() as usize;
            let is_flagged = log.damaged_from().is_some()
                || log.is_unproven()
                || log.missing_records_end().is_some();
            if is_flagged || !(expected.durable..=expected.batches.len()).contains(&count) {
                return false;
            }
            let found = read_all(log, &self.host, Offset::ZERO, end, 1 << 20).await;
            if found != expected.batches[..count].concat() {
                return false;
            }
        }
        true
    }

    /// Whether the logs are whole after a power cut now that loses all unsynced bytes.
    async fn survives_power_cut(&self) -> bool {
        self.start_on(self.sim.synced_copy()).await.unwrap().is_whole().await
    }

    async fn syncs_of(&mut self, step: Step) -> u64 {
        let before = self.sim.syncs();
        self.take(step).await.unwrap();
        self.sim.syncs() - before
    }
}

/// Cuts the power at each change of the disk in `steps`. Every third time, the next start loses its power too.
fn survives_each_power_cut(new_disk: fn(u64) -> SimDisk, steps: &[Step]) -> bool {
    for changes in 0.. {
        let (is_whole, was_cut) = simulate(async {
            let mut machine = Machine::on(new_disk(changes), &[Small, Small, Small]).await;
            let sim = machine.sim.clone();
            let limit = sim.changes() + changes;
            for step in steps {
                // A kill cancels the power cut.
                sim.crash_after(limit.saturating_sub(sim.changes()));
                if machine.take(*step).await.is_none() || sim.changes() > limit {
                    break;
                }
            }
            let was_cut = sim.changes() > limit;
            sim.crash();
            if changes % 3 == 0 {
                sim.crash_after(changes / 3 % 12);
                machine.start_on(sim.clone()).await;
                sim.crash();
            }
            (machine.start_on(sim).await.unwrap().is_whole().await, was_cut)
        });
        if !is_whole || !was_cut {
            return is_whole;
        }
    }
    unreachable!("the steps end")
}

#[test]
fn a_power_cut_at_any_step_loses_no_durable_batch() {
    for step in STEPS {
        assert!(survives_each_power_cut(SimDisk::new, &[step, Small, Small, Small]), "{step:?}");
    }
}

#[test]
fn a_power_cut_at_any_step_loses_no_durable_batch_of_an_encrypted_directory() {
    for step in STEPS {
        assert!(survives_each_power_cut(encrypted_disk, &[step, Small, Small, Small]), "{step:?}");
    }
}

#[test]
fn a_power_cut_after_a_random_history_loses_no_durable_batch() {
    for seed in millrace_testkit::cases::seeds(80) {
        let random = Random::from_seed(seed);
        let draw = |_| STEPS.get(random.range(0..20) as usize).copied().unwrap_or(Small);
        let steps = Vec::from_iter((0..25).map(draw));
        simulate(async {
            let sim = if seed % 2 == 0 { SimDisk::new(seed) } else { encrypted_disk(seed) };
            let mut machine = Machine::on(sim, &[Small]).await;
            for step in &steps {
                machine.take(*step).await.unwrap();
                assert!(machine.survives_power_cut().await, "seed {seed}: {step:?} of {steps:?}");
            }
        });
    }
}

#[test]
fn power_cuts_show_the_planted_bugs() {
    let cases: [(Planted, &[Step]); 4] = [
        (Planted::JournalFreedBeforeSync, &[Small; 6]),
        (Planted::JournaledSegmentNotSynced, &[Roll, Truncate]),
        (Planted::ReplayIgnoresKey, &[Truncate]),
        (Planted::ReplayNotSynced, &[]),
    ];
    for (bug, steps) in cases {
        let holds =
            || survives_each_power_cut(SimDisk::new, steps) && simulate(survives_two_power_cuts());
        assert!(holds(), "{steps:?}");
        assert!(!Planted::during(Some(bug), holds), "{bug:?} was not found");
    }
}

/// The second one comes right after the replay.
async fn survives_two_power_cuts() -> bool {
    let machine = Machine::after(0, &[Small, Small, Small]).await;
    let sim = machine.sim.synced_copy();
    replay_journal(&sim.mount(), Path::new("/data"), &[]).unwrap();
    machine.start_on(sim.synced_copy()).await.unwrap().is_whole().await
}

#[test]
fn small_writes_to_several_logs_take_one_sync() {
    simulate(async {
        let mut machine = Machine::after(0, &[Small, Small]).await;
        assert_eq!(machine.syncs_of(Small).await, 1);
        assert_eq!(machine.syncs_of(Large).await, 1);
        assert_eq!(machine.syncs_of(Small).await, 1);
    });
}

#[test]
fn a_small_write_to_one_log_overwrites_a_part_of_the_journal() {
    simulate(async {
        let mut machine = Machine::after(0, &[Small, Small, Rest, Small, Rest]).await;
        let lengths = |files: Files| Vec::from_iter(files.values().map(|file| file.len()));
        let before = journal_of(&machine.sim);
        let syncs = machine.sim.syncs();
        machine.append(0, 20).unwrap();
        machine.settle().await.unwrap();
        assert_eq!(machine.sim.syncs(), syncs + 1);
        let after = journal_of(&machine.sim);
        assert!(after != before);
        assert_eq!(
            lengths(after),
            lengths(before),
            "the sync of a longer file takes more round trips"
        );
    });
}

#[test]
fn the_journal_keeps_its_size_and_loses_its_records_when_it_is_not_needed() {
    simulate(async {
        let mut machine = Machine::after(0, &[Small; 30]).await;
        let bytes: usize = journal_of(&machine.sim).values().map(|file| file.len()).sum();
        assert_eq!(bytes as u64, JOURNAL_BYTES);
        machine.take(Rest).await.unwrap();
        let is_blank = |sim: &SimDisk| {
            journal_of(sim).values().flat_map(|file| file.iter()).all(|byte| *byte == 0)
        };
        assert!(is_blank(&machine.sim.synced_copy()));
        machine.take(Small).await.unwrap();
        assert!(!is_blank(&machine.sim));
        machine.store.close(BrokerEpoch(1)).await.unwrap();
        assert_eq!(journal_of(&machine.sim), Files::new());
    });
}

#[test]
fn an_older_journal_changes_no_record() {
    for first in STEPS {
        for second in STEPS {
            simulate(async {
                let mut machine = Machine::after(0, &[Small, Small, Small]).await;
                let older = journal_of(&machine.sim);
                for step in [first, Truncate, second, Small] {
                    machine.take(step).await.unwrap();
                }
                let files = laid_over(&files_of(&machine.sim), &older);
                let next = machine.start_on(disk_with(&files)).await.unwrap();
                assert!(next.is_whole().await, "{first:?}, {second:?}");
            });
        }
    }
}

/// The first run loses a batch with its journal, and the second one writes another batch in that place.
#[test]
fn the_journal_of_an_earlier_run_changes_no_record() {
    simulate(async {
        let first = Machine::after(0, &[Small, Small]).await;
        let older = journal_of(&first.sim);
        let without = only(&files_of(&first.sim.synced_copy()), |path| !is_journal(path));
        let mut second = first.start_on(disk_with(&without)).await.unwrap();
        second.expected.iter_mut().for_each(|expected| expected.batches.truncate(1));
        second.take(Small).await.unwrap();
        let files = laid_over(&files_of(&second.sim), &older);
        assert!(second.start_on(disk_with(&files)).await.unwrap().is_whole().await);
    });
}

#[test]
fn a_foreign_journal_changes_no_record_and_no_journal_changes_a_foreign_segment() {
    simulate(async {
        let own = Machine::after(0, &[Small, Small, Small]).await;
        let mut other = Machine::start(SimDisk::new(0), 7).await.unwrap();
        other.appends = 100;
        for _ in 0..4 {
            other.take(Small).await.unwrap();
        }
        let files = laid_over(&files_of(&own.sim), &journal_of(&other.sim));
        assert!(own.start_on(disk_with(&files)).await.unwrap().is_whole().await);

        let foreign = only(&files_of(&other.sim), |path| path == FIRST_SEGMENT);
        let sim = disk_with(&laid_over(&files_of(&own.sim), &foreign));
        replay_journal(&sim.mount(), Path::new("/data"), &[]).unwrap();
        assert_eq!(files_of(&sim)[FIRST_SEGMENT], foreign[FIRST_SEGMENT]);
    });
}

#[test]
fn logs_that_have_lost_their_journal_tell_that_they_lack_records() {
    simulate(async {
        let machine = Machine::after(0, &[Small, Small, Small]).await;
        // The rows get their high watermarks.
        tokio::time::sleep(Duration::from_secs(6)).await;
        let files = files_of(&machine.sim.synced_copy());
        assert!(machine.start_on(disk_with(&files)).await.unwrap().is_whole().await);
        let without = disk_with(&only(&files, |path| !is_journal(path)));
        for log in machine.start_on(without).await.unwrap().logs {
            assert_eq!(log.missing_records_end(), Some(Offset(3)));
        }
    });
}

#[test]
fn a_folder_that_was_moved_by_hand_after_a_power_cut_gets_its_batches() {
    simulate(async {
        let machine = Machine::after(0, &[Small, Small, Small]).await;
        let files = renamed(&files_of(&machine.sim.synced_copy()), "/data/t-1/", "/more/t-1/");
        assert!(machine.start_on(disk_with(&files)).await.unwrap().is_whole().await);
    });
}

#[test]
fn a_checkpoint_that_fails_keeps_the_journal_and_the_next_start_restores_the_segments() {
    simulate(async {
        let mut machine = Machine::after(0, &[Small, Small, Small]).await;
        machine.sim.inject(DiskFault::permanent(DiskOperation::Sync, "/data"));
        machine.take(Rest).await;
        assert!(machine.logs[0].is_offline());
        machine.sim.heal();
        machine.take(Kill).await.unwrap();
        assert!(machine.is_whole().await);
        assert!(machine.survives_power_cut().await);
    });
}

#[test]
fn a_disk_without_room_for_the_journal_still_takes_writes() {
    simulate(async {
        let mut machine = Machine::after(0, &[Small]).await;
        machine.sim.set_capacity(machine.sim.used() + 3_000);
        machine.take(Small).await.unwrap();
        assert!(machine.survives_power_cut().await);
    });
}

/// btrfs needs free space even to shorten a file.
#[test]
fn a_checkpoint_without_space_to_shorten_its_file_is_no_failure() {
    simulate(async {
        let mut machine = Machine::after(0, &[Small; 4]).await;
        let [full_file] = Vec::from_iter(journal_of(&machine.sim).into_keys()).try_into().unwrap();
        let no_space = DiskFault::permanent(DiskOperation::Write, &full_file);
        machine.sim.inject(DiskFault { errno: 28, ..no_space });
        machine.take(Small).await.unwrap();
        assert_eq!(journal_of(&machine.sim).len(), 2);
        machine.take(Rest).await.unwrap();
        assert!(!machine.logs[0].is_offline());
        assert!(is_blank(&machine.sim));
        assert!(machine.survives_power_cut().await);
    });
}

#[test]
fn the_journal_leaves_the_space_of_a_small_disk_to_the_logs() {
    for (spare_bytes, has_journal) in [(JOURNAL_BYTES, false), (3 * JOURNAL_BYTES, true)] {
        simulate(async {
            let mut machine = Machine::after(0, &[Small]).await;
            machine.sim.set_capacity(machine.sim.used() + spare_bytes);
            tokio::time::sleep(Duration::from_secs(3)).await;
            machine.take(Small).await.unwrap();
            assert_eq!(!journal_of(&machine.sim).is_empty(), has_journal);

            machine.sim.set_capacity(machine.sim.used());
            machine.append(0, 700);
            tokio::time::sleep(Duration::from_secs(3)).await;
            assert_eq!(journal_of(&machine.sim), Files::new());
            assert_eq!(machine.settle().await.is_some(), has_journal, "the journal gives way");
        });
    }
}

#[test]
fn a_replay_without_space_keeps_the_journal_for_the_next_start() {
    simulate(async {
        let machine = Machine::after(0, &[Small, Small, Small]).await;
        let sim = machine.sim.synced_copy();
        sim.set_capacity(sim.used() + 1_000);
        assert!(machine.start_on(sim.clone()).await.is_none());
        sim.kill();
        sim.set_capacity(u64::MAX);
        assert!(machine.start_on(sim).await.unwrap().is_whole().await);
    });
}

#[test]
fn an_erasure_removes_the_journal_durably() {
    let is_removed = || {
        simulate(async {
            let machine = Machine::after(0, &[Small; 6]).await;
            assert_eq!(journal_of(&machine.sim).len(), 2);
            let topics = vec![(partition(1, 0).topic, topic("t"))];
            machine.store.remove_copies(topics, |_, _, _| false).await.unwrap();
            assert!(machine.survives_power_cut().await);
            journal_of(&machine.sim.synced_copy()).is_empty()
        })
    };
    assert!(is_removed());
    assert!(!Planted::during(Some(Planted::ErasureKeepsJournal), is_removed));
}

/// Whether a file of the disk shows the checksum or the records of a batch.
fn shows_a_batch(machine: &Machine) -> bool {
    let batches = machine.expected.iter().flat_map(|expected| &expected.batches);
    let parts = Vec::from_iter(batches.flat_map(|batch| [&batch[17..25], &batch[100..116]]));
    let has = |file: &[u8], part: &[u8]| file.windows(part.len()).any(|found| found == part);
    files_of(&machine.sim).values().any(|file| parts.iter().any(|part| has(file, part)))
}

#[test]
fn an_encrypted_directory_syncs_once_for_small_writes_and_shows_no_batch() {
    simulate(async {
        assert!(shows_a_batch(&Machine::after(0, &[Small]).await));
        let mut machine = Machine::on(encrypted_disk(0), &[Small, Small]).await;
        assert_eq!(machine.syncs_of(Small).await, 1);
        assert!(!shows_a_batch(&machine));
        let replayed = machine.start_on(machine.sim.synced_copy()).await.unwrap();
        assert!(replayed.is_whole().await);
        assert!(!shows_a_batch(&replayed));
    });
}

#[test]
fn an_encrypted_directory_has_no_journal_until_the_upgrade_is_finalized() {
    simulate(async {
        let mut machine = Machine::start_unfinalized(encrypted_disk(0), 1).await.unwrap();
        for _ in 0..3 {
            machine.take(Small).await.unwrap();
        }
        assert_eq!(journal_of(&machine.sim), Files::new());
        machine.store.enable_encrypted_journals();
        for _ in 0..3 {
            machine.take(Small).await.unwrap();
        }
        assert!(!is_blank(&machine.sim));
        assert!(machine.survives_power_cut().await);
    });
}

#[test]
fn a_damaged_encryption_header_keeps_no_other_log_from_its_batches() {
    simulate(async {
        let machine = Machine::on(encrypted_disk(0), &[Small, Small, Small]).await;
        let sim = machine.sim.synced_copy();
        for position in [20, 2048 + 20] {
            sim.flip_bit(Path::new(FIRST_SEGMENT), position).unwrap();
        }
        let healthy = "/data/t-1/00000000000000000000.log";
        assert_ne!(files_of(&sim)[healthy], files_of(&machine.sim)[healthy]);
        replay_journal(&with_keys(sim_host(&sim, 9), &sim).disk, Path::new("/data"), &[]).unwrap();
        assert_eq!(files_of(&sim)[healthy], files_of(&machine.sim)[healthy]);
    });
}

/// The copy has the same batches, but another keystream.
#[test]
fn the_journal_changes_no_copy_of_an_encrypted_segment() {
    simulate(async {
        let machine = Machine::on(encrypted_disk(0), &[Small, Small, Small]).await;
        let sim = disk_with(&files_of(&machine.sim));
        // The next process draws other salts.
        sim.kill();
        let disk = with_keys(sim_host(&sim, 9), &sim).disk;
        let copy = Path::new("/data/t-0/00000000000000000000.log.tmp");
        let content = read_file(&*disk, Path::new(FIRST_SEGMENT), u64::MAX).unwrap();
        replace_file(&*disk, copy, content.into()).unwrap();
        disk.rename(copy, Path::new(FIRST_SEGMENT)).unwrap();
        let before = files_of(&sim)[FIRST_SEGMENT].clone();
        assert_ne!(before, files_of(&machine.sim)[FIRST_SEGMENT]);
        replay_journal(&disk, Path::new("/data"), &[]).unwrap();
        assert_eq!(files_of(&sim)[FIRST_SEGMENT], before);
    });
}

#[test]
fn a_directory_replays_its_journal_before_it_gets_keys() {
    simulate(async {
        let machine = Machine::after(0, &[Small, Small, Small]).await;
        // An operator has moved a folder after the power cut.
        let sim =
            disk_with(&renamed(&files_of(&machine.sim.synced_copy()), "/data/t-1/", "/more/t-1/"));
        let data = Path::new("/data");
        let identity = "version=1\ncluster.id=AAAAAAAAAAAAAAAAAAAAAQ\nnode.id=1\n";
        MetaProperties::decode(identity).unwrap().write(&*sim.mount(), data).unwrap();
        encryption::switch_on(
            &sim.mount(),
            data,
            &["/more".into()],
            &master(Random::from_seed(7)),
            None,
        )
        .unwrap();
        assert_eq!(journal_of(&sim.synced_copy()), Files::new());
        let mut encrypted = machine.start_on(sim).await.unwrap();
        for _ in 0..3 {
            encrypted.take(Small).await.unwrap();
        }
        assert!(encrypted.survives_power_cut().await);
    });
}
