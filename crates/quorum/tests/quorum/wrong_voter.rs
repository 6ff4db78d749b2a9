//! The metadata files of one voter are old, missing or damaged; or a majority is lost for good.

use std::fs;
use std::path::{Path, PathBuf};

use millrace_host::disk::RealDisk;
use millrace_host::disk::sim::SimDisk;
use millrace_model::{BrokerId, Timestamp};
use millrace_quorum::{METADATA_FOLDER, QuorumError, Survivor};

use crate::cluster::{Cluster, logged, trace, until};

pub type Files = Vec<(PathBuf, Vec<u8>)>;

/// Changes a metadata folder, given an older copy of its files.
type Damage = fn(&Path, &Files);

pub fn folder(cluster: &Cluster, id: i32) -> PathBuf {
    cluster.folder(id).join(METADATA_FOLDER)
}

pub fn files(folder: &Path) -> Files {
    let paths = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    paths.filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect()
}

pub fn put_back(folder: &Path, old: &Files) {
    files(folder).iter().for_each(|(path, _)| fs::remove_file(path).unwrap());
    old.iter().for_each(|(path, content)| fs::write(path, content).unwrap());
}

fn rewrite(folder: &Path, end: &str, change: impl Fn(&mut Vec<u8>)) {
    let mut all = files(folder).into_iter();
    let (path, mut content) = all.find(|(path, _)| path.to_str().unwrap().ends_with(end)).unwrap();
    change(&mut content);
    fs::write(path, content).unwrap();
}

fn flip_log(folder: &Path, _: &Files) {
    rewrite(folder, ".entries", |content| content[40] ^= 1);
}

pub fn wait_repaired(cluster: &Cluster, id: i32) {
    until("the repair to end", || {
        let is_recorded = folder(cluster, id).join("repair").exists();
        (cluster.quorum(id).is_complete() && !is_recorded).then_some(())
    });
}

fn wait_voters(cluster: &Cluster, count: usize) {
    until("the voters to be complete", || {
        let mut running = cluster.running();
        running.all(|node| node.quorum.voters().borrow().len() == count).then_some(())
    });
}

/// A cluster of three that has confirmed the setting "early" everywhere.
fn three() -> Cluster {
    trace();
    let cluster = Cluster::started(3, 3);
    cluster.confirm("early", "1");
    cluster.wait_for_setting("early", "1");
    cluster
}

#[test]
fn a_voter_with_wrong_files_is_repaired_and_votes_again() {
    let damages: [Damage; 6] = [
        put_back,
        flip_log,
        |folder, _| rewrite(folder, ".entries", |content| content.truncate(content.len() / 2)),
        |folder, _| rewrite(folder, "quorum-state", |content| content[9] ^= 1),
        |folder, _| fs::remove_file(folder.join("quorum-state")).unwrap(),
        |folder, _| fs::remove_dir_all(folder).unwrap(),
    ];
    let mut cluster = three();
    for (round, damage) in damages.into_iter().enumerate() {
        let value = round.to_string();
        let controller = cluster.wait_for_controller();
        let voter = cluster.another(controller);
        let old = files(&folder(&cluster, voter));
        cluster.confirm("late", &value);
        cluster.wait_for_setting("late", &value);
        cluster.kill(voter);
        damage(&folder(&cluster, voter), &old);
        cluster.start(voter).unwrap();
        cluster.confirm("repaired", &value);
        cluster.wait_for_setting("repaired", &value);
        wait_repaired(&cluster, voter);
        // The next controller needs the repaired voter.
        cluster.kill(controller);
        cluster.confirm("after", &value);
        cluster.start(controller).unwrap();
        cluster.wait_for_setting("after", &value);
        cluster.wait_for_setting("late", &value);
    }
}

#[test]
fn damaged_files_are_kept_and_their_voter_waits_for_both_others() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    let mut cluster = three();
    (1..=3).for_each(|id| cluster.kill(id));
    let damaged = folder(&cluster, 1);
    flip_log(&damaged, &Files::new());
    let before = files(&damaged);
    cluster.start(1).unwrap();
    cluster.start(2).unwrap();
    until("the voter to say whom it waits for", || {
        logged(&["cannot rejoin the quorum until controllers [3] respond"]).pop()
    });
    assert!(!cluster.quorum(1).is_active() && !cluster.quorum(2).is_active());
    let mut inside = fs::read_dir(&damaged).unwrap().map(|file| file.unwrap().path());
    let aside = inside.find(|path| path.is_dir()).unwrap();
    for (path, content) in before {
        assert_eq!(fs::read(aside.join(path.file_name().unwrap())).unwrap(), content);
    }
    cluster.start(3).unwrap();
    cluster.wait_for_setting("early", "1");
    wait_repaired(&cluster, 1);
}

#[test]
fn the_only_voter_refuses_damaged_metadata() {
    let mut cluster = Cluster::started(1, 1);
    cluster.confirm("early", "1");
    cluster.kill(1);
    flip_log(&folder(&cluster, 1), &Files::new());
    let refusal = cluster.start(1).unwrap_err().to_string();
    assert!(refusal.contains("this node is the only voter"), "{refusal}");
}

/// Voter 2 misses a change that 1 and 3 confirm. Then all stop, and the disk of 1 goes back.
fn only_the_third_has_a_change() -> Cluster {
    let mut cluster = three();
    let old = files(&folder(&cluster, 1));
    cluster.kill(2);
    cluster.confirm("late", "1");
    cluster.wait_for_setting("late", "1");
    cluster.kill(1);
    cluster.kill(3);
    put_back(&folder(&cluster, 1), &old);
    cluster
}

#[test]
fn voters_that_start_together_elect_the_newest_log() {
    let mut cluster = only_the_third_has_a_change();
    cluster.start(1).unwrap();
    cluster.start(2).unwrap();
    // Several elections would fit into this time.
    std::thread::sleep(std::time::Duration::from_millis(500));
    cluster.start(3).unwrap();
    cluster.confirm("after", "1");
    cluster.wait_for_setting("after", "1");
    assert!((1..=3).all(|id| cluster.get(id, "late").is_some()));
}

#[test]
fn voters_that_wait_for_all_lose_nothing_to_a_late_one() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    let mut cluster = only_the_third_has_a_change();
    cluster.timing.start_wait = std::time::Duration::MAX;
    cluster.start(1).unwrap();
    cluster.start(2).unwrap();
    until("a voter to say whom it waits for", || {
        logged(&["does not take part in elections until controllers [3] respond"]).pop()
    });
    cluster.start(3).unwrap();
    cluster.confirm("after", "1");
    cluster.wait_for_setting("after", "1");
    assert!((1..=3).all(|id| cluster.get(id, "late").is_some()));
}

#[test]
fn a_leader_that_was_frozen_does_not_go_on_in_its_old_term_with_a_restarted_voter() {
    let mut cluster = three();
    let leader = cluster.wait_for_controller();
    let restored = cluster.another(leader);
    let silent = 6 - leader - restored;
    let frozen = cluster.freeze(leader);
    let old = files(&folder(&cluster, restored));
    until("the others to go on", || {
        let active = [restored, silent].into_iter().find(|id| cluster.quorum(*id).is_active())?;
        cluster.set(active, "late", "1").ok()
    });
    let lost_term = cluster.quorum(restored).epoch();
    cluster.kill(restored);
    cluster.kill(silent);
    put_back(&folder(&cluster, restored), &old);
    cluster.start(restored).unwrap();
    drop(frozen);
    cluster.confirm("after", "1");
    cluster.wait_for_setting("after", "1");
    let term = cluster.quorum(leader).epoch();
    assert!(term > lost_term + 30, "term {term} follows the lost term {lost_term}");
}

#[test]
fn a_voter_without_files_gives_no_leader_a_majority_while_another_voter_is_silent() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    let mut cluster = three();
    let leader = cluster.wait_for_controller();
    let emptied = cluster.another(leader);
    // The new leader does not know how far that voter was.
    cluster.kill(leader);
    cluster.kill(emptied);
    cluster.start(leader).unwrap();
    cluster.confirm("late", "1");
    let leader = cluster.wait_for_controller();
    let silent = 6 - leader - emptied;
    cluster.kill(silent);
    fs::remove_dir_all(folder(&cluster, emptied)).unwrap();
    cluster.start(emptied).unwrap();
    until("the voter to say whom it waits for", || {
        assert_eq!(cluster.get(emptied, "early"), None, "it has followed the leader");
        logged(&["has no metadata", &format!("until controllers [{silent}] respond")]).pop()
    });
    cluster.start(silent).unwrap();
    cluster.confirm("after", "1");
    cluster.wait_for_setting("after", "1");
}

#[test]
fn voters_wait_for_a_silent_one_if_a_broker_has_applied_what_they_lack() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    trace();
    let mut cluster = Cluster::new(3, 4);
    // A broker searches once a second.
    cluster.timing.start_wait = std::time::Duration::from_secs(5);
    cluster.start_all();
    cluster.confirm("early", "1");
    cluster.wait_for_setting("early", "1");
    let old = files(&folder(&cluster, 1));
    cluster.kill(2);
    cluster.confirm("late", "1");
    cluster.wait_for_setting("late", "1");
    cluster.kill(1);
    cluster.kill(3);
    put_back(&folder(&cluster, 1), &old);
    cluster.start(1).unwrap();
    cluster.start(2).unwrap();
    until("a voter to say whom it waits for", || {
        logged(&["that the running controllers lack", "start controllers [3]"]).pop()
    });
    // Several elections would fit into this time.
    std::thread::sleep(std::time::Duration::from_secs(1));
    cluster.start(3).unwrap();
    cluster.confirm("after", "1");
    cluster.wait_for_setting("after", "1");
    assert!((1..=4).all(|id| cluster.get(id, "late").is_some()));
}

#[test]
fn a_voter_whose_checkpoint_the_others_have_lost_does_not_end() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    trace();
    let mut cluster = Cluster::new(3, 3);
    cluster.timing.entries_per_checkpoint = 10;
    cluster.start_all();
    cluster.confirm("early", "1");
    cluster.wait_for_setting("early", "1");
    let old = files(&folder(&cluster, 1));
    cluster.kill(2);
    (0..40).for_each(|count| cluster.confirm("late", &count.to_string()));
    cluster.kill(1);
    cluster.kill(3);
    put_back(&folder(&cluster, 1), &old);
    // Without the third voter, nothing shows that the first has gone back.
    for _ in 0..3 {
        cluster.start(1).unwrap();
        cluster.start(2).unwrap();
        cluster.confirm("after", "1");
        cluster.kill(1);
        cluster.kill(2);
    }
    cluster.start(1).unwrap();
    cluster.start(2).unwrap();
    cluster.confirm("after", "2");
    cluster.start(3).unwrap();
    until("the voter to ask for a restart", || {
        let is_recorded = folder(&cluster, 3).join("repair").exists();
        logged(&["contradicts metadata that this node has applied"]).pop().filter(|_| is_recorded)
    });
    cluster.kill(3);
    cluster.start(3).unwrap();
    cluster.wait_for_setting("after", "2");
    wait_repaired(&cluster, 3);
}

#[test]
fn a_recovered_survivor_leads_and_the_lost_voters_return() {
    let mut cluster = three();
    cluster.kill(1);
    cluster.confirm("late", "1");
    cluster.kill(2);
    cluster.kill(3);
    let survivor = Survivor::read(&RealDisk, &cluster.folder(1)).unwrap();
    assert_eq!(survivor.lost, [BrokerId(2), BrokerId(3)].into());
    survivor.recover(&RealDisk, Timestamp(1)).unwrap();
    cluster.start(1).unwrap();
    cluster.confirm("after", "1");
    // One returns on a new disk, and one with metadata that the survivor never had.
    cluster.wipe(2);
    cluster.start(2).unwrap();
    cluster.start(3).unwrap();
    cluster.wait_for_setting("after", "1");
    wait_voters(&cluster, 3);
    assert!(
        (1..=3).all(|id| cluster.get(id, "early").is_some() && cluster.get(id, "late").is_none())
    );
    cluster.confirm("whole", "1");
    cluster.wait_for_setting("whole", "1");
    cluster.kill(1);
    cluster.confirm("last", "1");
}

#[test]
fn a_power_cut_during_a_recovery_leaves_the_old_quorum_or_the_new_one() {
    let mut cluster = three();
    (1..=3).for_each(|id| cluster.kill(id));
    let root = Path::new("/data");
    let inner = root.join(METADATA_FOLDER);
    for (seed, changes) in (0..200).zip((0..50).cycle()) {
        let sim = SimDisk::new(seed);
        let disk = sim.mount();
        disk.create_directories(&inner).unwrap();
        for parent in [Path::new("/"), root] {
            disk.open_directory(parent).unwrap().sync().unwrap();
        }
        for (path, content) in files(&folder(&cluster, 1)) {
            let copy = inner.join(path.file_name().unwrap());
            millrace_host::disk::replace_file(&*disk, &copy, content.into()).unwrap();
        }
        let before = Survivor::read(&*disk, root).unwrap();
        let end = before.state.end;
        let settings = before.state.image.configs().count();
        sim.crash_after(changes);
        let is_done = before.recover(&*disk, Timestamp(1)).is_ok();
        sim.crash();
        let disk = sim.mount();
        let after = Survivor::read(&*disk, root).unwrap();
        assert_eq!(after.is_just_recovered(), after.state.end != end);
        assert_eq!(after.state.image.configs().count(), settings);
        assert!(after.is_just_recovered() || !is_done);
        after.recover(&*disk, Timestamp(2)).unwrap();
        assert!(Survivor::read(&*disk, root).unwrap().is_just_recovered());
    }
}

#[test]
fn a_voter_ends_if_its_folder_is_removed_before_it_can_record_a_repair() {
    let mut cluster = three();
    let leader = cluster.wait_for_controller();
    let voter = cluster.another(leader);
    let old = files(&folder(&cluster, voter));
    cluster.confirm("late", "1");
    cluster.wait_for_setting("late", "1");
    cluster.kill(voter);
    put_back(&folder(&cluster, voter), &old);
    // Only the leader's call shows the voter that it has lost entries.
    let frozen = cluster.freeze(leader);
    cluster.start(voter).unwrap();
    fs::rename(folder(&cluster, voter), cluster.folder(voter).join("removed")).unwrap();
    drop(frozen);
    let quorum = cluster.quorum(voter).clone();
    let failure = cluster.on(voter, async move { quorum.failed().await });
    assert!(matches!(failure, QuorumError::Stopped(_)), "{failure}");
}

#[test]
fn a_controller_whose_checkpoints_go_back_while_it_runs_still_brings_a_voter_up_to_date() {
    trace();
    let mut cluster = Cluster::new(3, 3);
    cluster.timing.entries_per_checkpoint = 10;
    cluster.start_all();
    let controller = cluster.wait_for_controller();
    let late = cluster.another(controller);
    let folder = folder(&cluster, controller);
    let checkpoints = || {
        let mut found = files(&folder);
        found.retain(|(path, _)| path.extension().is_some_and(|end| end == "checkpoint"));
        found
    };
    (0..20).for_each(|count| cluster.confirm("early", &count.to_string()));
    let old = until("a checkpoint", || Some(checkpoints()).filter(|found| !found.is_empty()));
    cluster.kill(late);
    (0..60).for_each(|count| cluster.confirm("late", &count.to_string()));
    old.iter().for_each(|(path, content)| fs::write(path, content).unwrap());
    for (path, _) in checkpoints().iter().filter(|found| !old.contains(found)) {
        // The controller may have removed it meanwhile.
        let _ = fs::remove_file(path);
    }
    cluster.start(late).unwrap();
    cluster.wait_for_setting("late", "59");
}
