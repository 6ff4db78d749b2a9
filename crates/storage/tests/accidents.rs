//! Short histories of one log meet each power cut, and each single accident to its files.
//!
//! A power cut leaves a whole log. After an accident the log is flagged, or it is one that this replica once had.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_host::Random;
use millrace_storage::StorageError;

use crate::replica::Step::*;
use crate::replica::*;
use crate::support::*;

const STEPS: [Step; 12] = [
    Append,
    NewEpoch,
    Gap,
    Roll,
    Checkpoint,
    Compact,
    Truncate,
    MoveStart,
    Reset,
    Restart,
    Kill,
    SleepAndWake,
];
/// Every history begins with a closed segment that can be compacted, and an active one.
const OPENING: [Step; 5] = [Append, Append, Roll, Append, Append];
/// A history meets one in so many of its accidents. The history decides which.
const ACCIDENT_STRIDE: usize = 7;

/// The opening with each pair of steps.
fn short_histories() -> Vec<Vec<Step>> {
    let pairs = STEPS.into_iter().flat_map(|first| STEPS.map(|second| [first, second]));
    pairs.map(|pair| [&OPENING[..], &pair].concat()).collect()
}

/// Random histories. Half of them begin with an empty log.
fn long_histories(count: u64) -> Vec<Vec<Step>> {
    let history = |seed| {
        let random = Random::from_seed(seed);
        let step = |_| STEPS[random.range(0..STEPS.len() as u64) as usize];
        let opening = if seed % 2 == 0 { &OPENING[..] } else { &[] };
        opening.iter().copied().chain((0..random.range(3..9)).map(step)).collect()
    };
    (0..count).map(history).collect()
}

/// Cuts the power at each change of the disk in the last step, and once behind it.
fn check_power_cuts(history: &[Step]) {
    let (last, earlier) = history.split_last().unwrap();
    let (before, after) = simulate(async {
        let mut replica = Replica::after(Writer::Own, 0, earlier).await;
        let before = replica.view().await;
        replica.take_all(&[*last]).await;
        (before, replica.view().await)
    });
    assert_eq!((before.flag, after.flag), (None, None), "{history:?}");
    for changes in 0.. {
        let is_done = simulate(async {
            let case = format!("{history:?}, cut after {changes} changes");
            let mut replica = Replica::after(Writer::Own, changes, earlier).await;
            replica.cut_power_after(changes);
            let is_done = replica.take(*last).await.is_some();
            assert!(is_done || replica.has_lost_power(), "{case}");
            let mut replica = replica.crash().await;
            let found = replica.scrubbed_view().await;
            if is_done {
                assert_eq!(found, after, "{case}");
            }
            assert!(
                is_between(&found, &before, &after),
                "{case}: {found:?}\n{before:?}\n{after:?}"
            );

            replica.take_all(&[Append]).await;
            let appended = replica.view().await;
            assert_eq!(replica.crash().await.view().await, appended, "{case}, and a second time");
            is_done
        });
        if is_done {
            return;
        }
    }
}

/// Whether a step from `before` to `after` may have left `found`. Compaction may end between two segments.
fn is_between(found: &View, before: &View, after: &View) -> bool {
    let has_bounds_of = |view: &View| (found.start, found.end) == (view.start, view.end);
    let is_partly_compacted = has_bounds_of(before)
        && has_bounds_of(after)
        && after.records.iter().all(|record| found.records.contains(record))
        && found.records.iter().all(|record| before.records.contains(record));
    found.flag.is_none() && (found == before || found == after || is_partly_compacted)
}

#[test]
fn a_power_cut_in_the_first_step_of_a_log_leaves_it_whole() {
    STEPS.into_iter().for_each(|step| check_power_cuts(&[step]));
}

#[test]
fn a_power_cut_in_a_short_history_leaves_a_whole_log() {
    short_histories().iter().for_each(|history| check_power_cuts(history));
}

#[test]
fn a_power_cut_in_a_long_history_leaves_a_whole_log() {
    long_histories(40).iter().for_each(|history| check_power_cuts(history));
}

/// What a history has left.
struct Past {
    /// The log before each step and after the last one.
    views: Vec<View>,
    /// The files before each step.
    older: Vec<Files>,
    files: Files,
}

impl Past {
    fn of(writer: Writer, history: &[Step], stop: Stop) -> Past {
        simulate(async {
            let mut replica = Replica::after(writer, 0, &[]).await;
            let mut views = vec![replica.view().await];
            let mut older = Vec::new();
            for step in history {
                older.push(files_of(&replica.sim));
                replica.take_all(&[*step]).await;
                views.push(replica.view().await);
            }
            Past { views, older, files: replica.stop(stop).await }
        })
    }
}

/// The files that each accident leaves, with its name.
fn accidents(own: &Past, history: &[Step], stop: Stop) -> Vec<(String, Files)> {
    let files = &own.files;
    let sibling = renamed(&Past::of(Writer::Sibling, history, stop).files, "t-1", "t-0");
    let mut all = vec![("folder lost".to_owned(), with_folder_of(files, &Files::new()))];
    for (steps, older) in own.older.iter().enumerate() {
        let source = format!("from before step {steps}");
        all.extend(whole_copies(files, older, &source));
        all.extend(single_copies(files, older, &source));
    }
    let sibling = only(&sibling, |path| path.starts_with(FOLDER));
    all.extend(single_copies(files, &sibling, "of another partition"));
    all.push(("folder of another partition".to_owned(), with_folder_of(files, &sibling)));
    all.extend(whole_copies(files, &Past::of(Writer::Clone, history, stop).files, "of a clone"));
    for (path, content) in files {
        all.push((format!("{path} lost"), only(files, |other| other != path)));
        for (harm, harmed) in harms(path, content) {
            all.push((
                format!("{path} {harm}"),
                laid_over(files, &[(path.clone(), harmed)].into()),
            ));
        }
    }
    let mut seen = BTreeSet::from([files.clone()]);
    all.retain(|(_, files)| seen.insert(files.clone()));
    all
}

fn whole_copies(files: &Files, other: &Files, source: &str) -> [(String, Files); 4] {
    let folder = only(other, |path| path.starts_with(FOLDER));
    [
        (format!("disk {source}"), other.clone()),
        (format!("disk {source} laid over"), laid_over(files, other)),
        (format!("folder {source}"), with_folder_of(files, other)),
        (format!("folder {source} laid over"), laid_over(files, &folder)),
    ]
}

fn single_copies(files: &Files, other: &Files, source: &str) -> Vec<(String, Files)> {
    let copy = |path: &String| laid_over(files, &only(other, |each| each == path));
    other.keys().map(|path| (format!("{path} {source}"), copy(path))).collect()
}

/// A file cut or with a flipped bit, at the places that differ in how they are checked.
fn harms(path: &str, content: &Bytes) -> Vec<(String, Bytes)> {
    let size = content.len();
    let mut cuts = vec![0, size / 2];
    let mut flips = vec![size / 2];
    if path.ends_with(".log") {
        let mut at = 0;
        while at < size {
            let length = u32::from_be_bytes(content[at + 8..at + 12].try_into().unwrap());
            let next = at + 12 + length as usize;
            cuts.push(at);
            // The offset twice, the length, the epoch, the checksum and a record.
            flips.extend([at + 6, at + 7, at + 11, at + 15, at + 20, next - 2]);
            at = next;
        }
    } else if [MANIFEST, TABLE].contains(&path) {
        cuts.extend((1..=8).map(|eighths| (size * eighths / 8).saturating_sub(1)));
        flips.extend((0..8).map(|eighths| size * eighths / 8).chain(size.checked_sub(1)));
    }
    let cut = |at: usize| (format!("cut at {at}"), content.slice(..at));
    let flip = |at: usize| {
        let mut flipped = content.to_vec();
        flipped[at] ^= 1;
        (format!("flipped at {at}"), flipped.into())
    };
    cuts.into_iter().map(cut).chain(flips.into_iter().filter(|at| *at < size).map(flip)).collect()
}

async fn check_accident(past: &Past, stop: Stop, files: &Files, case: &str) {
    let replica = Replica::with(files).await;
    let found = replica.scrubbed_view().await;
    let newest = past.views.last().unwrap();
    let is_kept = |path: &str| files.get(path) == past.files.get(path);
    // After a kill, the row may be older than the last step.
    let has_row = is_kept(TABLE) && stop != Stop::Kill && newest.start < newest.end;
    if has_row || is_kept(MANIFEST) {
        let is_back = |record: &Record| record.offset < newest.start;
        assert!(!found.records.iter().any(is_back), "{case}: deleted records in {found:?}");
    }
    if found.flag.is_some() {
        return check_repair(replica, case).await;
    }
    let views = if is_kept(MANIFEST) { std::slice::from_ref(newest) } else { &past.views };
    assert!(views.iter().any(|view| found.is_part_of(view)), "{case}: {found:?}\n{views:?}");
    assert!(found.start <= newest.start, "{case}: {found:?} begins later than {newest:?}");
    assert!(!has_row || found.end >= newest.end, "{case}: {found:?} ends before {newest:?}");
}

/// Replication's repair of a flagged log leaves a whole one, which takes batches again.
async fn check_repair(mut replica: Replica, case: &str) {
    match replica.log().await {
        None => replica.store.rename_failed_to_stray(&topic("t"), 0, None).await.unwrap(),
        Some(log) => {
            while let Some(from) = log.first_damaged_segment() {
                match log.truncate_to(from).await {
                    Err(StorageError::DamagedBeforeCut) => {}
                    cut => cut.unwrap_or_else(|error| panic!("{case}: {error}")),
                }
                assert_ne!(log.first_damaged_segment(), Some(from), "{case}: the damage stays");
            }
            log.accept_missing_records();
        }
    }
    assert!(replica.take(Append).await.is_some(), "{case}: no append after the repair");
    replica.take_all(&[Checkpoint]).await;
    let repaired = replica.view().await;
    assert_eq!(repaired.flag, None, "{case}, after the repair");
    let is_own = |record: &Record| record.value >> 24 == Writer::Own as u32;
    assert!(repaired.records.iter().all(is_own), "{case}: the repair keeps {repaired:?}");
    assert_eq!(replica.crash().await.view().await, repaired, "{case}, after the repair");
}

fn check_accidents(histories: &[Vec<Step>], stop: Stop) {
    for (number, history) in histories.iter().enumerate() {
        let past = Past::of(Writer::Own, history, stop);
        let all = accidents(&past, history, stop).into_iter();
        for (name, files) in all.skip(number % ACCIDENT_STRIDE).step_by(ACCIDENT_STRIDE) {
            simulate(check_accident(
                &past,
                stop,
                &files,
                &format!("{history:?}, {stop:?}, {name}"),
            ));
        }
    }
}

#[test]
fn no_accident_after_a_clean_stop_passes_for_a_log_that_never_was() {
    check_accidents(&[short_histories(), long_histories(20)].concat(), Stop::Clean);
}

#[test]
fn no_accident_after_a_kill_passes_for_a_log_that_never_was() {
    check_accidents(&[short_histories(), long_histories(20)].concat(), Stop::Kill);
}

#[test]
fn no_accident_to_a_dormant_log_passes_for_a_log_that_never_was() {
    check_accidents(&long_histories(40), Stop::Asleep);
}

/// The older copy ends exactly where the next segment begins, and shows no clean shutdown.
#[test]
fn an_older_copy_of_a_running_store_hides_no_later_segment() {
    simulate(async {
        let mut replica = Replica::after(Writer::Own, 0, &[Append, Append, Checkpoint]).await;
        let older = files_of(&replica.sim);
        replica.take_all(&[Roll, Append, Checkpoint]).await;
        let records = replica.view().await.records;
        let files = laid_over(&replica.stop(Stop::Kill).await, &older);
        let replica = Replica::with(&files).await;
        let log = replica.log().await.unwrap();
        assert!(log.is_unproven());
        log.accept_unproven();
        assert_eq!(replica.view().await.records, records);
    });
}

#[test]
fn the_table_of_a_clone_deletes_no_record() {
    for stop in [Stop::Clean, Stop::Asleep, Stop::Kill] {
        let own = Past::of(Writer::Own, &OPENING, stop);
        let clone = Past::of(Writer::Clone, &[&OPENING[..], &[Append, MoveStart]].concat(), stop);
        simulate(async {
            let files = laid_over(&own.files, &only(&clone.files, |path| path == TABLE));
            let replica = Replica::with(&files).await;
            assert!(!replica.report.is_sealed, "{stop:?}");
            assert_eq!(Some(&replica.view().await), own.views.last(), "{stop:?}");
        });
    }
}

#[test]
fn no_start_or_power_cut_makes_the_folder_of_a_clone_an_own_one() {
    let own = Past::of(Writer::Own, &OPENING, Stop::Clean);
    let clone = Past::of(Writer::Clone, &OPENING, Stop::Clean);
    for steps in [&[Restart, Restart][..], &[Checkpoint, Kill], &[Append, Checkpoint, Restart]] {
        simulate(async {
            let mut replica = Replica::with(&with_folder_of(&own.files, &clone.files)).await;
            replica.take_all(steps).await;
            assert_eq!(replica.crash().await.view().await.flag, Some("unproven"), "{steps:?}");
        });
    }
}

#[test]
fn a_new_or_emptied_log_adopts_no_segment() {
    let former = Past::of(Writer::Clone, &OPENING, Stop::Clean);
    let segments = only(&former.files, |path| path.ends_with(".log"));
    for history in [&[][..], &[Append, Truncate]] {
        for stop in [Stop::Clean, Stop::Asleep, Stop::Kill] {
            let own = Past::of(Writer::Own, history, stop);
            simulate(async {
                let found = Replica::with(&laid_over(&own.files, &segments)).await.view().await;
                assert!(found.flag.is_some() || found.end == 0, "{history:?}, {stop:?}: {found:?}");
            });
        }
    }
}
