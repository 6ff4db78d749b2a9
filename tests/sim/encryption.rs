//! Seeds with encryption at rest: their keys, and the disk through which checkers read segments.
//!
//! Keys rotate twice in a run. In a third of the seeds the brokers begin without keys, and get them at
//! their next start. Before a start, a disk may damage one file `keys` and one copy of a header.

pub mod watched_disk;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use millrace_host::disk::encrypted::{EncryptedDisk, HEADER_BYTES, is_encrypted};
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{OpenMode, read_file};
use millrace_host::encryption::{DirectoryKeys, KEYS_FILES, KeysFileError, MasterKeys};
use millrace_host::{Disk, Mutex, Random};

use crate::cluster::CHURN_DIRECTORIES;
use crate::machine::SharedClock;
use crate::plan::{Feature, Plan};
use crate::small_files;
use crate::trace::event;
use watched_disk::{WatchedDisk, Writes};

/// `millrace.encryption.key.file`. It is on no disk that has faults.
const KEY_FILE: &str = "/master-keys";

/// The master keys, the newest first.
const MASTER_KEYS: [&str; 3] = [
    "three=QEFCQ0RFRkdISUpLTE1OT1BRUlNUVVZXWFlaW1xdXl8=",
    "two=ICEiIyQlJicoKSorLC0uLzAxMjM0NTY3ODk6Ozw9Pj8=",
    "one=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=",
];

/// How long a master key is the current one.
const ROTATION: Duration = Duration::from_secs(3);

/// In a seed that begins without keys, processes have them from this time on.
const SWITCHED_ON: Duration = Duration::from_millis(100);

/// Bytes of one copy of a header, and where the second one is.
const HEADER_COPY: (usize, usize) = (64, 2048);

/// More reads than one fault makes fail.
const READ_ATTEMPTS: usize = 4;

/// All master keys of any time of a run.
pub fn all_keys() -> MasterKeys {
    let text = MASTER_KEYS.join("\n");
    MasterKeys::parse(text.as_bytes(), Random::from_seed(0)).expect("the keys above are valid")
}

/// The encryption of one run.
#[derive(Clone)]
pub struct Encryption {
    clock: SharedClock,
    random: Random,
    /// Whether the first processes have no keys.
    pub begins_plain: bool,
    /// What all processes have written.
    pub writes: Arc<Mutex<Writes>>,
}

impl Encryption {
    /// The encryption of a run, if it has any.
    pub fn of(plan: Plan, clock: &SharedClock) -> Option<Encryption> {
        plan.has(Feature::Encryption).then(|| Encryption {
            clock: clock.clone(),
            random: Random::from_seed(plan.seed.rotate_left(29)),
            begins_plain: plan.has(Feature::PlainStart),
            writes: Arc::default(),
        })
    }

    fn is_on(&self) -> bool {
        !self.begins_plain || self.clock.now() >= SWITCHED_ON
    }

    /// The properties of a process that starts now.
    pub fn properties(&self) -> String {
        if !self.is_on() {
            return String::new();
        }
        format!("millrace.encryption.key.file={KEY_FILE}\nmillrace.encryption.key.refresh.ms=400\n")
    }

    /// The disk of a process that starts now: it has the file of keys, and its writes are watched.
    pub fn around(&self, disk: Arc<dyn Disk>, broker: i32) -> Arc<dyn Disk> {
        let clock = self.clock.clone();
        // As an operator must, each key is given to all brokers long before it is the first one.
        let key_file = move || {
            let rotations = (clock.now().as_millis() / ROTATION.as_millis()).min(2) as usize;
            let mut lines = MASTER_KEYS;
            lines.swap(0, 2 - rotations);
            lines.join("\n")
        };
        let writes = self.writes.clone();
        Arc::new(WatchedDisk::new(disk, broker, self.is_on(), Box::new(key_file), writes))
    }

    /// Damages one of two equal copies now and then, on a disk where nothing runs.
    pub fn rot(&self, disk: &SimDisk, broker: i32) {
        let flip = |path: &Path, positions: Range<usize>| {
            let position = self.random.range(positions.start as u64..positions.end as u64);
            if disk.flip_bit(path, position).is_ok() {
                event!("the disk of broker {broker} changed byte {position} of {}", path.display());
            }
        };
        let paths = KEYS_FILES.map(|name| Path::new(CHURN_DIRECTORIES[0]).join(name));
        let contents = paths.each_ref().map(|path| read_file(&*disk.mount(), path, u64::MAX).ok());
        let [Some(first), Some(copy)] = contents else { return };
        let chosen = self.random.range(0..2) as usize;
        if first == copy && self.random.range(0..3) == 0 {
            flip(&paths[chosen], 0..first.len());
        }
        let (length, second) = HEADER_COPY;
        let mut segments = small_files::of_kind(disk, ".log");
        segments.retain(|file| {
            file.bytes[0] == 0x89
                && file.bytes.get(..length) == file.bytes.get(second..second + length)
        });
        if !segments.is_empty() {
            let file = &segments[self.random.range(0..segments.len() as u64) as usize];
            flip(&file.path, chosen * second..chosen * second + length);
        }
    }
}

/// A broker's disk with its segments decrypted, for checkers. Without keys it is the disk as it is.
pub fn decrypted(disk: &SimDisk) -> Arc<dyn Disk> {
    let disk = disk.mount();
    let read = |directory: PathBuf| {
        let mut attempts =
            (0..READ_ATTEMPTS).map(|_| DirectoryKeys::read(&*disk, &directory, &all_keys()));
        attempts.find(|keys| !matches!(keys, Err(KeysFileError::Disk(_))))?.ok()
    };
    let directories = CHURN_DIRECTORIES.map(PathBuf::from).into_iter();
    let encrypted = directories.filter(|directory| DirectoryKeys::exist(&*disk, directory));
    let keys = Vec::from_iter(encrypted.filter_map(read));
    if keys.is_empty() {
        disk
    } else {
        Arc::new(EncryptedDisk::new(disk, keys, Random::from_seed(0)))
    }
}

/// The bytes that a segment's file has before its first batch.
pub fn header_bytes(disk: &SimDisk, segment: &Path) -> Option<u64> {
    let disk = disk.mount();
    if !DirectoryKeys::exist(&*disk, segment.ancestors().nth(2)?) {
        return Some(0);
    }
    let file = disk.open(segment, OpenMode::Read).ok()?;
    Some(if is_encrypted(&*file).ok()? { HEADER_BYTES } else { 0 })
}
