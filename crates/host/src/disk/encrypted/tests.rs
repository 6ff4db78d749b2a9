//! Encrypted files read as plain ones do, and use no keystream twice.

use bytes::Bytes;

use super::*;
use crate::disk::read_file;
use crate::disk::sim::SimDisk;
use crate::encryption::MasterKeys;

const SEGMENT: &str = "/00000000000000000000.log";

struct Machine {
    sim: SimDisk,
    keys: DirectoryKeys,
    random: Random,
}

impl Machine {
    fn new(seed: u64) -> Machine {
        let sim = SimDisk::new(seed);
        let random = Random::from_seed(seed);
        let text = b"one=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
        let master = MasterKeys::parse(text, random.clone()).unwrap();
        let keys = DirectoryKeys::create(&*sim.mount(), Path::new("/"), &master).unwrap();
        Machine { sim, keys, random }
    }

    /// The disk of a new process.
    fn start(&self) -> EncryptedDisk {
        EncryptedDisk::new(self.sim.mount(), vec![self.keys.clone()], self.random.clone())
    }

    fn stored(&self) -> Vec<u8> {
        content(&*self.sim.mount()).unwrap()
    }
}

fn open(disk: &dyn Disk) -> Arc<dyn DiskFile> {
    disk.open(Path::new(SEGMENT), OpenMode::Create).unwrap()
}

fn content(disk: &dyn Disk) -> io::Result<Vec<u8>> {
    read_file(disk, Path::new(SEGMENT), u64::MAX)
}

fn write(file: &Arc<dyn DiskFile>, text: &[u8], at: u64) -> io::Result<()> {
    file.write_at(&[Bytes::copy_from_slice(text)], at)
}

#[test]
fn any_range_reads_as_it_was_written() {
    let machine = Machine::new(1);
    let disk = machine.start();
    let mut expected = Vec::new();
    for sizes in [&[1][..], &[15, 0, 17], &[300_000, 3], &[100_000; 4], &[16]] {
        let part = |size: &usize| Bytes::from_iter((0..*size).map(|n| (n % 251) as u8));
        let parts: Vec<Bytes> = sizes.iter().map(part).collect();
        open(&disk).write_at(&parts, expected.len() as u64).unwrap();
        expected.extend(parts.concat());
    }
    assert_eq!(machine.stored().len(), HEADER_BYTES as usize + expected.len());
    assert!(!machine.stored().windows(16).any(|found| found == &expected[100..116]));
    assert_eq!(disk.stat(Path::new(SEGMENT)).unwrap().0, expected.len() as u64);
    assert_eq!(content(&machine.start()).unwrap(), expected);
    let file = open(&machine.start());
    for _ in 0..300 {
        let at = machine.random.range(0..expected.len() as u64);
        let mut found = vec![0; machine.random.range(0..70) as usize];
        let count = file.read_at(&mut found, at).unwrap();
        assert_eq!(count, found.len().min(expected.len() - at as usize));
        assert_eq!(found[..count], expected[at as usize..][..count]);
        let cached = file.read_cached(50, at).unwrap_or_default();
        assert!(expected[at as usize..].starts_with(&cached));
    }
}

#[test]
fn a_direct_write_takes_as_many_round_trips_as_in_a_plain_file() {
    let machine = Machine::new(1);
    let disk = machine.start();
    let batches = Vec::from_iter((0..15).map(|number| Bytes::from(vec![number; 200_000])));
    open(&disk).write_uncached(&batches[..5], 0).unwrap();
    assert_eq!(machine.sim.uncached_writes(), 1);
    open(&disk).write_uncached(&batches[5..], 1_000_000).unwrap();
    assert_eq!(machine.sim.uncached_writes(), 2);
    open(&disk).write_uncached(&batches, 3_000_000).unwrap();
    assert_eq!(machine.sim.uncached_writes(), 4, "a piece has at most 2 MiB");
    assert_eq!(content(&disk).unwrap(), batches.concat().repeat(2));
}

#[test]
fn a_file_takes_no_append_after_a_cut_or_a_start() {
    let machine = Machine::new(1);
    let disk = machine.start();
    write(&open(&disk), b"0123456789", 0).unwrap();
    open(&disk).set_len(10).unwrap();
    assert!(open(&disk).takes_appends().unwrap());
    let after_start = open(&machine.start());
    let cut = open(&disk);
    cut.set_len(5).unwrap();
    for file in [after_start, cut, open(&disk)] {
        assert!(!file.takes_appends().unwrap());
        assert!(write(&file, b"other", 5).is_err());
    }
    assert_eq!(content(&disk).unwrap(), b"01234");
    let before = machine.stored();
    write(&open(&disk), b"01234", 0).unwrap();
    assert_ne!(machine.stored()[HEADER_BYTES as usize..], before[HEADER_BYTES as usize..]);
}

#[test]
fn a_write_that_found_the_disk_full_is_repeated_with_the_same_bytes_only() {
    let machine = Machine::new(1);
    let disk = machine.start();
    let file = open(&disk);
    machine.sim.set_capacity(machine.sim.used() + 100);
    assert!(write(&file, b"01", 0).is_err());
    assert_eq!(open(&disk).len().unwrap(), 0);
    machine.sim.set_capacity(machine.sim.used() - 100 + HEADER_BYTES + 5);
    write(&file, b"01", 0).unwrap();
    assert!(write(&file, b"23456789", 2).is_err());
    machine.sim.set_capacity(u64::MAX);
    for handle in [&file, &open(&disk)] {
        assert!(write(handle, b"2x456789", 2).is_err());
    }
    write(&file, b"23456789", 2).unwrap();
    assert_eq!(content(&disk).unwrap(), b"0123456789");
}

#[test]
fn one_copy_of_the_header_is_enough_and_none_is_damage() {
    let machine = Machine::new(1);
    write(&open(&machine.start()), b"text", 0).unwrap();
    let flip = |position| machine.sim.flip_bit(Path::new(SEGMENT), position).unwrap();
    for position in 0..HEADER_BYTES {
        flip(position);
        assert_eq!(content(&machine.start()).unwrap(), b"text");
        flip(position);
    }
    for position in 0..64 {
        [position, 2048 + position].into_iter().for_each(flip);
        let error = content(&machine.start()).unwrap_err();
        assert_eq!(UnreadableHeader::of(&error), Some(UnreadableHeader::Damaged));
        [position, 2048 + position].into_iter().for_each(flip);
    }
    write(&open(&*machine.sim.mount()), &[0; 512], 0).unwrap();
    assert_eq!(content(&machine.start()).unwrap(), b"text");
}

#[test]
fn a_plain_file_stays_readable_whatever_its_records_hold() {
    let other = Machine::new(2);
    write(&open(&other.start()), b"text", 0).unwrap();
    let machine = Machine::new(1);
    let mut plain = other.stored();
    write(&open(&*machine.sim.mount()), &plain, 0).unwrap();
    let error = content(&machine.start()).unwrap_err();
    assert_eq!(UnreadableHeader::of(&error), Some(UnreadableHeader::ForeignKey));
    // A batch whose record is a copy of an encrypted file.
    plain[..64].fill(0);
    plain[16] = 2;
    write(&open(&*machine.sim.mount()), &plain, 0).unwrap();
    assert_eq!(content(&machine.start()).unwrap(), plain);
    let file = open(&machine.start());
    assert!(!file.takes_appends().unwrap());
    assert!(write(&file, b"more", plain.len() as u64).is_err());
}

#[test]
fn only_files_with_keys_or_values_are_encrypted() {
    let name = |suffix| format!("00000000000000000042{suffix}");
    for suffix in [".log", ".log.cleaned", ".log.swap", ".keyindex", ".keyindex.tmp"] {
        assert!(is_encrypted_name(&name(suffix)), "{suffix}");
    }
    for other in [name(".index"), name(".snapshot"), name(".entries"), "3-1.log".to_owned()] {
        assert!(!is_encrypted_name(&other), "{other}");
    }
}

#[test]
fn kept_ciphertext_is_what_the_file_stores_and_is_refused_where_a_write_is() {
    let machine = Machine::new(1);
    let file = open(&machine.start());
    write(&file, b"first", 0).unwrap();
    let parts = [Bytes::from_static(b" and "), Bytes::from_static(b"second")];
    let kept = file.write_keeping_ciphertext(&parts, 5).unwrap();
    assert_eq!(kept.bytes, machine.stored()[HEADER_BYTES as usize + 5..]);
    assert_eq!(kept.keystream.to_be_bytes(), machine.stored()[24..32], "the salt begins there");
    assert!(file.write_keeping_ciphertext(&[Bytes::from_static(b"other")], 5).is_err());

    let later = open(&machine.start());
    assert!(later.write_keeping_ciphertext(&parts, 16).is_err());
    assert_eq!(later.below_encryption().unwrap().unwrap().keystream, kept.keystream);
    write(&later, b"first", 0).unwrap();
    assert_ne!(later.below_encryption().unwrap().unwrap().keystream, kept.keystream);
}
