//! The one file of a bare broker, and the thread that writes it.

use std::fs::File;
use std::io::{self, IoSlice, Seek, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

/// A file of this size is emptied, so that the kernel uses its pages again. In a virtual machine the
/// first use of a page can cost more than all else.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// Bytes that are sent when the last reference is dropped. Each replica holds one until it has the
/// records.
pub(crate) struct Answer {
    socket: Arc<TcpStream>,
    bytes: Vec<u8>,
}

impl Answer {
    pub(crate) fn new(socket: &Arc<TcpStream>, bytes: Vec<u8>) -> Arc<Answer> {
        Arc::new(Answer { socket: socket.clone(), bytes })
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        // The peer may have left.
        let _ = (&*self.socket).write_all(&self.bytes);
    }
}

type Append = (Vec<u8>, Arc<Answer>);

pub(crate) struct Log(Sender<Append>);

impl Log {
    pub(crate) fn start(path: &Path, syncs: bool) -> io::Result<Log> {
        let file = File::create(path)?;
        let (sender, appends) = channel();
        thread::spawn(move || {
            let ended = write_rounds(file, &appends, syncs);
            eprintln!("the writer has ended: {ended:?}");
            std::process::exit(1);
        });
        Ok(Log(sender))
    }

    /// Holds `answer` until `records` are written.
    pub(crate) fn append(&self, records: Vec<u8>, answer: Arc<Answer>) {
        self.0.send((records, answer)).expect("the writer runs as long as the process");
    }
}

/// Each round writes all that came during the last one.
fn write_rounds(mut file: File, appends: &Receiver<Append>, syncs: bool) -> io::Result<()> {
    let mut size = 0;
    while let Ok(first) = appends.recv() {
        let round = Vec::from_iter([first].into_iter().chain(appends.try_iter()));
        let mut slices = Vec::from_iter(round.iter().map(|(records, _)| IoSlice::new(records)));
        size += slices.iter().map(|slice| slice.len() as u64).sum::<u64>();
        // After an error the answers must not be dropped, which would send them.
        let sync = |file: &File| if syncs { file.sync_data() } else { Ok(()) };
        if let Err(error) = write_all(&mut file, &mut slices).and_then(|()| sync(&file)) {
            std::mem::forget(round);
            return Err(error);
        }
        drop(round);
        if size >= MAX_FILE_BYTES {
            file.set_len(0)?;
            file.rewind()?;
            size = 0;
        }
    }
    Ok(())
}

/// Writes all slices, with one system call if they fit.
pub(crate) fn write_all(output: &mut impl Write, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
    while !slices.is_empty() {
        let written = output.write_vectored(slices)?;
        IoSlice::advance_slices(&mut slices, written);
    }
    Ok(())
}
