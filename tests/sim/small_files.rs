//! The files beside the logs on a broker's disk: indexes, snapshots, manifests and the replica table.

use std::path::{Path, PathBuf};

use millrace_host::disk::read_file;
use millrace_host::disk::sim::SimDisk;

/// More than a file of the simulation ever has.
const FILE_LIMIT: u64 = 1 << 30;

/// Where all brokers keep their logs and the metadata.
const DATA: &str = "/data";

/// The ends of the names of files that a disk may change while the broker does not run.
pub const KINDS: &[&str] = &[
    ".index",
    ".timeindex",
    ".snapshot",
    "/manifest",
    "millrace.replicas",
    // Snapshots of the metadata log.
    ".checkpoint",
];

/// A file with something in it.
pub struct SmallFile {
    /// Where the file is.
    pub path: PathBuf,
    /// What the file holds.
    pub bytes: Vec<u8>,
}

impl SmallFile {
    /// The places of its digits, if it is a text.
    pub fn digits(&self) -> Vec<usize> {
        if !self.bytes.is_ascii() {
            return Vec::new();
        }
        let places = self.bytes.iter().enumerate();
        places.filter(|(_, byte)| byte.is_ascii_digit()).map(|(at, _)| at).collect()
    }
}

/// Indexes, which a broker reads while it runs.
pub fn indexes(disk: &SimDisk) -> Vec<SmallFile> {
    let mut files = of_kind(disk, ".index");
    files.extend(of_kind(disk, ".timeindex"));
    files
}

/// The files whose names end so, in the order of their paths.
pub fn of_kind(disk: &SimDisk, suffix: &str) -> Vec<SmallFile> {
    let disk = disk.mount();
    let mut paths = Vec::new();
    let root = Path::new(DATA);
    for entry in disk.list(root).unwrap_or_default() {
        let path = root.join(&entry.name);
        if entry.is_directory {
            let inner = disk.list(&path).unwrap_or_default().into_iter();
            paths.extend(inner.map(|file| path.join(file.name)));
        } else {
            paths.push(path);
        }
    }
    paths.retain(|path| path.to_string_lossy().ends_with(suffix));
    paths.sort_unstable();
    let files = paths.into_iter().map(|path| {
        let bytes = read_file(&*disk, &path, FILE_LIMIT).unwrap_or_default();
        SmallFile { path, bytes }
    });
    files.filter(|file| !file.bytes.is_empty()).collect()
}
