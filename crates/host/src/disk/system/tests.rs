//! The conformance checks of [`SystemCalls`]. They use files and directories as callers do.

use std::io::{ErrorKind, Read};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use bytes::Bytes;

use super::portable::Portable;
use super::*;
use crate::disk::{DiskDirectory, DiskFile, RealDirectory, RealFile};

const CONTENT: &[u8] = b"0123456789";

#[cfg(target_os = "linux")]
#[test]
fn the_linux_calls_conform() {
    check::<linux::Linux>();
}

#[test]
fn the_portable_calls_conform() {
    check::<Portable>();
}

fn check<S: SystemCalls>() {
    let checks: [fn(&dyn DiskFile); 4] = [
        cached_reads_return_the_content_or_refuse,
        hints_lose_no_write,
        a_reservation_keeps_the_length,
        a_send_delivers_as_many_bytes_as_it_reports,
    ];
    for check in checks {
        let file = RealFile::<S>::new(tempfile::tempfile().unwrap());
        file.write_at(&[Bytes::from_static(CONTENT)], 0).unwrap();
        check(&file);
        file.sync_data().unwrap();
        assert_eq!(file.read_new(100, 0).unwrap(), CONTENT);
    }
    uncached_writes_equal_cached_ones(&RealFile::<S>::new(tempfile::tempfile().unwrap()));
    let folder = tempfile::tempdir().unwrap();
    let directory = RealDirectory::<S>::new(File::open(folder.path()).unwrap());
    directory.sync().unwrap();
}

fn cached_reads_return_the_content_or_refuse(file: &dyn DiskFile) {
    for (len, offset) in [(4, 3), (100, 6), (5, 10)] {
        let expected = file.read_new(len, offset).unwrap();
        let mut buffer = vec![0; len];
        let count = file.read_at_nowait(&mut buffer, offset);
        let reads = [count.map(|count| buffer[..count].to_vec()), file.read_cached(len, offset)];
        for read in reads.into_iter().flatten() {
            assert!(expected.starts_with(&read), "{len} bytes at {offset}");
            assert_eq!(read.is_empty(), expected.is_empty(), "no bytes means the end of the file");
        }
    }
}

/// The writes begin and end within blocks and at their borders, and the largest takes several calls.
fn uncached_writes_equal_cached_ones(file: &dyn DiskFile) {
    let mut expected = Vec::new();
    for len in [100, 3996, 8192, 70_000, 5, (5 << 20) + 77, 4096] {
        let offset = expected.len();
        expected.extend((offset..offset + len).map(|position| (position % 251) as u8));
        let bufs = Vec::from_iter(expected[offset..].chunks(5000).map(Bytes::copy_from_slice));
        file.write_uncached(&bufs, offset as u64).unwrap();
        assert_eq!(file.len().unwrap(), expected.len() as u64);
        assert!(file.read_new(len + 1, offset as u64).unwrap() == expected[offset..], "{len}");
    }
    file.sync_data().unwrap();
    file.drop_cache().unwrap();
    assert!(file.read_new(expected.len(), 0).unwrap() == expected);
}

fn hints_lose_no_write(file: &dyn DiskFile) {
    file.drop_cache_range(2, 4).unwrap();
    file.begin_writeback(0, 10);
    file.wait_for_writeback(0, 10).unwrap();
    file.drop_cache().unwrap();
}

fn a_reservation_keeps_the_length(file: &dyn DiskFile) {
    if let Err(error) = file.reserve(1 << 20) {
        assert_eq!(error.kind(), ErrorKind::Unsupported);
    }
    assert_eq!(file.len().unwrap(), 10);
}

fn a_send_delivers_as_many_bytes_as_it_reports(file: &dyn DiskFile) {
    let (socket, mut peer) = UnixStream::pair().unwrap();
    let can_send = file.can_send_from(3);
    let sent = file.send_cached(socket.as_fd(), 3, 4).unwrap();
    assert_eq!(sent, can_send.then_some(4));
    assert!(!file.can_send_from(10));
    assert_eq!(file.send_cached(socket.as_fd(), 10, 4).unwrap(), None);
    drop(socket);
    let mut received = Vec::new();
    peer.read_to_end(&mut received).unwrap();
    assert_eq!(received, &CONTENT[3..3 + sent.unwrap_or(0)]);
}
