//! A conversion that loses its power at any step loses no byte, and can be run again.

use bytes::Bytes;
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{read_file, replace_file};
use millrace_model::BrokerId;

use super::*;

const KEY: &[u8] = b"one=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const DIRECTORIES: [&str; 2] = ["/one", "/two"];
const SEGMENTS: [&str; 3] = [
    "/one/t-0/00000000000000000000.log",
    "/one/t-0/00000000000000000007.log.swap",
    "/two/t-1/00000000000000000000.log",
];

fn text(path: &str) -> Vec<u8> {
    format!("a known value in {path}").repeat(100).into_bytes()
}

fn node(sim: &SimDisk, seed: u64) -> StoppedNode {
    let random = Random::from_seed(seed);
    let master = MasterKeys::parse(KEY, random.clone()).unwrap();
    StoppedNode {
        disk: sim.mount(),
        random,
        master,
        directories: DIRECTORIES.map(Into::into).into(),
    }
}

fn plain_node(seed: u64) -> SimDisk {
    let sim = SimDisk::new(seed);
    let disk = sim.mount();
    for path in SEGMENTS {
        disk.create_directories(Path::new(path).parent().unwrap()).unwrap();
        replace_file(&*disk, Path::new(path), Bytes::from(text(path))).unwrap();
    }
    let identity = MetaProperties {
        cluster_id: "c".to_owned(),
        node_id: BrokerId(1),
        directory_id: None,
        is_encrypted: false,
    };
    DIRECTORIES.iter().for_each(|path| identity.write(&*disk, Path::new(path)).unwrap());
    sim.sync_everything();
    sim
}

/// Reads all segments as a start would, and returns how many are encrypted.
fn read_back(sim: &SimDisk) -> usize {
    let StoppedNode { disk, random, master, directories } = node(sim, 0);
    let all = keys::read_all(&*disk, &master, &directories).unwrap().into_iter().flatten();
    let decrypting = EncryptedDisk::new(disk.clone(), all.collect(), random);
    let is_stored_encrypted = |path: &&&str| {
        let file = Path::new(path);
        assert_eq!(read_file(&decrypting, file, u64::MAX).unwrap(), text(path));
        let differs = read_file(&*disk, file, u64::MAX).unwrap() != text(path);
        let identity = MetaProperties::read(&*disk, file.ancestors().nth(2).unwrap());
        assert!(!differs || identity.unwrap().unwrap().is_encrypted);
        differs
    };
    SEGMENTS.iter().filter(is_stored_encrypted).count()
}

#[test]
fn a_power_cut_at_any_step_loses_nothing_and_the_next_run_finishes() {
    for (seed, changes) in (0..240).zip((0..60).cycle()) {
        let sim = plain_node(seed);
        for (form, encrypted) in [(Form::Encrypted, SEGMENTS.len()), (Form::Plain, 0)] {
            sim.crash_after(changes);
            let is_done = node(&sim, seed).convert(form, &|_| {}).is_ok();
            assert!(is_done || changes < 59, "the power must also fail at the last step");
            sim.crash();
            let found = read_back(&sim);
            assert!(!is_done || found == encrypted);
            node(&sim, seed + 1000).convert(form, &|_| {}).unwrap();
            sim.crash();
            assert_eq!(read_back(&sim), encrypted);
            assert_eq!(sim.mount().list(Path::new("/one/t-0")).unwrap().len(), 2);
        }
        let disk = sim.mount();
        for path in DIRECTORIES.map(Path::new) {
            assert!(!DirectoryKeys::exist(&*disk, path));
            assert!(!MetaProperties::read(&*disk, path).unwrap().unwrap().is_encrypted);
        }
    }
}

#[test]
fn a_directory_in_use_or_a_wrong_key_changes_nothing() {
    let sim = plain_node(1);
    let running = encryption::lock(&*sim.mount(), Path::new("/two")).unwrap();
    let before = sim.changes();
    let refusal = node(&sim, 1).convert(Form::Encrypted, &|_| {}).unwrap_err();
    assert!(refusal.message.ends_with("stop the node first."), "{refusal}");
    assert_eq!(sim.changes(), before);
    drop(running);
    assert_eq!(node(&sim, 1).convert(Form::Encrypted, &|_| {}).unwrap(), 3);

    let other = b"one=ICEiIyQlJicoKSorLC0uLzAxMjM0NTY3ODk6Ozw9Pj8=";
    let master = MasterKeys::parse(other, Random::from_seed(1)).unwrap();
    let before = sim.changes();
    let refusal =
        StoppedNode { master, ..node(&sim, 1) }.convert(Form::Plain, &|_| {}).unwrap_err();
    assert!(refusal.message.ends_with("give the right key."), "{refusal}");
    assert_eq!(sim.changes(), before);
}

#[test]
fn no_key_is_removed_while_a_moved_or_half_damaged_file_needs_it() {
    let sim = plain_node(1);
    let disk = sim.mount();
    let first = StoppedNode { directories: vec!["/one".into()], ..node(&sim, 1) };
    first.convert(Form::Encrypted, &|_| {}).unwrap();
    let moved = Path::new("/two/t-1/00000000000000000007.log.swap");
    disk.rename(Path::new(SEGMENTS[1]), moved).unwrap();
    // The first sector looks like that of a plain segment.
    let damaged = Path::new(SEGMENTS[0]);
    let mut content = read_file(&*disk, damaged, u64::MAX).unwrap();
    content[..512].fill(2);
    replace_file(&*disk, damaged, content.into()).unwrap();

    assert_eq!(node(&sim, 2).convert(Form::Plain, &|_| {}).unwrap(), 2);
    assert_eq!(read_file(&*disk, damaged, u64::MAX).unwrap(), text(SEGMENTS[0]));
    assert_eq!(read_file(&*disk, moved, u64::MAX).unwrap(), text(SEGMENTS[1]));
}
