//! An operator has moved the folder of a partition to another disk, and has left a symbolic link.
//! `tests/run power-cuts` cuts the power of such a disk.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use millrace_model::{BrokerEpoch, DirectoryId, Offset, Uuid};
use millrace_storage::{LogDirectory, LogSettings, StorageError, Store, StoreOptions};

use crate::support::*;

/// The options of a stopped store whose only log has one batch, and the target of that log's link.
async fn with_linked_log(home: &tempfile::TempDir) -> (StoreOptions, PathBuf) {
    let options = options(&home.path().join("data"), real_host(), Arc::new(Told::default()));
    let (store, _) = Store::open(options.clone()).await.unwrap();
    let log = store.create(partition(1, 0), &topic("t"), LogSettings::default()).await.unwrap();
    append(&log, Batch::default());
    store.close(BrokerEpoch(1)).await.unwrap();
    let folder = home.path().join("data/t-0");
    let target = home.path().join("second");
    fs::rename(&folder, &target).unwrap();
    std::os::unix::fs::symlink(&target, &folder).unwrap();
    (options, target)
}

#[tokio::test]
async fn a_linked_log_opens_as_it_was_and_its_deletion_frees_the_other_disk() {
    let home = tempfile::tempdir().unwrap();
    let (options, target) = with_linked_log(&home).await;
    let (store, report) = reopen(&options).await;
    assert!(report.is_sealed, "{report:?}");
    assert_eq!(store.log(partition(1, 0)).unwrap().bounds().log_end, Offset(3));
    store.delete(partition(1, 0)).await.unwrap();
    store.close(BrokerEpoch(2)).await.unwrap();
    drop(store);
    reopen(&options).await;
    assert_eq!(fs::read_dir(&target).unwrap().count(), 0);
}

#[tokio::test]
async fn a_link_to_a_disk_that_is_not_mounted_stops_the_start_and_the_tools_until_it_is_back() {
    let home = tempfile::tempdir().unwrap();
    let (options, target) = with_linked_log(&home).await;
    let unmounted = home.path().join("unmounted");
    fs::rename(&target, &unmounted).unwrap();
    let Err(StorageError::NoDirectory(why)) = Store::open(options.clone()).await else {
        panic!("the store has opened without the disk");
    };
    assert!(why.contains("t-0 is a symbolic link whose target is missing"), "{why}");
    let replay =
        || millrace_storage::replay_journal(&real_host().disk, &home.path().join("data"), &[]);
    assert!(replay().unwrap_err().to_string().contains("whose target is missing"));
    fs::rename(&unmounted, &target).unwrap();
    replay().unwrap();
    let (store, _) = reopen(&options).await;
    assert_eq!(store.log(partition(1, 0)).unwrap().bounds().log_end, Offset(3));
}

#[tokio::test]
async fn a_folder_that_the_store_finds_under_two_paths_is_one_log_and_is_not_set_aside() {
    for is_second_link in [false, true] {
        let home = tempfile::tempdir().unwrap();
        let (mut options, target) = with_linked_log(&home).await;
        let more = home.path().join("more");
        let link = home.path().join("data/t-0");
        fs::create_dir(&more).unwrap();
        if is_second_link {
            std::os::unix::fs::symlink(&target, more.join("t-0")).unwrap();
        } else {
            fs::rename(&target, more.join("t-0")).unwrap();
            fs::remove_file(&link).unwrap();
            std::os::unix::fs::symlink(more.join("t-0"), &link).unwrap();
        }
        options
            .directories
            .push(LogDirectory { path: more.clone(), id: DirectoryId(Uuid([8; 16])) });
        let (store, report) = reopen(&options).await;
        assert!(report.failed.is_empty() && report.offline.is_empty(), "{report:?}");
        assert_eq!(store.log(partition(1, 0)).unwrap().bounds().log_end, Offset(3));
        assert_eq!(store.strays(1).0, 0);
        assert_eq!([link.exists(), more.join("t-0").exists()], [is_second_link, !is_second_link]);
    }
}
