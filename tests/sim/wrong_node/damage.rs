//! What happens to the files of the wrong node. Victims are chosen among whatever the disk has, by the
//! shape of their names. So a new kind of file is a victim from its first day on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Disk;
use millrace_host::disk::{OpenMode, read_file};
use millrace_protocol::batch;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::plan::{Plan, one_of};
use crate::trace::event;

/// The only log directory.
pub const DATA: &str = "/data";
/// The folder of the metadata log.
const METADATA: &str = "/data/__millrace_metadata";
/// The files that formatting writes. Without them a node may refuse to start.
const IDENTITY: [&str; 2] = ["/data/meta.properties", "/data/bootstrap.properties"];
/// More than a file of the simulation ever has.
const FILE_LIMIT: u64 = 1 << 30;
/// How often victims are drawn before a strike is given up, because it would change nothing.
const DRAWS: usize = 20;
/// Why no call of the disk fails here.
const SOUND: &str = "the disk has no fault of its own";

/// What happens to a file or folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It becomes what it was in a copy of the disk.
    Older,
    /// It gets the files of a copy of the disk, and keeps those that the copy lacks.
    CopiedOver,
    /// It is removed.
    Missing,
    /// It loses its end.
    Cut,
    /// One of its bits flips.
    Flipped,
}

/// What a strike has hit besides logs.
#[derive(Clone, Copy, Debug)]
pub struct Harm {
    pub to_metadata: bool,
    pub to_identity: bool,
}

/// All that a folder holds, at any depth: files with their bytes, and folders with `None`.
pub type Tree = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// Damages one disk.
pub struct Vandal {
    /// A line for each strike so far.
    pub done: Vec<String>,
    most: usize,
    plan: Plan,
    copies: Vec<(Duration, Tree)>,
    rng: StdRng,
}

/// Reads all that a folder holds.
pub fn read_tree(disk: &dyn Disk, folder: &Path) -> Tree {
    let mut tree = Tree::new();
    for entry in disk.list(folder).unwrap_or_default() {
        let path = folder.join(&entry.name);
        if entry.is_directory {
            tree.extend(read_tree(disk, &path));
        }
        let read = || read_file(disk, &path, FILE_LIMIT).expect(SOUND);
        let bytes = (!entry.is_directory).then(read);
        tree.insert(path, bytes);
    }
    tree
}

impl Vandal {
    /// It strikes `most` times at most.
    pub fn new(plan: &Plan, seed: u64, most: usize) -> Vandal {
        let rng = StdRng::seed_from_u64(seed);
        Vandal { done: Vec::new(), most, plan: plan.clone(), copies: Vec::new(), rng }
    }

    /// Keeps a copy of the disk, as a snapshot of a volume does.
    pub fn copy(&mut self, disk: &dyn Disk, now: Duration) {
        event!("the disk of broker {} is copied", self.plan.wrong);
        self.copies.push((now, self.victims_on(disk)));
    }

    /// Damages some files. `situation` says what the node does, for the report.
    pub fn strike(&mut self, disk: &dyn Disk, situation: &str) -> Option<Harm> {
        if self.done.len() >= self.most {
            return None;
        }
        let before = self.victims_on(disk);
        let (after, what) = (0..DRAWS).find_map(|_| self.draw(&before))?;
        Some(self.apply(disk, &before, &after, &format!("({situation}): {what}")))
    }

    /// Replaces the whole directory of the stopped node by the latest copy, or lays that copy over it.
    pub fn restore_latest_copy(&mut self, disk: &dyn Disk) {
        let has_strikes_left = self.done.len() < self.most;
        let Some((time, copy)) = self.copies.last().filter(|_| has_strikes_left).cloned() else {
            return;
        };
        let before = self.victims_on(disk);
        let change = one_of(&mut self.rng, &[Change::Older, Change::CopiedOver]);
        let mut after = if change == Change::Older { Tree::new() } else { before.clone() };
        after.extend(copy);
        self.apply(
            disk,
            &before,
            &after,
            &format!("(restored): {change:?} {DATA}, as at {time:?}"),
        );
    }

    fn apply(&mut self, disk: &dyn Disk, before: &Tree, after: &Tree, what: &str) -> Harm {
        let paths = BTreeSet::from_iter(before.keys().chain(after.keys()));
        let changed = paths.into_iter().filter(|path| before.get(*path) != after.get(*path));
        let changed = Vec::from_iter(changed);
        // A process that has a file open notices a change in place, but not a new file of that name.
        let in_place = self.rng.random_ratio(2, 3);
        changed.iter().for_each(|path| put(disk, path, after.get(*path), in_place));
        let line = format!("damage to broker {} {what}", self.plan.wrong);
        event!("{line}");
        self.done.push(line);
        Harm {
            to_metadata: changed.iter().any(|path| path.starts_with(METADATA)),
            to_identity: changed.iter().any(|path| is_identity(path)),
        }
    }

    fn victims_on(&self, disk: &dyn Disk) -> Tree {
        let mut tree = read_tree(disk, Path::new(DATA));
        tree.retain(|path, _| self.plan.hits_metadata || !path.starts_with(METADATA));
        tree.retain(|path, _| self.plan.hits_identity || !is_identity(path));
        tree
    }

    /// The tree after some damage, and that damage in words. `None` if the draw changes nothing.
    fn draw(&mut self, before: &Tree) -> Option<(Tree, String)> {
        let rng = &mut self.rng;
        let mut after = before.clone();
        let change = one_of(rng, &self.plan.changes);
        let mut words = Vec::new();
        if change == Change::CopiedOver {
            let (time, old) = self.copies.choose(rng)?;
            let folders = Vec::from_iter(old.keys().filter(|path| old[*path].is_none()));
            let victim =
                if rng.random_ratio(1, 3) { Path::new(DATA) } else { folders.choose(rng)? };
            after.extend(old.clone().into_iter().filter(|(path, _)| path.starts_with(victim)));
            words.push(format!("{}, from a copy at {time:?}", victim.display()));
        } else if let Change::Older | Change::Missing = change {
            let nothing = (Duration::ZERO, Tree::new());
            let (time, old) =
                if change == Change::Older { self.copies.choose(rng)? } else { &nothing };
            let mut both = old.clone();
            both.extend(before.clone());
            both.retain(|path, bytes| bytes.is_none() || old.get(path) != before.get(path));
            for victim in choose_victims(&both, true, rng)? {
                after.retain(|path, _| !path.starts_with(&victim));
                let restored = old.iter().filter(|(path, _)| path.starts_with(&victim));
                after.extend(restored.map(|(path, bytes)| (path.clone(), bytes.clone())));
                words.push(victim.display().to_string());
            }
            words.extend((change == Change::Older).then(|| format!("as at {time:?}")));
        } else {
            let mut files = before.clone();
            files.retain(|_, bytes| bytes.as_ref().is_some_and(|bytes| !bytes.is_empty()));
            for victim in choose_victims(&files, false, rng)? {
                let bytes = after.get_mut(&victim)?.as_mut()?;
                let how = if change == Change::Cut { cut(bytes, rng) } else { flip(bytes, rng) };
                words.push(format!("{} {how}", victim.display()));
            }
        }
        (after != *before).then(|| (after, format!("{change:?} {}", words.join(", "))))
    }
}

fn is_identity(path: &Path) -> bool {
    IDENTITY.iter().any(|identity| path == Path::new(identity))
}

/// The name of a file without its numbers and checksums: all segments have one shape, and all indexes another.
fn shape(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_number = |word: &str| word.chars().all(|letter| letter.is_ascii_hexdigit());
    let words = name.split('.').map(|word| if is_number(word) { "" } else { word });
    Vec::from_iter(words).join(".").replace(|letter: char| letter.is_ascii_digit(), "")
}

/// The whole directory, a folder, or some files.
fn choose_victims(tree: &Tree, takes_folders: bool, rng: &mut StdRng) -> Option<Vec<PathBuf>> {
    let paths = |is_file: bool| {
        let entries = tree.iter().filter(|(_, bytes)| bytes.is_some() == is_file);
        Vec::from_iter(entries.map(|(path, _)| path.clone()))
    };
    let mut files = paths(true);
    let shapes = Vec::from_iter(BTreeSet::from_iter(files.iter().map(|path| shape(path))));
    // Rare shapes are as likely as frequent ones, but segments matter most.
    let drawn = if rng.random_ratio(1, 3) { ".log" } else { shapes.choose(rng)? };
    let mut alike = files.clone();
    alike.retain(|path| shape(path) == drawn);
    let one = alike.choose(rng)?.clone();
    let mut siblings = alike.clone();
    siblings.retain(|path| path.parent() == one.parent());
    match rng.random_range(if takes_folders { 0..13 } else { 3..11 }) {
        0 => Some(vec![PathBuf::from(DATA)]),
        1..3 => Some(vec![paths(false).choose(rng)?.clone()]),
        3..5 => Some(vec![one]),
        5..8 => siblings.pop().map(|last| vec![last]),
        8 => Some(alike),
        9 => {
            let share = one_of(rng, &[0.05, 0.3]);
            files.retain(|_| rng.random_bool(share));
            Some(files)
        }
        12 => {
            // A copy into one folder was interrupted, at any place and in either order.
            files.retain(|path| path.parent() == one.parent());
            let later = files.split_off(rng.random_range(0..files.len()));
            Some(if rng.random() { files } else { later })
        }
        _ => {
            // The first or the last files of a series, perhaps with the files that are named after them.
            let count = rng.random_range(1..=siblings.len());
            let skipped = if rng.random_ratio(2, 3) { 0 } else { siblings.len() - count };
            let series = &siblings[skipped..skipped + count];
            let has_companions = takes_folders && rng.random();
            let belongs = |path: &PathBuf, member: &PathBuf| {
                path == member
                    || (has_companions && path.with_extension("") == member.with_extension(""))
            };
            files.retain(|path| series.iter().any(|member| belongs(path, member)));
            Some(files)
        }
    }
}

/// Where the batches of a file begin, if it has any.
fn batch_starts(bytes: &[u8]) -> Vec<usize> {
    let batches = batch::batches(bytes).map_while(Result::ok);
    let sizes = batches.filter(|raw| raw.header().is_ok()).map(|raw| raw.bytes.len());
    sizes.scan(0, |next, size| Some(std::mem::replace(next, *next + size))).collect()
}

fn cut(bytes: &mut Vec<u8>, rng: &mut StdRng) -> String {
    let before = bytes.len();
    let length = match rng.random_range(0..6) {
        0 => 0,
        1..3 => {
            batch_starts(bytes).choose(rng).copied().unwrap_or_else(|| rng.random_range(0..before))
        }
        // A text that has lost only a digit may still be valid.
        _ if bytes.is_ascii() && rng.random_ratio(2, 3) => {
            bytes.trim_ascii_end().len().saturating_sub(rng.random_range(0..3))
        }
        _ => before.saturating_sub(rng.random_range(1..32)),
    };
    bytes.truncate(length);
    format!("from {before} to {length} bytes")
}

fn flip(bytes: &mut [u8], rng: &mut StdRng) -> String {
    let starts = batch_starts(bytes);
    let start = if rng.random_ratio(2, 3) { starts.last() } else { starts.choose(rng) };
    let (at, place) = match start {
        Some(start) if rng.random_ratio(4, 5) => {
            // No checksum covers the first 16 bytes. A small change of a number is the hardest to see.
            let anywhere = [rng.random_range(0..16), rng.random_range(0..batch::HEADER_BYTES)];
            let byte = one_of(rng, &[7, 7, 15, 15, anywhere[0], anywhere[0], anywhere[1]]);
            let which = if Some(start) == starts.last() { "the last" } else { "a" };
            (start + byte, format!(" (byte {byte} of {which} batch)"))
        }
        _ if rng.random() => (bytes.len().saturating_sub(rng.random_range(1..32)), String::new()),
        _ => (rng.random_range(0..bytes.len()), String::new()),
    };
    let bits = one_of(rng, &[3, 8]);
    let was = bytes[at];
    bytes[at] ^= 1 << rng.random_range(0..bits);
    format!("at {at}{place} from {was} to {}", bytes[at])
}

/// Makes a path what a tree has there: nothing, a folder or a file.
fn put(disk: &dyn Disk, path: &Path, wanted: Option<&Option<Vec<u8>>>, in_place: bool) {
    let remove = || {
        if disk.exists(path) {
            disk.remove_file(path).or_else(|_| disk.remove_directory(path)).expect(SOUND);
        }
    };
    match wanted {
        None => remove(),
        Some(None) => disk.create_directories(path).expect(SOUND),
        Some(Some(bytes)) => {
            if !in_place {
                remove();
            }
            disk.create_directories(path.parent().expect("a file is in a folder")).expect(SOUND);
            let file = disk.open(path, OpenMode::Create).expect(SOUND);
            file.write_at(&[Bytes::copy_from_slice(bytes)], 0).expect(SOUND);
            file.set_len(bytes.len() as u64).expect(SOUND);
        }
    }
}
