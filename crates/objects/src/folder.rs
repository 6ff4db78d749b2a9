//! Objects as files below a folder, which several processes may share.
//!
//! A file is written under a name of its own, synced and renamed, so a reader sees it whole or not at
//! all. A crash may leave such a file behind; it is listed, so that its owner can delete it.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use millrace_host::disk::OpenMode;
use millrace_host::{Disk, Host};

use crate::limits::MAX_OBJECTS;
use crate::{Listed, Listing, ObjectError, Objects, TakePage, key};

/// A folder, which need not exist yet. [`Objects::create`] is atomic among the calls of one `Folder`;
/// processes that race for a key must hold [`Folder::lock`].
pub struct Folder {
    host: Host,
    root: PathBuf,
    creating: Arc<tokio::sync::Mutex<()>>,
}

impl Folder {
    /// The folder at an absolute path.
    pub fn new(host: &Host, root: impl Into<PathBuf>) -> Folder {
        Folder { host: host.clone(), root: root.into(), creating: Arc::default() }
    }

    /// Makes the folder and locks its file `lock` until the guard is dropped. This blocks.
    ///
    /// # Errors
    /// `WouldBlock` if another process holds the lock.
    pub fn lock(&self) -> io::Result<Box<dyn Send + Sync>> {
        create_directory(&*self.host.disk, &self.root)?;
        self.host.disk.lock(&self.root.join("lock"))
    }

    /// Runs `work` with the path of a key, on a thread that may wait for the disk.
    async fn run<T: Send + 'static>(
        &self,
        verb: &str,
        key: &str,
        checked: Result<(), ObjectError>,
        work: impl FnOnce(&dyn Disk, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ObjectError> {
        checked.map_err(|error| error.during(verb, &self.name(key)))?;
        let disk = self.host.disk.clone();
        let path = self.root.join(key);
        let done = self.host.tasks.blocking(move || work(&*disk, &path)).await;
        done.map_err(|error| classify(verb, &error).during(verb, &self.name(key)))
    }

    fn temporary_suffix(&self) -> String {
        format!(".{:016x}.tmp", self.host.random.u64())
    }
}

#[async_trait]
impl Objects for Folder {
    async fn put(&self, key: &str, content: Bytes) -> Result<(), ObjectError> {
        let checked = key::check(key).and_then(|()| key::check_size(content.len() as u64));
        let suffix = self.temporary_suffix();
        let depth = depth_of(key);
        let write = move |disk: &dyn Disk, path: &Path| {
            disk.rename(&stage(disk, path, &suffix, content)?, path)?;
            sync_name(disk, path, depth)
        };
        self.run("write", key, checked, write).await
    }

    async fn create(&self, key: &str, content: Bytes) -> Result<bool, ObjectError> {
        let checked = key::check(key).and_then(|()| key::check_size(content.len() as u64));
        let suffix = self.temporary_suffix();
        let stage = move |disk: &dyn Disk, path: &Path| stage(disk, path, &suffix, content);
        let staged = self.run("write", key, checked, stage).await?;
        let turn = self.creating.clone().lock_owned().await;
        let depth = depth_of(key);
        let publish = move |disk: &dyn Disk, path: &Path| {
            let is_ours = publish_unless_taken(disk, &staged, path)?;
            drop(turn);
            sync_name(disk, path, depth).map(|()| is_ours)
        };
        self.run("write", key, Ok(()), publish).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        self.run("read", key, key::check(key), |disk, path| read(disk, path, 0..u64::MAX)).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let checked = key::check(key).and_then(|()| key::check_range(&range));
        self.run("read", key, checked, |disk, path| read(disk, path, range)).await
    }

    async fn list(&self, prefix: &str) -> Result<Listing, ObjectError> {
        let owned = prefix.to_owned();
        let work = move |disk: &dyn Disk, path: &Path| list(disk, path, &owned);
        self.run("list", prefix, key::check_prefix(prefix), work).await
    }

    async fn scan(&self, start: &str, take: &mut TakePage<'_>) -> Result<bool, ObjectError> {
        let prefix = &start[..start.rfind('/').map_or(0, |slash| slash + 1)];
        let owned_prefix = prefix.to_owned();
        let owned_start = start.to_owned();
        let work = move |disk: &dyn Disk, path: &Path| {
            let mut keys = Vec::new();
            walk(disk, path, &owned_prefix, &mut |key, _| {
                keys.extend(key.starts_with(&owned_start).then_some(key));
                check_count(keys.len())
            })?;
            Ok(keys)
        };
        take(self.run("list", prefix, key::check_start(start), work).await?);
        Ok(true)
    }

    async fn folders(&self, prefix: &str) -> Result<BTreeSet<String>, ObjectError> {
        let work = |disk: &dyn Disk, path: &Path| match disk.list(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
            entries => {
                let folders = entries?.into_iter().filter(|entry| entry.is_directory);
                Ok(folders.map(|entry| entry.name).collect())
            }
        };
        self.run("list", prefix, key::check_prefix(prefix), work).await
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        let depth = depth_of(key);
        self.run("delete", key, key::check(key), move |disk, path| delete(disk, path, depth)).await
    }

    fn name(&self, key: &str) -> String {
        self.root.join(key).display().to_string()
    }
}

fn classify(verb: &str, error: &io::Error) -> ObjectError {
    match error.kind() {
        ErrorKind::NotFound if verb == "read" => ObjectError::missing(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            ObjectError::Denied(format!("{error}; check the permissions of the directory"))
        }
        ErrorKind::InvalidData | ErrorKind::NotADirectory | ErrorKind::IsADirectory => {
            ObjectError::Invalid(error.to_string())
        }
        _ => ObjectError::Unavailable(error.to_string()),
    }
}

fn read(disk: &dyn Disk, path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let file = disk.open(path, OpenMode::Read)?;
    let bytes = range.end.min(file.len()?).saturating_sub(range.start);
    key::check_size(bytes).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
    let mut content = vec![0; bytes as usize];
    let read = if bytes == 0 { 0 } else { file.read_at(&mut content, range.start)? };
    content.truncate(read);
    Ok(content.into())
}

/// How many directories lie between the folder and a key's file.
fn depth_of(key: &str) -> usize {
    key.matches('/').count()
}

/// Makes a name durable, with the `depth` directories above it. Another writer may have made one of
/// them, and not have synced it yet.
fn sync_name(disk: &dyn Disk, path: &Path, depth: usize) -> io::Result<()> {
    path.ancestors().take(depth + 1).try_for_each(|name| sync_parent(disk, name))
}

/// Writes and syncs a file beside `path`, and returns its name.
fn stage(disk: &dyn Disk, path: &Path, suffix: &str, content: Bytes) -> io::Result<PathBuf> {
    let mut staged = path.as_os_str().to_owned();
    staged.push(suffix);
    let staged = PathBuf::from(staged);
    let open = || {
        create_directory(disk, parent(path)?)?;
        disk.open(&staged, OpenMode::CreateNew)
    };
    let file = match open() {
        // A deletion has just removed the directory, which was empty.
        Err(error) if error.kind() == ErrorKind::NotFound => open()?,
        file => file?,
    };
    if let Err(error) = file.write_at(&[content], 0).and_then(|()| file.sync_data()) {
        let _ = disk.remove_file(&staged);
        return Err(error);
    }
    Ok(staged)
}

fn publish_unless_taken(disk: &dyn Disk, staged: &Path, path: &Path) -> io::Result<bool> {
    if !disk.exists(path) {
        return disk.rename(staged, path).map(|()| true);
    }
    let is_equal = read(disk, path, 0..u64::MAX)? == read(disk, staged, 0..u64::MAX)?;
    disk.remove_file(staged).map(|()| is_equal)
}

/// The files below a directory whose own key is `prefix`.
fn list(disk: &dyn Disk, path: &Path, prefix: &str) -> io::Result<Listing> {
    let mut listing = Listing::new();
    walk(disk, path, prefix, &mut |key, path| {
        let (bytes, stamp) = match disk.stat(path) {
            // Another process has deleted or renamed the file meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            found => found?,
        };
        let stamp = stamp.map(|time| format!("{}.{:09}", time.as_secs(), time.subsec_nanos()));
        listing.insert(key, Listed { bytes, stamp });
        check_count(listing.len())
    })?;
    Ok(listing)
}

/// Calls `visit` with the key and the path of each file below a directory whose own key is `prefix`.
fn walk(
    disk: &dyn Disk,
    path: &Path,
    prefix: &str,
    visit: &mut dyn FnMut(String, &Path) -> io::Result<()>,
) -> io::Result<()> {
    let entries = match disk.list(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let key = format!("{prefix}{}", entry.name);
        let path = path.join(entry.name);
        if entry.is_directory {
            walk(disk, &path, &format!("{key}/"), visit)?;
        } else {
            visit(key, &path)?;
        }
    }
    Ok(())
}

fn check_count(objects: usize) -> io::Result<()> {
    if objects > MAX_OBJECTS {
        let why = format!("it has more than {MAX_OBJECTS} objects");
        return Err(io::Error::new(ErrorKind::InvalidData, why));
    }
    Ok(())
}

/// Deletes a file durably, and of the `depth` directories above it those that are empty then.
fn delete(disk: &dyn Disk, path: &Path, depth: usize) -> io::Result<()> {
    let deleted = disk.open_directory(parent(path)?).and_then(|directory| {
        disk.remove_file(path)?;
        directory.sync()
    });
    match deleted {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    for directory in path.ancestors().skip(1).take(depth) {
        if disk.remove_empty_directory(directory).is_err() {
            break;
        }
    }
    Ok(())
}

/// Creates a directory and those above it, so that their names survive a power cut.
fn create_directory(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if path.parent().is_none() || disk.exists(path) {
        return Ok(());
    }
    create_directory(disk, parent(path)?)?;
    disk.create_directories(path)?;
    sync_parent(disk, path)
}

fn sync_parent(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    disk.open_directory(parent(path)?)?.sync()
}

fn parent(path: &Path) -> io::Result<&Path> {
    path.parent().ok_or_else(|| ErrorKind::InvalidInput.into())
}
