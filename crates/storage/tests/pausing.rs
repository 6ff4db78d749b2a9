//! A disk that holds one thread before a chosen call, so that a test can act between any two calls.

use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use bytes::Bytes;
use millrace_host::disk::{DirectoryEntry, OpenMode, Space};
use millrace_host::{Disk, DiskDirectory, DiskFile};

/// Decides which call waits.
#[derive(Default)]
pub struct Pause {
    state: Mutex<State>,
    released: Condvar,
}

#[derive(Default)]
enum State {
    #[default]
    Off,
    /// So many calls pass first. Only calls count whose thread name or path contains the text.
    Counting(String, u32),
    /// The next sync of a folder that fails is held before it returns.
    AwaitingFailure,
    Holding(Call),
}

#[derive(Clone, Copy)]
enum Call {
    FolderSync,
    Other,
}

impl Pause {
    /// Holds the call that follows `passing` others of this thread, or with this text in the path.
    /// A call that is held goes on.
    pub fn hold_after(&self, thread_or_path: &str, passing: u32) {
        *self.state.lock().unwrap() = State::Counting(thread_or_path.to_owned(), passing);
        self.released.notify_all();
    }

    /// Holds the next sync of a folder that fails, before its caller learns of that. A call that is held goes on.
    pub fn hold_failed_folder_sync(&self) {
        *self.state.lock().unwrap() = State::AwaitingFailure;
        self.released.notify_all();
    }

    pub fn is_holding(&self) -> bool {
        matches!(*self.state.lock().unwrap(), State::Holding(_))
    }

    pub fn is_holding_folder_sync(&self) -> bool {
        matches!(*self.state.lock().unwrap(), State::Holding(Call::FolderSync))
    }

    pub fn release(&self) {
        *self.state.lock().unwrap() = State::Off;
        self.released.notify_all();
    }

    fn pass(&self, path: &Path, call: Call) {
        let mut state = self.state.lock().unwrap();
        let State::Counting(text, left) = &mut *state else { return };
        let is_thread = std::thread::current().name() == Some(text);
        if !is_thread && !path.to_string_lossy().contains(text.as_str()) {
            return;
        }
        if *left > 0 {
            *left -= 1;
            return;
        }
        self.hold(state, call);
    }

    fn pass_failed_folder_sync(&self) {
        let state = self.state.lock().unwrap();
        if matches!(*state, State::AwaitingFailure) {
            self.hold(state, Call::FolderSync);
        }
    }

    fn hold(&self, mut state: MutexGuard<'_, State>, call: Call) {
        *state = State::Holding(call);
        drop(self.released.wait_while(state, |state| matches!(state, State::Holding(_))));
    }
}

/// A disk, a file or a directory whose calls can be held.
pub struct Pausing<T: ?Sized> {
    inner: Arc<T>,
    pause: Arc<Pause>,
    path: Box<Path>,
}

pub fn pausing(disk: Arc<dyn Disk>, pause: &Arc<Pause>) -> Arc<dyn Disk> {
    Arc::new(Pausing { inner: disk, pause: pause.clone(), path: Path::new("").into() })
}

impl<T: ?Sized> Pausing<T> {
    fn at(&self, path: &Path) -> &T {
        self.pause.pass(path, Call::Other);
        &self.inner
    }

    fn call(&self) -> &T {
        self.at(&self.path)
    }

    fn wrap<U: ?Sized>(&self, inner: Arc<U>, path: &Path) -> Arc<Pausing<U>> {
        // The caller can also be held with a handle that it has not used or cached yet.
        self.pause.pass(path, Call::Other);
        Arc::new(Pausing { inner, pause: self.pause.clone(), path: path.into() })
    }
}

impl Disk for Pausing<dyn Disk> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.wrap(self.at(path).open(path, mode)?, path))
    }
    fn open_directory(&self, path: &Path) -> io::Result<Arc<dyn DiskDirectory>> {
        Ok(self.wrap(self.at(path).open_directory(path)?, path))
    }
    fn create_directories(&self, path: &Path) -> io::Result<()> {
        self.at(path).create_directories(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.at(path).list(path)
    }
    fn exists(&self, path: &Path) -> bool {
        self.at(path).exists(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.at(from).rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.at(path).remove_file(path)
    }
    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        self.at(path).remove_directory(path)
    }
    fn space(&self, path: &Path) -> io::Result<Space> {
        self.inner.space(path)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.inner.lock(path)
    }
}

impl DiskFile for Pausing<dyn DiskFile> {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.call().read_at(buf, offset)
    }
    fn read_at_nowait(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buf, offset)
    }
    fn write_at(&self, bufs: &[Bytes], offset: u64) -> io::Result<()> {
        self.call().write_at(bufs, offset)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.call().sync_data()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.call().set_len(len)
    }
    fn len(&self) -> io::Result<u64> {
        self.call().len()
    }
}

impl DiskDirectory for Pausing<dyn DiskDirectory> {
    fn sync(&self) -> io::Result<()> {
        self.pause.pass(&self.path, Call::FolderSync);
        self.inner.sync().inspect_err(|_| self.pause.pass_failed_folder_sync())
    }
    fn suits_direct_writes(&self) -> bool {
        false
    }
}
