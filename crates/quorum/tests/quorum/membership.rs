//! Forming a quorum, and nodes that come, go, lag and lose their disks.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use millrace_model::BrokerId;
use millrace_quorum::Timing;

use crate::cluster::{CLUSTER, Cluster, Knowing, logged, trace, until};

#[test]
fn a_single_voter_forms_a_quorum_and_keeps_it() {
    trace();
    let mut cluster = Cluster::started(1, 1);
    assert_eq!(cluster.wait_for_controller(), 1);
    cluster.confirm("a", "1");
    assert_eq!(cluster.get(1, "a").as_deref(), Some("1"));
    cluster.kill(1);
    cluster.start(1).unwrap();
    cluster.wait_for_controller();
    cluster.wait_for_setting("a", "1");
}

#[test]
fn three_voters_form_a_quorum() {
    trace();
    let cluster = Cluster::started(3, 3);
    let controller = cluster.wait_for_controller();
    cluster.confirm("a", "1");
    cluster.wait_for_setting("a", "1");
    let other = cluster.another(controller);
    assert!(cluster.set(other, "a", "2").is_err());
    for node in cluster.running() {
        assert_eq!(node.quorum.image().cluster_id(), Some(crate::cluster::CLUSTER));
    }
}

#[test]
fn no_quorum_is_formed_before_every_voter_is_there() {
    trace();
    let mut cluster = Cluster::new(3, 3);
    cluster.start(1).unwrap();
    cluster.start(2).unwrap();
    std::thread::sleep(Duration::from_millis(700));
    assert!(cluster.running().all(|node| !node.quorum.is_member()));
    cluster.start(3).unwrap();
    cluster.wait_for_controller();
}

#[test]
fn a_restart_of_all_finds_a_leader_at_once() {
    trace();
    let mut cluster = Cluster::started(3, 3);
    for value in 0..20 {
        cluster.confirm("a", &value.to_string());
    }
    (1..=3).for_each(|id| cluster.kill(id));
    let begun = Instant::now();
    cluster.start_all();
    cluster.wait_for_controller();
    println!("three nodes started again in {:?}", begun.elapsed());
    cluster.wait_for_setting("a", "19");
}

#[test]
fn learners_get_what_voters_agree_on() {
    trace();
    let mut cluster = Cluster::started(3, 5);
    let controller = cluster.wait_for_controller();
    cluster.confirm("a", "1");
    cluster.wait_for_setting("a", "1");
    cluster.kill(5);
    cluster.confirm("a", "2");
    cluster.start(5).unwrap();
    cluster.wait_for_setting("a", "2");
    // A learner whose disk was wiped comes back as another one; the old one is forgotten.
    cluster.kill(5);
    cluster.wipe(5);
    cluster.start(5).unwrap();
    cluster.wait_for_setting("a", "2");
    let quorum = cluster.quorum(4).clone();
    let described = cluster.on(4, async move { quorum.describe().await }).unwrap();
    assert_eq!(described.leader, BrokerId(controller));
    let ids: Vec<_> = described.replicas.iter().map(|r| (r.id.get(), r.voter)).collect();
    assert_eq!(ids, [(1, true), (2, true), (3, true), (4, false), (5, false)]);
    assert!(described.high_watermark > 0);
}

#[test]
fn a_lagging_node_gets_a_checkpoint() {
    trace();
    let mut cluster = Cluster::new(3, 3);
    cluster.timing = Timing { entries_per_checkpoint: 20, ..Timing::default() };
    cluster.start_all();
    let controller = cluster.wait_for_controller();
    let lagging = cluster.another(controller);
    cluster.kill(lagging);
    for value in 0..200 {
        cluster.confirm(&format!("a{}", value % 7), &value.to_string());
    }
    // A node purges its log only after later checkpoints, and writes those in the background.
    for node in cluster.running() {
        for _ in 0..3 {
            let newest = || cluster.quorum(node.id).metrics().checkpoint_end;
            let before = newest();
            until("a further checkpoint", || {
                cluster.confirm("filler", "1");
                cluster.confirm("filler", "2");
                (newest() > before).then_some(())
            });
        }
    }
    cluster.confirm("last", "1");
    cluster.start(lagging).unwrap();
    cluster.wait_for_setting("last", "1");
    cluster.wait_for_setting("a3", "199");
    assert!(cluster.quorum(lagging).metrics().checkpoints_loaded > 0);
    // What it got is on its disk as well.
    cluster.kill(lagging);
    cluster.start(lagging).unwrap();
    cluster.wait_for_setting("last", "1");
}

#[test]
fn few_large_entries_make_checkpoints_from_which_a_node_starts() {
    trace();
    let mut cluster = Cluster::new(1, 1);
    cluster.timing = Timing { bytes_per_checkpoint: 50_000, ..Timing::default() };
    cluster.start_all();
    let node = cluster.wait_for_controller();
    let mut checkpoints = std::collections::BTreeSet::new();
    for entries in 0.. {
        assert!(entries < 1_000, "checkpoints: {checkpoints:?}");
        cluster.set_long(node, 0..1, 20_000).unwrap();
        checkpoints.insert(cluster.quorum(node).metrics().checkpoint_end);
        if checkpoints.len() > 4 {
            break;
        }
    }
    cluster.confirm("last", "1");
    cluster.kill(node);
    cluster.start(node).unwrap();
    cluster.wait_for_setting("last", "1");
}

fn checkpoint_files(cluster: &Cluster) -> Vec<PathBuf> {
    let files = cluster.contents_of_disks().into_iter().map(|(path, ..)| path);
    files.filter(|path| path.extension().is_some_and(|end| end == "checkpoint")).collect()
}

fn restart_with_newest_checkpoint_damaged(cluster: &mut Cluster) {
    cluster.kill(1);
    std::fs::write(checkpoint_files(cluster).last().unwrap(), "rotted").unwrap();
    cluster.start(1).unwrap();
    cluster.wait_for_controller();
}

/// A node that catches up applies many entries at once, so its first checkpoint can come late.
#[test]
fn a_node_starts_although_its_only_checkpoint_is_damaged() {
    trace();
    let mut cluster = Cluster::started(1, 1);
    cluster.wait_for_controller();
    (0..100).for_each(|value| cluster.confirm("a", &value.to_string()));
    cluster.kill(1);
    cluster.timing = Timing { entries_per_checkpoint: 20, ..Timing::default() };
    cluster.start(1).unwrap();
    until("a checkpoint is made", || {
        (cluster.quorum(1).metrics().checkpoint_end > 100).then_some(())
    });
    cluster.wait_for_controller();
    cluster.confirm("last", "1");
    restart_with_newest_checkpoint_damaged(&mut cluster);
    cluster.wait_for_setting("last", "1");
}

#[test]
fn a_node_starts_although_one_checkpoint_after_the_other_is_damaged() {
    trace();
    let mut cluster = Cluster::new(1, 1);
    cluster.timing = Timing { entries_per_checkpoint: 20, ..Timing::default() };
    cluster.start_all();
    cluster.wait_for_controller();
    (0..100).for_each(|value| cluster.confirm("a", &value.to_string()));
    // No new checkpoint makes up for the damaged ones.
    cluster.timing = Timing::default();
    for _ in 0..3 {
        restart_with_newest_checkpoint_damaged(&mut cluster);
        cluster.wait_for_setting("a", "99");
    }
}

#[test]
fn a_wiped_voter_takes_its_place_again_and_then_another_one_does() {
    trace();
    let mut cluster = Cluster::started(3, 3);
    cluster.confirm("kept", "yes");
    cluster.wait_for_setting("kept", "yes");
    for wiped in 1..=3 {
        wipe_and_wait(&mut cluster, wiped);
    }
    cluster.confirm("after", "all");
    cluster.wait_for_setting("after", "all");
}

/// Replaces a voter's disk and waits until it votes again, as the only one of its number.
fn wipe_and_wait(cluster: &mut Cluster, wiped: i32) {
    cluster.kill(wiped);
    cluster.wipe(wiped);
    cluster.start(wiped).unwrap();
    cluster.wait_for_setting("kept", "yes");
    until("the wiped voter votes again", || {
        let active = cluster.running().find(|node| node.quorum.is_active())?;
        let at = active.id;
        let quorum = active.quorum.clone();
        let described = cluster.on(at, async move { quorum.describe().await }).ok()?;
        let mut of_it = described.replicas.iter().filter(|r| r.id == BrokerId(wiped));
        let back = of_it.next()?;
        let is_back = back.voter && back.directory == cluster.directory(wiped);
        let voters = described.replicas.iter().filter(|r| r.voter).count();
        (voters == 3 && is_back && of_it.next().is_none()).then_some(())
    });
}

#[test]
fn a_voter_that_dies_while_its_new_disk_is_let_in_leaves_no_change_half_done() {
    trace();
    let mut cluster = Cluster::started(3, 3);
    cluster.confirm("kept", "yes");
    for _ in 0..5 {
        let controller = cluster.wait_for_controller();
        let wiped = cluster.another(controller);
        cluster.kill(wiped);
        cluster.wipe(wiped);
        cluster.start(wiped).unwrap();
        // While both disks count there are more voters than nodes.
        while cluster.quorum(controller).is_complete() && !cluster.quorum(wiped).is_complete() {
            std::hint::spin_loop();
        }
        cluster.kill(wiped);
        until("only disks that are there count", || {
            let mut running = cluster.running();
            running.all(|node| node.quorum.is_complete()).then_some(())
        });
        cluster.start(wiped).unwrap();
        cluster.wait_for_setting("kept", "yes");
    }
}

fn formatted_with_initial_controllers(voters: usize, all: usize) -> Cluster {
    let mut cluster = Cluster::new(voters, all);
    cluster.knowing = Knowing::BootstrapServers;
    cluster
}

#[test]
fn a_standalone_controller_is_found_by_brokers_through_bootstrap_servers() {
    trace();
    let mut cluster = formatted_with_initial_controllers(1, 3);
    cluster.start_all();
    assert_eq!(cluster.wait_for_controller(), 1);
    cluster.confirm("a", "1");
    cluster.wait_for_setting("a", "1");
    for id in [1, 3] {
        cluster.kill(id);
        cluster.start(id).unwrap();
    }
    cluster.wait_for_controller();
    cluster.confirm("a", "2");
    cluster.wait_for_setting("a", "2");
}

#[test]
fn initial_controllers_form_a_quorum_and_take_back_a_wiped_one() {
    trace();
    let mut cluster = formatted_with_initial_controllers(3, 4);
    cluster.start_all();
    cluster.confirm("kept", "yes");
    cluster.wait_for_setting("kept", "yes");
    wipe_and_wait(&mut cluster, 2);
    // It knows the others by what they told it.
    (1..=4).for_each(|id| cluster.kill(id));
    cluster.start_all();
    cluster.wait_for_setting("kept", "yes");
    cluster.confirm("after", "all");
    cluster.wait_for_setting("after", "all");
}

#[test]
fn no_quorum_is_formed_with_another_directory_than_the_initial_one() {
    trace();
    let mut cluster = formatted_with_initial_controllers(3, 3);
    cluster.formatted[2] = cluster.directory(1);
    cluster.start_all();
    std::thread::sleep(Duration::from_millis(400));
    assert!(cluster.running().all(|node| !node.quorum.is_member()));
}

#[test]
fn a_node_of_another_cluster_says_why_it_cannot_join() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    trace();
    let mut cluster = Cluster::new(3, 4);
    cluster.impostors.insert(4, (4, "cluster-of-strangers"));
    cluster.start_all();
    until("a controller", || cluster.running().any(|node| node.quorum.is_active()).then_some(()));
    let sides = ["node 1 of cluster cluster-under-test", "node 4 of cluster cluster-of-strangers"];
    until("the node to name both clusters", || {
        let lines = logged(&["another node refuses this node", sides[0], sides[1]]);
        (!lines.is_empty()).then_some(())
    });
    // It asks some twenty times a second.
    std::thread::sleep(Duration::from_millis(700));
    for text in ["another node refuses this node", "refused a call"] {
        assert_eq!(logged(&[text, sides[0], sides[1]]).len(), 1, "{text}");
    }
}

#[test]
fn a_node_id_that_is_in_use_is_refused_and_both_nodes_are_named() {
    if crate::cluster::passed_in_own_process() {
        return;
    }
    trace();
    let mut cluster = Cluster::new(3, 4);
    cluster.impostors.insert(4, (2, CLUSTER));
    (1..=3).for_each(|id| cluster.start(id).unwrap());
    cluster.confirm("a", "1");
    cluster.start(4).unwrap();
    until("the node to name both places", || {
        let lines = logged(&["cannot join the cluster: node.id 2 is in use by the node at"]);
        (!lines.is_empty()).then_some(())
    });
    assert!((1..=3).all(|id| cluster.quorum(id).is_complete()));
    assert!(!cluster.quorum(4).is_member());
}
