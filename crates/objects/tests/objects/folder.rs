//! A folder in power cuts.

use bytes::Bytes;
use millrace_host::Host;
use millrace_host::disk::sim::SimDisk;
use millrace_objects::{Folder, ObjectError, Objects};

use crate::host;

#[tokio::test]
async fn after_a_power_cut_an_object_is_whole_or_missing_and_never_missing_if_written() {
    let content = Bytes::from("x".repeat(10_000));
    let mut outcomes = [0, 0];
    for (seed, changes) in (0..10).flat_map(|seed| (1..20).map(move |changes| (seed, changes))) {
        let disk = SimDisk::new(seed);
        let folder = || Folder::new(&Host { disk: disk.mount(), ..host() }, "/store");
        disk.crash_after(changes);
        let is_written = if seed % 2 == 0 {
            folder().put("a/b", content.clone()).await.is_ok()
        } else {
            folder().create("a/b", content.clone()).await.is_ok()
        };
        outcomes[usize::from(is_written)] += 1;
        disk.crash();
        match folder().get("a/b").await {
            Err(ObjectError::NotFound(_)) if !is_written => {}
            found => assert!(found.as_ref() == Ok(&content), "seed {seed}, {changes} changes"),
        }
    }
    assert!(outcomes[0] > 0 && outcomes[1] > 0, "{outcomes:?}");
}

#[tokio::test]
async fn deletions_leave_no_empty_directory() {
    let root = tempfile::tempdir().unwrap();
    let folder = Folder::new(&host(), root.path());
    folder.put("a/b/c", Bytes::new()).await.unwrap();
    folder.delete("a/b/c").await.unwrap();
    assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_write_survives_in_a_directory_that_another_writer_has_not_synced() {
    let disk = SimDisk::new(0);
    let folder = |disk: &SimDisk| Folder::new(&Host { disk: disk.mount(), ..host() }, "/store");
    folder(&disk).put("first", Bytes::new()).await.unwrap();
    disk.mount().create_directories("/store/a/b".as_ref()).unwrap();
    folder(&disk).put("a/b/c", Bytes::from("x")).await.unwrap();
    assert_eq!(folder(&disk.synced_copy()).get("a/b/c").await.unwrap(), "x");
}
