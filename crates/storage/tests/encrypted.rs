//! Logs on a disk that encrypts: when they need a new segment, and what a damaged header costs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::disk::encrypted::{EncryptedDisk, HEADER_BYTES};
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{read_file, replace_file};
use millrace_host::encryption::{DirectoryKeys, MasterKeys};
use millrace_host::{Host, Random};
use millrace_model::Offset;
use millrace_storage::{OpenFailure, encryption};

use crate::dormant::Machine;
use crate::support::*;

const DATA: &str = "/data";
const MORE: &str = "/more";
const FIRST: &str = "/data/t-0/00000000000000000000.log";

pub fn master(random: Random) -> MasterKeys {
    MasterKeys::parse(b"one=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=", random).unwrap()
}

/// The host of a new process on `sim`, whose disk encrypts `/data` and `/more` if they have keys.
pub fn with_keys(host: Host, sim: &SimDisk) -> Host {
    let random = Random::from_seed(sim.crashes());
    let paths = [DATA, MORE].map(Path::new).into_iter();
    let encrypted = paths.filter(|path| DirectoryKeys::exist(&*host.disk, path));
    let read = |path| DirectoryKeys::read(&*host.disk, path, &master(random.clone())).unwrap();
    let keys = Vec::from_iter(encrypted.map(read));
    if keys.is_empty() {
        return host;
    }
    Host { disk: Arc::new(EncryptedDisk::new(sim.mount(), keys, random)), ..host }
}

async fn switch_on(machine: Machine) -> Machine {
    let create = |machine: &Machine| {
        let master = master(Random::from_seed(7));
        let disk = machine.sim.mount();
        for path in [DATA, MORE].map(Path::new).into_iter().filter(|path| disk.exists(path)) {
            DirectoryKeys::create(&*disk, path, &master).unwrap();
        }
    };
    machine.restart(create).await
}

/// The bases of the segments, and whether each is encrypted.
fn segments(machine: &Machine) -> Vec<(i64, bool)> {
    let disk = machine.sim.mount();
    let folder = Path::new("/data/t-0");
    let describe = |name: &str| {
        let base = name.strip_suffix(".log")?.parse().ok()?;
        Some((base, read_file(&*disk, &folder.join(name), u64::MAX).unwrap()[0] == 0x89))
    };
    disk.list(folder).unwrap().iter().filter_map(|entry| describe(&entry.name)).collect()
}

#[test]
fn a_start_and_a_truncation_need_a_new_segment_and_a_wake_does_not() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write(0, 1).await;
        let machine = switch_on(machine).await;
        for _ in 0..3 {
            machine.write_and_sleep(0, 1).await;
        }
        assert_eq!(segments(&machine), [(0, false), (3, true)]);

        let machine = machine.crash().await;
        machine.write(0, 2).await.truncate_to(Offset(15)).await.unwrap();
        machine.write(0, 2).await.truncate_to(Offset(18)).await.unwrap();
        // The cut is remembered while the log sleeps.
        machine.write_and_sleep(0, 0).await;
        let log = machine.write(0, 1).await;
        assert_eq!(segments(&machine), [(0, false), (3, true), (12, true), (15, true), (18, true)]);

        log.truncate_to(Offset(18)).await.unwrap();
        let before = machine.write(0, 1).await;
        let written = read_all(&before, &machine.host, Offset(0), Offset(21), 1000).await;
        let machine = machine.crash().await;
        let log = machine.wake(0).await.unwrap();
        assert_eq!(read_all(&log, &machine.host, Offset(0), Offset(21), 1000).await, written);
        assert_eq!(segments(&machine).len(), 5);
    });
}

#[test]
fn a_damaged_header_is_never_taken_for_a_torn_end() {
    simulate(async {
        let machine = switch_on(Machine::new().await).await;
        machine.write(0, 2).await;
        machine.sim.flip_bit(Path::new(FIRST), 3).unwrap();
        let machine = machine.crash().await;
        assert_eq!(machine.report.cut_bytes, 0);
        assert_eq!(machine.wake(0).await.unwrap().bounds().log_end, Offset(6));

        machine.sim.flip_bit(Path::new(FIRST), HEADER_BYTES / 2 + 40).unwrap();
        let before = read_file(&*machine.sim.mount(), Path::new(FIRST), u64::MAX).unwrap();
        let machine = machine.crash().await;
        let [failed] = &machine.report.failed[..] else { panic!("the log must stay closed") };
        assert_eq!(failed.flaw, Some(OpenFailure::Damaged));
        assert!(failed.why.contains("both copies of its encryption header"), "{}", failed.why);
        assert_eq!(read_file(&*machine.sim.mount(), Path::new(FIRST), u64::MAX).unwrap(), before);
    });
}

#[test]
fn a_header_that_becomes_unreadable_in_a_run_is_damage() {
    simulate(async {
        let machine = switch_on(Machine::new().await).await;
        let log = machine.write(0, 10).await;
        for position in [3, HEADER_BYTES / 2 + 40] {
            machine.sim.flip_bit(Path::new(FIRST), position).unwrap();
        }
        // The scrub comes to it.
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert_eq!(log.damaged_from(), Some(Offset::ZERO));
        log.truncate_to(Offset::ZERO).await.unwrap();
        let log = machine.write(0, 10).await;
        assert!(!read_all(&log, &machine.host, Offset(0), Offset(30), 1000).await.is_empty());
        assert_eq!(log.damaged_from(), None);
    });
}

/// Whether `file` has this number in either byte order, or as a varint of Protobuf.
fn shows(file: &[u8], number: u32) -> bool {
    let mut varint = Vec::new();
    prost::encoding::encode_varint(number.into(), &mut varint);
    let forms = [&number.to_be_bytes()[..], &number.to_le_bytes(), &varint];
    forms.iter().any(|form| file.windows(form.len()).any(|bytes| bytes == *form))
}

/// The checksum of a short batch would let a reader of the disk confirm a guess of its records.
#[test]
fn the_manifest_shows_no_checksum_of_a_batch() {
    for encrypts in [false, true] {
        simulate(async move {
            let machine = Machine::new().await;
            let machine = if encrypts { switch_on(machine).await } else { machine };
            // The batches are all alike. They fill several segments.
            let log = machine.write(0, 10).await;
            let batch = read_all(&log, &machine.host, Offset(0), Offset(3), 1).await;
            let checksum = u32::from_be_bytes(batch[17..21].try_into().unwrap());
            let check = |machine: &Machine| {
                let path = Path::new("/data/t-0/manifest");
                let stored = read_file(&*machine.sim.mount(), path, u64::MAX).unwrap();
                assert_eq!(shows(&stored, checksum), !encrypts);
            };
            check(&machine);
            machine.restart(check).await;
        });
    }
}

#[test]
fn a_folder_that_is_moved_between_two_encrypted_directories_opens_whole() {
    simulate(async {
        let machine = switch_on(Machine::on(SimDisk::new(1), &[DATA, MORE]).await).await;
        let log = machine.write(0, 10).await;
        let written = read_all(&log, &machine.host, Offset(0), Offset(30), 1000).await;
        let by_hand = |machine: &Machine| {
            machine.sim.mount().rename(Path::new("/data/t-0"), Path::new("/more/t-0")).unwrap();
        };
        let mut machine = machine.restart(by_hand).await;
        // From the second round on, the manifest has edits under the keys of both directories.
        for end in [30, 33, 36].map(Offset) {
            assert_eq!(machine.store.failed_partitions(), []);
            let log = machine.wake(0).await.unwrap();
            assert_eq!((log.bounds().log_end, log.missing_records_end()), (end, None));
            assert!(!log.is_unproven());
            assert_eq!(read_all(&log, &machine.host, Offset(0), Offset(30), 1000).await, written);
            machine.write(0, 1).await;
            machine = machine.crash().await;
        }
    });
}

#[test]
fn an_operators_file_named_keys_does_not_make_a_directory_encrypted() {
    let root = Path::new("/");
    let sim = SimDisk::new(1);
    let disk = sim.mount();
    let master = master(Random::from_seed(1));
    replace_file(&*disk, &root.join("keys"), "notes".into()).unwrap();
    assert!(!encryption::has_keys(&*disk, root));
    let why = encryption::read_keys(&*disk, root, &master).err().unwrap();
    assert!(encryption::refusal(root, &why).ends_with("move that file elsewhere."));

    DirectoryKeys::create(&*disk, root, &master).unwrap();
    disk.remove_file(&root.join("keys.copy")).unwrap();
    assert!(encryption::has_keys(&*disk, root));
}
