//! Folders that are in the way of a new log.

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
