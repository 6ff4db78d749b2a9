//! A clone of the cluster has run from snapshots, and one node then gets the clone's disk. Its terms, epochs and
//! offsets look like the cluster's own. The node must end before it takes part.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use millrace_testkit::admin::NodeId;
use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::stored;

use crate::majority_lost_for_good::produce;
use crate::one_wrong_node::damage::copy;

const MINUTE: Duration = Duration::from_secs(60);
const METADATA: &str = "__millrace_metadata";
const TABLE: &str = "millrace.replicas";
const MANIFEST: &str = "orders-0/manifest";

/// The metadata that lies beside the clone's logs.
#[derive(Clone, Copy, PartialEq)]
enum Metadata {
    Clones,
    Own,
    Lost,
}

/// A running cluster with the records 0 to 9 and 200 to 209. Its clone has 100 to 119 instead of the latter.
fn cluster_and_clone(options: Options) -> Cluster {
    let mut cluster = stopped_cluster_and_clone(options);
    go_on(&mut cluster);
    cluster
}

/// The cluster has not run since the snapshots from which its clone started.
fn stopped_cluster_and_clone(options: Options) -> Cluster {
    let mut cluster = Cluster::start(&options);
    let last = options.nodes;
    let create = format!("topics create orders --replica-assignment {last}:1:2");
    cluster.tool_output(&create).expect("a live cluster");
    cluster.wait_in_sync("orders", MINUTE);
    produce(&cluster, 0..10);
    stop_all(&mut cluster);
    for id in cluster.ids() {
        copy(cluster.node(id).data(), &shelf(&cluster, "snapshot", id));
    }

    cluster.start_all();
    cluster.wait_in_sync("orders", MINUTE);
    produce(&cluster, 100..120);
    let offsets = cluster.folder().join("offsets.json");
    let json =
        r#"{"partitions": [{"topic": "orders", "partition": 0, "offset": 5}], "version": 1}"#;
    fs::write(&offsets, json).expect("the folder exists");
    let delete = format!("records delete --offset-json-file {}", offsets.display());
    cluster.tool_output(&delete).expect("a live cluster");
    cluster.tool_output("topics create only-in-the-clone").expect("a live cluster");
    stop_all(&mut cluster);
    for id in cluster.ids() {
        swap(cluster.node(id).data(), &shelf(&cluster, "snapshot", id));
        fs::rename(shelf(&cluster, "snapshot", id), shelf(&cluster, "clone", id))
            .expect("the folders exist");
    }
    cluster
}

fn go_on(cluster: &mut Cluster) {
    cluster.start_all();
    cluster.wait_in_sync("orders", MINUTE);
    produce(cluster, 200..210);
}

fn shelf(cluster: &Cluster, name: &str, id: NodeId) -> PathBuf {
    cluster.folder().join(format!("{name}-{id}"))
}

fn swap(one: &Path, other: &Path) {
    let between = one.with_extension("between");
    for (from, to) in [(one, &*between), (other, one), (&*between, other)] {
        fs::rename(from, to).expect("the folders exist");
    }
}

fn stop_all(cluster: &mut Cluster) {
    cluster.wait_voters_caught_up(MINUTE);
    cluster.ids().into_iter().rev().for_each(|id| cluster.stop(id));
}

fn expect_refusal(cluster: &mut Cluster, id: NodeId, folder: &Path) {
    let node = cluster.node_mut(id);
    let ended = node.wait_ended(MINUTE).map(|status| status.code());
    let said = node.output();
    assert_eq!(ended, Some(Some(1)), "{said}");
    let cause = format!("{} was last used in a clone of this cluster, since", folder.display());
    assert!(said.contains(&cause), "{said}");
}

fn let_node_3_lead(cluster: &Cluster) {
    cluster.wait_in_sync("orders", MINUTE);
    wait::until("node 3 to lead", MINUTE, || {
        let elected = cluster.admin().elect_preferred("orders", &[0]);
        if cluster.leader_of("orders", 0) == 3 { Ok(()) } else { Err(format!("{elected:?}")) }
    });
}

/// Starts the node on its own disk.
fn expect_all_records(cluster: &mut Cluster, id: NodeId) {
    cluster.restart(id);
    cluster.wait_in_sync("orders", MINUTE);
    produce(cluster, 300..301);
    let read = cluster
        .tool_output("consume orders --from-beginning --max-messages 21")
        .expect("a live cluster");
    let numbers = Vec::from_iter(read.lines().map(|line| line.parse::<u32>().expect("a number")));
    assert_eq!(numbers, Vec::from_iter((0..10).chain(200..210).chain(300..301)));
    assert!(
        !cluster.tool_output("topics list").expect("a live cluster").contains("only-in-the-clone")
    );
}

#[test]
fn a_controller_or_a_broker_with_it_ends() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = cluster_and_clone(Options::three().nodes(4).controllers(3));
    let cases =
        [Metadata::Clones, Metadata::Own, Metadata::Lost].map(|kept| [(4, kept), (1, kept)]);
    for (id, metadata) in cases.into_iter().flatten() {
        cluster.stop(id);
        let own = cluster.node(id).data().to_owned();
        let of_clone = cluster.folder().join("wrong");
        copy(&shelf(&cluster, "clone", id), &of_clone);
        if metadata != Metadata::Clones {
            fs::remove_dir_all(of_clone.join(METADATA)).expect("the folders exist");
        }
        if metadata == Metadata::Own {
            copy(&own.join(METADATA), &of_clone.join(METADATA));
        }
        swap(&own, &of_clone);
        cluster.node_mut(id).start();
        expect_refusal(&mut cluster, id, &own);
        swap(&own, &of_clone);
        fs::remove_dir_all(of_clone).expect("the folders exist");
        cluster.restart(id);
        cluster.wait_in_sync("orders", MINUTE);
    }
    cluster.stop(4);
    expect_all_records(&mut cluster, 4);
}

#[test]
fn in_a_restart_of_all_it_waits_for_the_third_controller() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = cluster_and_clone(Options::three());
    stop_all(&mut cluster);
    let own = cluster.node(3).data().to_owned();
    swap(&own, &shelf(&cluster, "clone", 3));
    [3, 1].into_iter().for_each(|id| cluster.node_mut(id).start());
    wait::until("node 3 to wait", MINUTE, || {
        let said = cluster.node(3).output();
        if said.contains("waits until another controller responds") { Ok(()) } else { Err(said) }
    });
    cluster.node_mut(2).start();
    expect_refusal(&mut cluster, 3, &own);
    swap(&own, &shelf(&cluster, "clone", 3));
    expect_all_records(&mut cluster, 3);
}

/// The other controllers are older copies, as in a restore. They also hear the clone's runs from the refused node.
#[test]
fn it_does_not_pass_for_the_newest_copy() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = stopped_cluster_and_clone(Options::three());
    let own = cluster.node(3).data().to_owned();
    swap(&own, &shelf(&cluster, "clone", 3));
    for _ in 0..2 {
        [3, 1, 2].into_iter().for_each(|id| cluster.node_mut(id).start());
        expect_refusal(&mut cluster, 3, &own);
        [1, 2].into_iter().for_each(|id| cluster.wait_started(id));
        [1, 2].into_iter().for_each(|id| cluster.stop(id));
    }
    swap(&own, &shelf(&cluster, "clone", 3));
    go_on(&mut cluster);
    cluster.stop(3);
    expect_all_records(&mut cluster, 3);
}

#[test]
fn one_folder_of_it_is_copied_anew() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = cluster_and_clone(Options::three());
    cluster.kill(3);
    swap(&cluster.node(3).partition("orders-0"), &shelf(&cluster, "clone", 3).join("orders-0"));
    cluster.restart(3);
    let_node_3_lead(&cluster);
    cluster.stop(1);
    expect_all_records(&mut cluster, 1);
}

#[test]
fn its_table_does_not_vouch_for_its_folder() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = cluster_and_clone(Options::three());
    // After a power cut, the longest log wins.
    (1..=3).for_each(|id| cluster.pause(id));
    (1..=3).for_each(|id| cluster.kill(id));
    for name in ["orders-0", TABLE] {
        swap(&cluster.node(3).data().join(name), &shelf(&cluster, "clone", 3).join(name));
    }
    cluster.start_all();
    let_node_3_lead(&cluster);
    cluster.stop(1);
    expect_all_records(&mut cluster, 1);
}

#[test]
fn its_log_starts_delete_nothing() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = cluster_and_clone(Options::three());
    let cases = [(&[TABLE][..], false), (&[TABLE, MANIFEST], false), (&[TABLE], true)];
    for (names, are_runs_damaged) in cases {
        (1..=3).for_each(|id| cluster.pause(id));
        (1..=3).for_each(|id| cluster.kill(id));
        let own = cluster.node(3).data().to_owned();
        for name in names {
            fs::copy(shelf(&cluster, "clone", 3).join(name), own.join(name)).unwrap();
        }
        if are_runs_damaged {
            fs::write(own.join("millrace.runs"), "damaged").unwrap();
        }
        cluster.start_all();
        let_node_3_lead(&cluster);
        let first = cluster.tool_output("consume orders --from-beginning --max-messages 1");
        assert_eq!(first.unwrap().trim(), "0", "{names:?}, {are_runs_damaged}");
    }
}

#[test]
fn its_log_start_does_not_outlast_its_folder() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = cluster_and_clone(Options::three());
    stop_all(&mut cluster);
    let data = cluster.node(3).data().to_owned();
    let of_clone = shelf(&cluster, "clone", 3);
    fs::copy(of_clone.join(TABLE), data.join(TABLE)).unwrap();
    let saved = cluster.folder().join("saved");
    copy(&data.join("orders-0"), &saved);
    fs::copy(of_clone.join(MANIFEST), data.join(MANIFEST)).unwrap();
    cluster.node_mut(3).start();
    wait::until("node 3 to open its logs", MINUTE, || {
        let said = cluster.node(3).output();
        if said.contains("opened the logs") { Ok(()) } else { Err(said) }
    });
    cluster.stop(3);
    fs::remove_dir_all(data.join("orders-0")).unwrap();
    copy(&saved, &data.join("orders-0"));
    cluster.start_all();
    let_node_3_lead(&cluster);
    let first = cluster.tool_output("consume orders --from-beginning --max-messages 1");
    assert_eq!(first.unwrap().trim(), "0");
}

#[test]
fn a_folder_in_the_format_of_kafka_adopts_no_log_start_in_a_finalized_cluster() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&Options::three());
    cluster.tool_output("topics create orders --replica-assignment 3:1:2").unwrap();
    cluster.wait_in_sync("orders", MINUTE);
    produce(&cluster, 0..10);
    cluster.stop(3);
    stored::replace_manifest_by_topic_id(&cluster.node(3).partition("orders-0"));
    for entry in fs::read_dir(cluster.node(3).partition("orders-0")).unwrap().flatten() {
        let name = entry.file_name().into_string().unwrap();
        if !name.ends_with(".log") && name != "partition.metadata" {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    let starts = cluster.node(3).data().join("log-start-offset-checkpoint");
    fs::write(starts, "0\n1\norders 0 5\n").unwrap();
    cluster.restart(3);
    let_node_3_lead(&cluster);
    let first = cluster.tool_output("consume orders --from-beginning --max-messages 1");
    assert_eq!(first.unwrap().trim(), "0");
}

#[test]
fn its_metadata_alone_ends_the_node() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = cluster_and_clone(Options::three());
    cluster.stop(3);
    let own = cluster.node(3).data().join(METADATA);
    let of_clone = shelf(&cluster, "clone", 3).join(METADATA);
    swap(&own, &of_clone);
    cluster.node_mut(3).start();
    expect_refusal(&mut cluster, 3, &own);
    swap(&own, &of_clone);
    expect_all_records(&mut cluster, 3);
}

#[test]
fn nodes_that_are_restored_one_after_the_other_are_no_clones() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let mut cluster = Cluster::start(&Options::three());
    cluster.tool_output("topics create orders --replica-assignment 1:2:3").expect("a live cluster");
    let heal = |cluster: &mut Cluster, id| {
        cluster.restart(id);
        cluster.wait_in_sync("orders", MINUTE);
        cluster.wait_voters_caught_up(MINUTE);
    };
    cluster.wait_in_sync("orders", MINUTE);
    for id in [2, 3, 1] {
        cluster.stop(id);
        copy(cluster.node(id).data(), &shelf(&cluster, "snapshot", id));
        heal(&mut cluster, id);
        produce(&cluster, 0..10);
    }
    for id in [2, 3, 1] {
        cluster.stop(id);
        swap(cluster.node(id).data(), &shelf(&cluster, "snapshot", id));
        heal(&mut cluster, id);
    }
    assert!(!cluster.node(1).output().contains("clone"), "{}", cluster.node(1).output());
}
