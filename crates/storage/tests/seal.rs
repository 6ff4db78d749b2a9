//! A start is sealed only if it finds the logs that the last clean stop has left.

use std::path::Path;
use std::time::Duration;

use millrace_host::disk::replace_file;
use millrace_host::disk::sim::SimDisk;
use millrace_model::{LeaderEpoch, Offset};

use crate::dormant::{A_WHILE, Machine, TABLE, id, put_to_sleep};
use crate::support::*;

/// Files with their contents.
pub type Saved = Vec<(String, Vec<u8>)>;

/// The files directly in a folder.
pub fn save(machine: &Machine, folder: &str) -> Saved {
    let entries = machine.host.disk.list(Path::new(folder)).unwrap();
    let files = entries.iter().filter(|entry| !entry.is_directory);
    let paths = files.map(|entry| format!("{folder}/{}", entry.name));
    paths.map(|path| (path.clone(), machine.read(&path))).collect()
}

/// Puts the saved files back whose paths end with `suffix`.
pub fn put_back(machine: &Machine, saved: &Saved, suffix: &str) {
    for (path, content) in saved.iter().filter(|(path, _)| path.ends_with(suffix)) {
        replace_file(&*machine.host.disk, Path::new(path), content.clone().into()).unwrap();
    }
}

pub fn remove(machine: &Machine, path: &str) {
    machine.host.disk.remove_file(Path::new(path)).unwrap();
}

#[test]
fn a_clean_stop_is_sealed_whatever_its_logs_are_doing() {
    for pause in 0..24 {
        simulate(async move {
            let machine = Machine::on(SimDisk::new(pause), &["/data", "/more"]).await;
            assert!(!machine.report.is_sealed);
            for index in 0..4 {
                machine.write(index, 8).await.start_epoch(LeaderEpoch(3));
                machine.write_and_sleep(4 + index, 2).await;
            }
            machine.wake(0).await.unwrap().advance_log_start(Offset(24));
            machine.wake(1).await.unwrap().restart_at(Offset(100)).await.unwrap();
            machine.store.move_log(id(2), Path::new("/more")).unwrap();
            for index in [3, 4, 5, 8] {
                let store = machine.store.clone();
                // The stop may refuse each of these.
                tokio::spawn(async move {
                    match index {
                        3 | 4 => drop(store.delete(id(index)).await),
                        _ => drop(store.create(id(index), &topic("t"), Default::default()).await),
                    }
                });
            }
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let machine = machine.restart(|_| {}).await;
            assert!(machine.report.is_sealed, "after {pause} ms: {:?}", machine.report);
            let machine = machine.restart(|_| {}).await;
            assert!(machine.report.is_sealed, "after {pause} ms");
            assert!(!machine.crash().await.report.is_sealed);
        });
    }
}

#[test]
fn a_log_with_known_damage_is_sealed() {
    simulate(async {
        let machine = Machine::new().await;
        machine.write(0, 12).await;
        let first = format!("/data/t-0/{:020}.log", 0);
        let machine = machine.restart(|machine| remove(machine, &first)).await;
        machine.wake(0).await.unwrap().accept_unproven();
        let machine = machine.restart(|_| {}).await;
        assert_eq!(machine.wake(0).await.unwrap().damaged_from(), Some(Offset(0)));
        assert!(machine.report.is_sealed);
    });
}

#[test]
fn older_or_missing_files_break_the_seal() {
    type Fault = fn(&Machine, &Saved);
    fn lose_folder(machine: &Machine) {
        machine.host.disk.remove_directory(Path::new("/data/t-1")).unwrap();
    }
    let faults: [(&str, Fault); 4] = [
        ("no table", |machine, _| remove(machine, TABLE)),
        ("no folder", |machine, _| lose_folder(machine)),
        ("no manifest", |machine, _| remove(machine, "/data/t-1/manifest")),
        ("old table", |machine, old| put_back(machine, old, TABLE)),
    ];
    for (what, fault) in faults {
        simulate(async move {
            let machine = Machine::new().await;
            machine.write_and_sleep(0, 1).await;
            let mut old = Saved::new();
            let machine = machine.restart(|machine| old = save(machine, "/data")).await;
            let log = machine.write(0, 1).await;
            log.advance_log_start(Offset(2));
            machine.write(1, 1).await;
            tokio::time::sleep(A_WHILE).await;
            put_to_sleep(&machine.store, &log).await.unwrap();
            let report = machine.restart(|machine| fault(machine, &old)).await.report;

            assert!(!report.is_sealed, "{what}");
        });
    }
}

#[test]
fn one_table_without_a_stop_breaks_the_seal() {
    simulate(async {
        let machine = Machine::on(SimDisk::new(1), &["/data", "/more"]).await;
        let lose = |machine: &Machine| remove(machine, "/more/millrace.replicas");
        assert!(!machine.restart(lose).await.report.is_sealed);
    });
}
