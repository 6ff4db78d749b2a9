//! Folders that are in the way of a new log.

use std::path::Path;

use millrace_host::disk::sim::{DiskFault, DiskOperation, SimDisk};
use millrace_model::Offset;

use crate::dormant::{Machine, id, settings};
use crate::seal::{put_back, save};
use crate::support::*;

#[test]
fn the_folder_of_a_leaving_log_is_not_opened_under_an_older_identity() {
    simulate(async {
        let machine = Machine::new().await;
        let store = &machine.store;
        let name = topic("t");
        machine.write(0, 2).await;
        let oldest = save(&machine, "/data/t-0");
        store.delete(id(0)).await.unwrap();
        store.create(partition(2, 0), &name, settings()).await.unwrap();
        put_back(&machine, &oldest, "");

        let newest = partition(3, 0);
        let (deleted, _) = tokio::join!(biased; store.delete(partition(2, 0)), store.create(newest, &name, settings()));
        deleted.unwrap();
        assert_eq!(store.namesake(newest, &name), None);
        let log = store.create(newest, &name, settings()).await.unwrap();
        assert_eq!(log.bounds().log_end, Offset::ZERO);
    });
}

#[test]
fn a_deletion_that_has_failed_keeps_no_other_folder_closed() {
    simulate(async {
        let machine = Machine::on(SimDisk::new(1), &["/data", "/more"]).await;
        let store = &machine.store;
        let name = topic("t");
        let log = machine.write(0, 2).await;
        let folder = Path::new("/data/t-0");
        let directory = log.directory_id();
        let oldest = save(&machine, "/data/t-0");
        let other = store.create(partition(9, 0), &topic("x"), settings()).await.unwrap();
        assert_ne!(other.directory_id(), directory);
        store.delete(id(0)).await.unwrap();
        machine.sim.inject(DiskFault::permanent(DiskOperation::Rename, "x-0"));
        store.delete(other.id()).await.unwrap_err();
        machine.host.disk.create_directories(folder).unwrap();
        put_back(&machine, &oldest, "");

        let newest = partition(2, 0);
        assert!(store.create_in(newest, &name, settings(), Some(directory)).await.is_err());
        assert_eq!(store.namesake(newest, &name), Some(id(0)));
    });
}
