//! A clone of the store has deleted records, and one of its files comes to the original. No record goes.

use millrace_model::Offset;

use crate::contradictions::{Stop, restart, write};
use crate::dormant::{A_WHILE, Machine, put_to_sleep};
use crate::seal::{Saved, put_back, remove, save};
use crate::support::simulate;

fn save_all(machine: &Machine) -> Saved {
    [save(machine, "/data"), save(machine, "/data/t-0")].concat()
}

/// Ends with the files of the original, and those of the clone whose names have this `part`.
async fn check(part: &str, stop: Stop) {
    let machine = Machine::new().await;
    write(&machine, &[1; 10]).await;
    let mut original = None;
    let clone = restart(machine, stop, |machine| original = Some(save_all(machine))).await;
    // Each start has the same time here, so only their number tells them apart.
    let clone = clone.restart(|_| {}).await;
    let log = clone.wake(0).await.unwrap();
    log.advance_log_start(Offset(12));
    tokio::time::sleep(A_WHILE).await;
    put_to_sleep(&clone.store, &log).await.unwrap();
    let go_back = |machine: &Machine| {
        let mut of_clone = save_all(machine);
        of_clone.iter().for_each(|(path, _)| remove(machine, path));
        put_back(machine, &original.unwrap(), "");
        of_clone.retain(|(path, _)| path.contains(part));
        assert_eq!(of_clone.len(), 1);
        put_back(machine, &of_clone, "");
    };
    let log = clone.restart(go_back).await.wake(0).await.unwrap();
    let bounds = log.bounds();
    assert_eq!((bounds.log_start, bounds.log_end), (Offset::ZERO, Offset(30)), "{stop:?}");
    assert_eq!(log.damaged_from(), None);
}

#[test]
fn its_start_mark_deletes_nothing() {
    for stop in [Stop::Clean, Stop::Asleep, Stop::LateKill] {
        simulate(check(".millrace-start.", stop));
    }
}

#[test]
fn its_replica_table_deletes_nothing() {
    for stop in [Stop::Clean, Stop::Asleep, Stop::LateKill] {
        simulate(check(".millrace-replicas", stop));
    }
}
