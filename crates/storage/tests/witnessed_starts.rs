//! The history of a clone never vouches for the clone's folder.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millrace_host::Host;
use millrace_host::disk::sim::SimDisk;
use millrace_host::disk::{read_file, replace_file};
use millrace_model::{BrokerEpoch, DirectoryId, LeaderEpoch, Uuid};
use millrace_storage::{LogDirectory, LogSettings, StartWitness, Store};

use crate::support::*;

const FOLDER: &str = "/a/t-0";

struct Witness(Mutex<Vec<i64>>);

impl StartWitness for Witness {
    fn starts(&self) -> Vec<i64> {
        self.0.lock().unwrap().clone()
    }

    fn replace_starts(&self, starts: &[i64], _: &[&Path]) -> bool {
        *self.0.lock().unwrap() = starts.to_vec();
        true
    }
}

fn witness(starts: Vec<i64>) -> Arc<Witness> {
    Arc::new(Witness(Mutex::new(starts)))
}

async fn open(host: &Host, witness: &Arc<Witness>) -> Store {
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut options = options(Path::new("/a"), host.clone(), Arc::default());
    options.directories.push(LogDirectory { path: "/b".into(), id: DirectoryId(Uuid([8; 16])) });
    options.start_witness = Some(witness.clone());
    Store::open(options).await.unwrap().0
}

/// A start that passes the check for clones, and writes a batch in this epoch.
async fn run(host: &Host, witness: &Arc<Witness>, epoch: i32) {
    let store = open(host, witness).await;
    store.witness_start().await;
    let first = Some(DirectoryId(Uuid([9; 16])));
    let name = topic("t");
    let log = store.create_in(partition(1, 0), &name, LogSettings::default(), first).await.unwrap();
    assert!(!log.has_unproven_segment());
    append_as_leader(&log, Batch::default().bytes(), LeaderEpoch(epoch), NOW).unwrap();
    store.close(BrokerEpoch(1)).await.unwrap();
}

/// Makes the files directly in `to` those of `from`.
fn copy(host: &Host, from: &str, to: &str) {
    let disk = &*host.disk;
    let files = |folder: &str| {
        let entries = disk.list(Path::new(folder)).unwrap().into_iter();
        Vec::from_iter(entries.filter(|entry| !entry.is_directory).map(|entry| entry.name))
    };
    disk.create_directories(Path::new(to)).unwrap();
    files(to).iter().for_each(|name| disk.remove_file(&Path::new(to).join(name)).unwrap());
    for name in files(from) {
        let content = read_file(disk, &Path::new(from).join(&name), u64::MAX).unwrap();
        replace_file(disk, &Path::new(to).join(name), content.into()).unwrap();
    }
}

fn save(host: &Host, shelf: &str, folders: &[&str]) {
    folders.iter().for_each(|folder| copy(host, folder, &format!("{shelf}{folder}")));
}

fn put_back(host: &Host, shelf: &str, folders: &[&str]) {
    folders.iter().for_each(|folder| copy(host, &format!("{shelf}{folder}"), folder));
}

#[test]
fn neither_beside_it_nor_after_a_refused_start_with_its_disk() {
    for was_started_once in [false, true] {
        simulate(async move {
            let sim = SimDisk::new(1);
            let host = host_with_clock(&sim, 1).0;
            let all = ["/a", FOLDER, "/b"];
            let own = witness(Vec::new());
            run(&host, &own, 1).await;
            save(&host, "/snapshot", &all);
            let of_clone = witness(own.starts());
            run(&host, &of_clone, 2).await;
            save(&host, "/clone", &all);
            put_back(&host, "/snapshot", &all);
            run(&host, &own, 2).await;

            if was_started_once {
                save(&host, "/own", &all);
                put_back(&host, "/clone", &["/a", FOLDER]);
                let of_both_disks = witness([own.starts(), of_clone.starts()].concat());
                open(&host, &of_both_disks).await.close(BrokerEpoch(1)).await.unwrap();
                put_back(&host, "/own", &["/a"]);
            } else {
                put_back(&host, "/clone", &["/a"]);
            }
            put_back(&host, "/clone", &[FOLDER]);
            let log = open(&host, &own).await.log(partition(1, 0)).unwrap();
            assert!(log.has_unproven_segment(), "{was_started_once}");
        });
    }
}
