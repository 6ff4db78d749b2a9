//! Every operation of the log, interrupted at every call of the disk, and reads beside changes.

use std::sync::atomic::{AtomicU64, Ordering};

use millrace_host::disk::replace_file;
use millrace_host::task::JobRunner;
use millrace_testkit::cases;

use super::*;
use crate::checkpoint::{self, Source};
use crate::types::{Snapshot, SnapshotMeta};

const DIRECTORY: &str = "/metadata";
const ENOSPC: i32 = 28;
const ENTRY_BYTES: usize = 400;
/// Three entries fill a segment.
const SEGMENT_BYTES: u64 = 1000;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Appends this many entries of this term.
    Append(u64, u64),
    /// Keeps the entries before this index.
    Truncate(u64),
    /// Purges up to the entry of this term and index.
    Purge(u64, u64),
    Vote(u64),
}

const STEPS: &[Step] = &[
    Step::Append(8, 1),
    Step::Vote(2),
    // Removes a segment and cuts another, below what the vote has noted.
    Step::Truncate(4),
    Step::Append(4, 2),
    Step::Purge(2, 4),
    // Only purged entries stay.
    Step::Truncate(5),
    Step::Append(2, 3),
    // A checkpoint from the leader.
    Step::Purge(4, 90),
    Step::Append(5, 4),
    // At the beginning of a segment.
    Step::Truncate(94),
    Step::Append(1, 5),
    Step::Purge(5, 94),
    Step::Append(2, 5),
];

/// What a log holds.
#[derive(Clone, Debug, Default, PartialEq)]
struct Content {
    vote: Option<Vote>,
    purged: Option<LogId>,
    ids: Vec<LogId>,
}

impl Content {
    fn last(&self) -> Option<LogId> {
        self.ids.last().copied().or(self.purged)
    }

    fn after(&self, step: Step) -> Content {
        let mut after = self.clone();
        match step {
            Step::Append(count, term) => {
                let next = self.last().map_or(0, |last| last.index + 1);
                after.ids.extend((next..next + count).map(|index| log_id(term, index)));
            }
            Step::Truncate(from) => after.ids.retain(|id| id.index < from),
            Step::Purge(term, index) => {
                after.purged = Some(log_id(term, index));
                after.ids.retain(|id| id.index > index);
            }
            Step::Vote(term) => after.vote = Some(Vote::new(term, RaftId::from(2))),
        }
        after
    }
}

async fn start_with(sim: &SimDisk, tasks: Tasks) -> io::Result<LogStore> {
    let host = Host { disk: sim.mount(), ..Host::real(tasks.clone(), tasks) };
    LogStore::open_with(&host, Path::new(DIRECTORY), owner(), SEGMENT_BYTES).await
}

async fn start(sim: &SimDisk) -> io::Result<LogStore> {
    start_with(sim, Tasks::simulated(Duration::from_millis(1))).await
}

/// Takes a step from `before`, and waits until the log reports it as done.
async fn take(log: &mut LogStore, before: &Content, step: Step) -> io::Result<()> {
    let after = before.after(step);
    match step {
        Step::Append(..) => {
            let ids = &after.ids[before.ids.len()..];
            let entries = ids.iter().map(|id| entry(id.leader_id.term, id.index, ENTRY_BYTES));
            let (done, flushed) = TypeConfig::oneshot();
            log.append(Vec::from_iter(entries), IOFlushed::signal(done)).await?;
            flushed.await.unwrap()
        }
        Step::Truncate(_) => log.truncate_after(after.last()).await,
        Step::Purge(term, index) => log.purge(log_id(term, index)).await,
        Step::Vote(_) => log.save_vote(&after.vote.unwrap()).await,
    }
}

/// Starts as a node does whose checkpoint ends at `checkpoint`, and reads everything after that.
async fn restart(sim: &SimDisk, checkpoint: Option<LogId>) -> io::Result<(LogStore, Content)> {
    let mut log = start(sim).await?;
    log.skip_to_checkpoint(checkpoint).await?;
    assert!(log.purged() <= checkpoint);
    let entries = log.try_get_log_entries(checkpoint.map_or(0, |last| last.index + 1)..).await?;
    let ids = entries.iter().map(|entry| entry.log_id).collect();
    let content = Content { vote: log.read_vote().await?, purged: checkpoint, ids };
    Ok((log, content))
}

/// Checks that a power cut now would leave exactly `expected`.
async fn check_durable(sim: &SimDisk, expected: &Content, what: &str) {
    let restarted = restart(&sim.synced_copy(), expected.purged).await;
    let (_, found) = restarted.unwrap_or_else(|error| panic!("{what}: {error}"));
    assert_eq!(found, *expected, "{what}");
}

/// Runs all steps on a disk with this fault. Returns whether the fault has struck.
async fn check_steps_with(fault: DiskFault) -> bool {
    let sim = SimDisk::new(1);
    let mut log = start(&sim).await.unwrap();
    sim.inject(fault.clone());
    let mut content = Content::default();
    for &step in STEPS {
        let what = format!("{step:?} with {fault:?}");
        take(&mut log, &content, step).await.unwrap_or_else(|error| panic!("{what}: {error}"));
        content = content.after(step);
        check_durable(&sim, &content, &what).await;
    }
    replace_file(&*sim.mount(), Path::new("/probe"), Bytes::from_static(b"probe")).is_ok()
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_is_full_at_any_call_leaves_no_hole() {
    use DiskOperation::{Open, Rename, Sync, Write};
    for operation in [Open, Write, Sync, Rename] {
        for times in [1, 2] {
            let full = DiskFault { times, errno: ENOSPC, ..DiskFault::permanent(operation, "") };
            let mut after = 0;
            while check_steps_with(DiskFault { after, ..full.clone() }).await {
                after += 1;
            }
            assert!(after >= 5, "only {after} calls of {operation:?} were tried");
        }
    }
}

/// Runs the steps until the power fails after so many changes. Returns whether it has failed.
async fn check_power_cut(seed: u64, changes: u64) -> bool {
    let sim = SimDisk::new(seed.wrapping_mul(1000).wrapping_add(changes));
    let mut log = start(&sim).await.unwrap();
    sim.crash_after(changes);
    let mut before = Content::default();
    for &step in STEPS {
        let after = before.after(step);
        let is_done = take(&mut log, &before, step).await.is_ok();
        if sim.crashes() == 0 {
            assert!(is_done, "{step:?}");
            before = after;
            continue;
        }
        let what = format!("{step:?}, seed {seed}, {changes} changes");
        let restarted = restart(&sim, after.purged).await;
        let (mut log, found) = restarted.unwrap_or_else(|error| panic!("{what}: {error}"));
        let (shortest, longest) = match step {
            Step::Append(..) if !is_done => (&before, &after),
            Step::Truncate(_) if !is_done => (&after, &before),
            _ => (&after, &after),
        };
        assert!(found.ids.starts_with(&shortest.ids), "{what}: {found:?}");
        assert!(longest.ids.starts_with(&found.ids), "{what}: {found:?}");
        assert!(found.vote == after.vote || (!is_done && found.vote == before.vote), "{what}");
        take(&mut log, &found, Step::Append(4, 9)).await.unwrap();
        check_durable(&sim, &found.after(Step::Append(4, 9)), &what).await;
        return true;
    }
    false
}

#[tokio::test(start_paused = true)]
async fn a_power_cut_at_any_call_leaves_no_hole() {
    for seed in cases::seeds(6) {
        let mut changes = 0;
        while check_power_cut(seed, changes).await {
            changes += 1;
        }
        assert!(changes >= 50, "only {changes} changes were tried");
    }
}

#[tokio::test(start_paused = true)]
async fn no_entry_follows_one_that_failed_at_a_stop() {
    let sim = SimDisk::new(1);
    let mut log = start(&sim).await.unwrap();
    let step = Step::Append(1, 1);
    take(&mut log, &Content::default(), step).await.unwrap();
    let content = Content::default().after(step);
    sim.set_capacity(sim.used());
    log.stop_waiting();
    take(&mut log, &content, step).await.unwrap_err();
    sim.set_capacity(u64::MAX);
    take(&mut log, &content.after(step), step).await.unwrap_err();
    check_durable(&sim, &content, "after the stop").await;
}

#[tokio::test(start_paused = true)]
async fn an_entry_behind_a_hole_is_refused() {
    let sim = SimDisk::new(1);
    let mut log = start(&sim).await.unwrap();
    log.purge(log_id(1, 4)).await.unwrap();
    let believed = Content { purged: Some(log_id(1, 5)), ..Content::default() };
    take(&mut log, &believed, Step::Append(1, 1)).await.unwrap_err();
    let content = Content { purged: Some(log_id(1, 4)), ..Content::default() };
    check_durable(&sim, &content, "after the refusal").await;
}

#[tokio::test(start_paused = true)]
async fn a_log_of_a_later_term_gives_way_to_a_checkpoint_beyond_its_end() {
    let sim = SimDisk::new(1);
    take(&mut start(&sim).await.unwrap(), &Content::default(), Step::Append(2, 5)).await.unwrap();
    sim.kill();
    let (mut log, _) = restart(&sim, Some(log_id(4, 90))).await.unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(log_id(4, 90)));
}

/// A disk with entries 0, 1, 91 and 92 in one segment, and a checkpoint up to `checkpoint`.
fn disk_with_a_hole(checkpoint: LogId) -> SimDisk {
    let sim = SimDisk::new(1);
    let disk = sim.mount();
    let directory = Path::new(DIRECTORY);
    disk.create_directories(directory).unwrap();
    let mut frames = Vec::new();
    for entry in [entry(1, 0, 9), entry(1, 1, 9), entry(4, 91, 9), entry(4, 92, 9)] {
        let encoded = Bytes::from(wire::encode_entry(&entry).encode_to_vec());
        frames.extend([segment::encode(entry.log_id.index, 0, &encoded), encoded]);
    }
    replace_file(&*disk, &segment::path(directory, 0), frames.concat().into()).unwrap();
    let meta = SnapshotMeta { last_log_id: Some(checkpoint), ..SnapshotMeta::default() };
    let snapshot = Snapshot { meta, snapshot: Bytes::new() };
    checkpoint::save(&*disk, directory, &snapshot, Source::Leader).unwrap();
    sim
}

#[tokio::test(start_paused = true)]
async fn a_hole_below_the_checkpoint_does_not_stop_the_start() {
    let sim = disk_with_a_hole(log_id(4, 90));
    let (mut log, mut content) = restart(&sim, Some(log_id(4, 90))).await.unwrap();
    assert_eq!(content.ids, [log_id(4, 91), log_id(4, 92)]);
    for step in [Step::Truncate(92), Step::Append(5, 5), Step::Purge(5, 95)] {
        take(&mut log, &content, step).await.unwrap();
        content = content.after(step);
        check_durable(&sim, &content, &format!("{step:?}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hole_beyond_the_checkpoint_stops_the_start() {
    let error = start(&disk_with_a_hole(log_id(4, 89))).await.err().unwrap();
    assert!(error.to_string().contains("entries 2 to 90 are missing"), "{error}");
}

/// Begins to read eight entries from a disk that takes a minute for it, and takes these steps
/// meanwhile. The reader is not polled during the steps.
async fn check_read_beside(steps: &[Step]) {
    let sim = SimDisk::new(1);
    let mut content = Content::default();
    take(&mut start(&sim).await.unwrap(), &content, Step::Append(8, 1)).await.unwrap();
    content = content.after(Step::Append(8, 1));
    // After a start no entry is cached.
    sim.kill();
    let latency_ms = Arc::new(AtomicU64::new(1));
    let latency = latency_ms.clone();
    let latency = move || Duration::from_millis(latency.load(Ordering::Relaxed));
    let in_one_piece: JobRunner = Arc::new(|job| Box::pin(async move { job() }));
    let mut log = start_with(&sim, Tasks::simulated_with(latency, in_one_piece)).await.unwrap();
    let mut reader = log.clone();
    let mut reading = std::pin::pin!(reader.try_get_log_entries(0..8));
    latency_ms.store(60_000, Ordering::Relaxed);
    tokio::time::timeout(Duration::from_secs(1), &mut reading).await.unwrap_err();
    latency_ms.store(1, Ordering::Relaxed);
    for &step in steps {
        let taking = tokio::time::timeout(Duration::from_secs(600), take(&mut log, &content, step));
        taking.await.unwrap().unwrap();
        content = content.after(step);
    }
    let expected = Vec::from_iter((0..8).map(|index| entry(1, index, ENTRY_BYTES)));
    assert_eq!(reading.await.unwrap(), expected, "{steps:?}");
    check_durable(&sim, &content, "after the read").await;
}

#[tokio::test(start_paused = true)]
async fn a_read_does_not_see_a_later_truncation() {
    check_read_beside(&[Step::Truncate(4)]).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_does_not_see_entries_that_replace_its_own() {
    check_read_beside(&[Step::Truncate(4), Step::Append(4, 2)]).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_does_not_see_a_later_purge() {
    check_read_beside(&[Step::Purge(4, 90), Step::Append(4, 4)]).await;
    check_read_beside(&[Step::Purge(1, 4), Step::Truncate(5), Step::Append(4, 2)]).await;
}
