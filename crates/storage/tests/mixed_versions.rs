//! A follower has copied a compacted log twice. Its first segment from before has a key, and a later segment of now
//! lacks that key's tombstone. No choice of the other files may let the two pass for one log.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use millrace_model::Offset;
use millrace_storage::{Log, LogSettings};

use crate::contradictions::remove_all;

use crate::dormant::{Machine, commit, settings};
use crate::seal::{Saved, put_back, save};
use crate::support::*;

const FOLDER: &str = "/data/t-0";
const ONE_SCRUB: Duration = Duration::from_secs(30);
const END: i64 = 42;
/// The base of the batch with the deleted key.
const KEY: i64 = 3;
const SECOND_SEGMENT: i64 = 12;

/// How compaction has left a batch of three records.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Compacted {
    Smaller,
    SameSize,
    BehindGap,
}

fn batch(base: i64, compacted: Option<Compacted>) -> Bytes {
    let whole = Batch { timestamp: NOW.0, ..Batch::default() };
    let Some(compacted) = compacted else { return whole.stored(base, 1) };
    let value_bytes = if compacted == Compacted::SameSize { 72 } else { 70 };
    let one = Batch { count: 1, value_bytes, ..whole };
    if compacted == Compacted::BehindGap {
        return one.stored(base + 2, 1);
    }
    let mut bytes = BytesMut::from(one.stored(base, 1));
    bytes[23..27].copy_from_slice(&2_i32.to_be_bytes());
    let checksum = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    bytes.freeze()
}

async fn open(machine: &Machine) -> Arc<Log> {
    let log = machine.wake(0).await.unwrap();
    log.reconfigure(LogSettings { is_replicated: true, compact: true, ..settings() });
    log
}

/// Copies a log whose batches at `bases` are compacted. One behind the first segment has lost a tombstone.
async fn copy(machine: Machine, bases: &[i64], how: Compacted) -> (Machine, Saved) {
    let log = open(&machine).await;
    log.restart_at(Offset::ZERO).await.unwrap();
    let tombstone = bases.last().filter(|base| **base >= SECOND_SEGMENT);
    log.inherit_dropped_end(Offset(tombstone.map_or(0, |base| base + 3)));
    for base in (0..END).step_by(3) {
        let batch = batch(base, bases.contains(&base).then_some(how));
        log.append_as_follower(log.bounds().log_end, batch).unwrap();
    }
    commit(&log).await;
    let mut saved = Saved::new();
    let machine = machine.restart(|machine| saved = save(machine, FOLDER)).await;
    assert!(saved.iter().any(|(path, _)| path.ends_with("12.log")), "the first segments end alike");
    (machine, saved)
}

async fn is_readable(machine: &Machine, log: &Log) -> bool {
    let mut from = Offset::ZERO;
    while from < Offset(END) {
        let Ok(read) = log.read(from, 1, Offset(END), true) else { return false };
        let Ok(batches) = read.load_verified(&machine.host.tasks).await else { return false };
        from = next_offset(&batches[0]);
    }
    true
}

#[test]
fn no_choice_of_manifest_hides_an_older_first_segment() {
    type Fault = fn(&Machine, &Saved);
    let manifests: [(&str, Fault); 3] = [
        ("current", |_, _| {}),
        ("older", |machine, older| put_back(machine, older, "manifest")),
        ("lost", |machine, _| remove_all(machine, FOLDER, "manifest")),
    ];
    for (earlier, tombstone) in [(&[][..], 21), (&[6, 9], 21), (&[], 39), (&[6, 9], 39)] {
        for how in [Compacted::Smaller, Compacted::BehindGap] {
            for (age, set_manifest) in manifests {
                simulate(async move {
                    let (machine, older) = copy(Machine::new().await, earlier, how).await;
                    let bases = [earlier, &[KEY, tombstone]].concat();
                    let (machine, _) = copy(machine, &bases, how).await;
                    let fault = |machine: &Machine| {
                        put_back(machine, &older, "000.log");
                        set_manifest(machine, &older);
                    };
                    let machine = machine.restart(fault).await.restart(|_| {}).await;
                    let damage = open(&machine).await.damaged_from();
                    assert!(damage.is_some(), "{earlier:?}, {tombstone}, {how:?}, {age}");
                });
            }
        }
    }
}

#[test]
fn the_scrub_finds_an_older_segment_of_the_same_size() {
    simulate(async {
        let (machine, older) = copy(Machine::new().await, &[], Compacted::SameSize).await;
        let (machine, _) = copy(machine, &[KEY, 21], Compacted::SameSize).await;
        let machine = machine.restart(|machine| put_back(machine, &older, "000.log")).await;
        let log = open(&machine).await;
        tokio::time::sleep(ONE_SCRUB).await;
        assert_eq!(log.damaged_from(), Some(Offset::ZERO));
    });
}

#[test]
fn a_copy_is_sound_and_keeps_its_dropped_end() {
    for how in [Compacted::Smaller, Compacted::SameSize, Compacted::BehindGap] {
        simulate(async move {
            let (machine, _) = copy(Machine::new().await, &[9], how).await;
            let (machine, _) = copy(machine, &[KEY, 9, 39], how).await;
            let machine = machine.crash().await;
            let log = open(&machine).await;
            assert!(is_readable(&machine, &log).await);
            assert_eq!((log.damaged_from(), log.dropped_end()), (None, Offset(END)), "{how:?}");
        });
    }
}
