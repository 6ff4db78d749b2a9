//! The kinds of damage to the directory of a node that does not run.

use std::fs;
use std::path::{Path, PathBuf};

use millrace_testkit::batch::at;

const TABLE: &str = "millrace.replicas";
const RUNS: &str = "millrace.runs";
const MANIFEST: &str = "manifest";
/// What a node needs to be itself and to vote.
const IDENTITY_AND_METADATA: [&str; 3] = ["meta.properties", "__millrace_metadata", "bootstrap"];
/// The last bytes of a batch's base offset and of its leader epoch.
const OFFSET_END: usize = 7;
const EPOCH_END: usize = 15;

/// Damage to a log directory. What is old comes from a copy of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// Each partition of `kept` gets one of [`OF_FOLDER`], and `remade` the folder of its predecessor.
    EachFolder,
    OldDisk,
    /// All is old but the identity and the metadata.
    OldLogs,
    /// All is gone but the identity and the metadata.
    LostLogs,
    OldTable,
    LostTable,
    CutTable,
    OldTableAndRuns,
    LostTableAndRuns,
}

/// The kinds that need a cluster of their own.
pub const OF_DIRECTORY: [Damage; 8] = [
    Damage::OldDisk,
    Damage::OldLogs,
    Damage::LostLogs,
    Damage::OldTable,
    Damage::LostTable,
    Damage::CutTable,
    Damage::OldTableAndRuns,
    Damage::LostTableAndRuns,
];

/// Damage to the folder of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FolderDamage {
    Nothing,
    OldFolder,
    OldManifest,
    /// The first segment is that of the predecessor of `remade`.
    ForeignSegment,
    LostFolder,
    LostManifest,
    LostFirstSegments,
    LostMiddleSegment,
    LostLastSegments,
    CutManifest,
    CutFirstSegment,
    CutLastSegment,
    LoweredLastEpoch,
    RaisedLastEpoch,
    RaisedLastOffset,
    FlippedEarlierEpoch,
    FlippedEarlierOffset,
    FlippedLastPayload,
    FlippedEarlierPayload,
}

/// The damage of each partition, by its index.
pub const OF_FOLDER: [FolderDamage; 19] = [
    FolderDamage::Nothing,
    FolderDamage::OldFolder,
    FolderDamage::OldManifest,
    FolderDamage::ForeignSegment,
    FolderDamage::LostFolder,
    FolderDamage::LostManifest,
    FolderDamage::LostFirstSegments,
    FolderDamage::LostMiddleSegment,
    FolderDamage::LostLastSegments,
    FolderDamage::CutManifest,
    FolderDamage::CutFirstSegment,
    FolderDamage::CutLastSegment,
    FolderDamage::LoweredLastEpoch,
    FolderDamage::RaisedLastEpoch,
    FolderDamage::RaisedLastOffset,
    FolderDamage::FlippedEarlierEpoch,
    FolderDamage::FlippedEarlierOffset,
    FolderDamage::FlippedLastPayload,
    FolderDamage::FlippedEarlierPayload,
];

impl Damage {
    /// Damages the directory `data`, of which `old` is an earlier copy.
    pub fn apply(self, data: &Path, old: &Path) {
        let is_hit = |name: &str| match self {
            Damage::OldLogs | Damage::LostLogs => {
                !IDENTITY_AND_METADATA.iter().any(|spared| name.contains(spared))
            }
            Damage::OldTable | Damage::LostTable => name == TABLE,
            Damage::OldTableAndRuns | Damage::LostTableAndRuns => name == TABLE || name == RUNS,
            _ => true,
        };
        let hit = |folder: &Path| names(folder).into_iter().filter(|name| is_hit(name));
        match self {
            Damage::EachFolder => {
                for (index, kind) in OF_FOLDER.into_iter().enumerate() {
                    let name = format!("kept-{index}");
                    kind.apply(&data.join(&name), &old.join(&name));
                }
                FolderDamage::OldFolder.apply(&data.join("remade-0"), &old.join("remade-0"));
            }
            Damage::CutTable => cut(&data.join(TABLE), 20),
            Damage::LostLogs | Damage::LostTable | Damage::LostTableAndRuns => {
                hit(data).for_each(|name| remove(&data.join(name)));
            }
            Damage::OldDisk | Damage::OldLogs | Damage::OldTable | Damage::OldTableAndRuns => {
                hit(data).for_each(|name| remove(&data.join(name)));
                hit(old).for_each(|name| copy(&old.join(&name), &data.join(&name)));
            }
        }
    }
}

impl FolderDamage {
    fn apply(self, folder: &Path, old: &Path) {
        let segments = segments(folder);
        let count = segments.len();
        let last = &segments[count - 1];
        let middle = &segments[count / 2];
        let manifest = folder.join(MANIFEST);
        match self {
            FolderDamage::Nothing => {}
            FolderDamage::OldFolder => {
                remove(folder);
                copy(old, folder);
            }
            FolderDamage::OldManifest => copy(&old.join(MANIFEST), &manifest),
            FolderDamage::ForeignSegment => {
                copy(&self::segments(&old.with_file_name("remade-0"))[0], &segments[0]);
            }
            FolderDamage::LostFolder => remove(folder),
            FolderDamage::LostManifest => remove(&manifest),
            FolderDamage::LostFirstSegments => remove_segments(&segments[..count - 1]),
            FolderDamage::LostMiddleSegment => remove_segments(&segments[count / 2..=count / 2]),
            FolderDamage::LostLastSegments => remove_segments(&segments[count / 2..]),
            FolderDamage::CutManifest => cut(&manifest, 2),
            FolderDamage::CutFirstSegment => cut(&segments[0], 10),
            FolderDamage::CutLastSegment => cut(last, 10),
            FolderDamage::LoweredLastEpoch => change_last_batch(last, |batch| {
                batch[EPOCH_END] ^= 1 << batch[EPOCH_END].ilog2();
            }),
            FolderDamage::RaisedLastEpoch => {
                change_last_batch(last, |batch| batch[EPOCH_END - 2] ^= 1)
            }
            FolderDamage::RaisedLastOffset => change_last_batch(last, |batch| {
                batch[OFFSET_END] ^= 1 << batch[OFFSET_END].trailing_ones();
            }),
            FolderDamage::FlippedEarlierEpoch => {
                change_last_batch(middle, |batch| batch[EPOCH_END] ^= 1)
            }
            FolderDamage::FlippedEarlierOffset => {
                change_last_batch(middle, |batch| batch[OFFSET_END] ^= 1)
            }
            FolderDamage::FlippedLastPayload => {
                change_last_batch(last, |batch| batch[at::RECORDS + 6] ^= 1)
            }
            FolderDamage::FlippedEarlierPayload => {
                change_last_batch(middle, |batch| batch[at::RECORDS + 6] ^= 1);
            }
        }
    }
}

/// Copies a file, or a folder with all that it holds.
pub fn copy(from: &Path, to: &Path) {
    if from.is_dir() {
        fs::create_dir_all(to).expect("the folder can be made");
        names(from).iter().for_each(|name| copy(&from.join(name), &to.join(name)));
    } else if let Err(error) = fs::copy(from, to) {
        // The file may be a temporary one that was just renamed, or may not be written yet.
        assert!(!from.exists(), "copying {}: {error}", from.display());
    }
}

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).expect("the folder exists").flatten();
    let mut names = Vec::from_iter(entries.map(|entry| entry.file_name().to_string_lossy().into()));
    names.sort();
    names
}

/// The segments that have batches, in order.
fn segments(folder: &Path) -> Vec<PathBuf> {
    let logs = names(folder).into_iter().filter(|name| name.ends_with(".log"));
    let paths = logs.map(|name| folder.join(name));
    paths.filter(|path| path.metadata().is_ok_and(|file| file.len() > 0)).collect()
}

fn remove(path: &Path) {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    removed.unwrap_or_else(|error| panic!("removing {}: {error}", path.display()));
}

/// Removes segments with their indexes.
fn remove_segments(segments: &[PathBuf]) {
    let files = segments
        .iter()
        .flat_map(|log| ["log", "index", "timeindex"].map(|end| log.with_extension(end)));
    files.filter(|path| path.exists()).for_each(|path| remove(&path));
}

fn change(path: &Path, edit: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    edit(&mut bytes);
    fs::write(path, bytes).expect("the file can be written");
}

fn cut(path: &Path, lost: usize) {
    change(path, |bytes| bytes.truncate(bytes.len() - lost));
}

fn change_last_batch(segment: &Path, edit: impl FnOnce(&mut [u8])) {
    change(segment, |bytes| {
        let batches = millrace_protocol::batch::batches(bytes).map_while(Result::ok);
        let sizes = Vec::from_iter(batches.map(|batch| batch.bytes.len()));
        let start: usize = sizes[..sizes.len() - 1].iter().sum();
        edit(&mut bytes[start..]);
    });
}
