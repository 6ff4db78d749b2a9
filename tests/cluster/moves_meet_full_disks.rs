//! No move fills a disk, and a disk without a free byte can be emptied.

use std::fs;
use std::time::Duration;

use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::SmallDisk;

use crate::cluster_balances_itself::{fill_to, used_percent, wait_for_job, write_mebibytes};

const MINUTE: Duration = Duration::from_secs(60);

fn fail(cluster: &Cluster, line: &str, expected: &str) {
    let said = cluster.tool_output(line).expect_err(line);
    assert!(said.contains(expected), "{line}: {said}");
}

fn wait_for_doctor(cluster: &Cluster, expected: &str) -> String {
    wait::until(expected, MINUTE, || {
        let said = cluster.tool_output("doctor").unwrap_or_else(|said| said);
        if said.contains(expected) { Ok(said) } else { Err(said) }
    })
}

#[test]
fn a_move_that_does_not_fit_is_refused_and_one_whose_target_fills_up_is_stopped() {
    let disk = SmallDisk::of_kilobytes(100 << 10);
    let mut options =
        Options::three().nodes(2).controllers(1).with("millrace.balancer.mode", "off");
    options.data = [(2, disk.path().join("data"))].into();
    let cluster = &Cluster::start(&options);
    for (topic, broker, mebibytes) in [("large", 1, 120), ("small", 1, 30), ("local", 2, 1)] {
        cluster
            .tool_output(&format!("topics --create --topic {topic} --replica-assignment {broker}"))
            .unwrap();
        write_mebibytes(cluster, topic, mebibytes);
    }
    fail(cluster, "broker drain 1 --yes", "large-0 needs 120.");
    fail(cluster, "topics alter large --replication-factor 2", "has room for");
    let refused = cluster.admin().reassign("large", &[(0, Some(vec![2]))]).unwrap_err();
    assert!(refused.to_string().contains("does not fit on broker 2"), "{refused}");

    let mut alter = cluster.start_tool("topics alter small --replication-factor 2 --throttle 1K");
    alter.wait_output("Moved 0 of 1 partitions", MINUTE);
    wait_for_doctor(cluster, "reassignment of small to a replication factor of 2 has moved 0 of 1");
    fill_to(&disk, 80);
    assert_eq!(alter.wait(MINUTE).and_then(|status| status.code()), Some(1), "{}", alter.output());
    assert!(alter.output().contains("small-0 was stopped before it filled"), "{}", alter.output());
    wait_for_doctor(cluster, "was stopped before it filled");
    write_mebibytes(cluster, "local", 1);

    disk.free();
    cluster.tool_output("topics alter small --replication-factor 2").expect("the move fits now");
    cluster.wait_partitions("small", "two replicas", MINUTE, |partitions| {
        partitions[0].isr.len() == 2
    });
}

#[test]
fn a_disk_without_a_free_byte_is_emptied_into_another_directory_unless_that_is_cordoned() {
    let disk = SmallDisk::of_kilobytes(100 << 10);
    let folder = tempfile::tempdir().unwrap();
    let roomy = SmallDisk::of_kilobytes(400 << 10);
    let full = disk.path().join("data");
    let other = roomy.path().join("data");
    let mut options = Options::three()
        .nodes(1)
        .with("millrace.balancer.mode", "advise")
        .with("millrace.balancer.new.broker.wait.ms", "1000");
    options.properties.set("metadata.log.dir", folder.path().join("metadata").display());
    options.properties.set("cordoned.log.dirs", other.display());
    options.data = [(1, full.clone())].into();
    options.more_data = [(1, vec![other.clone()])].into();
    let cluster = &Cluster::start(&options);
    cluster.tool_output("topics create t --partitions 4 --replication-factor 1").unwrap();
    write_mebibytes(cluster, "t", 60);
    let logs_in = |directory| {
        let names = fs::read_dir(directory).unwrap().flatten().map(|entry| entry.file_name());
        names.filter(|name| name.len() == 3 && name.to_string_lossy().starts_with("t-")).count()
    };
    assert_eq!([logs_in(&full), logs_in(&other)], [4, 0]);
    fail(
        cluster,
        "configs --alter --broker 1 --add-config cordoned.log.dirs=/nowhere",
        "Missing entries : /nowhere",
    );

    wait::until("a full disk", MINUTE, || {
        // The broker frees its journal when its disk is full.
        disk.fill();
        let said = cluster.tool_output("doctor").unwrap_or_else(|said| said);
        assert!(!said.contains("millrace rebalance"), "no directory may take a replica: {said}");
        if said.contains("refuses records") { Ok(()) } else { Err(said) }
    });
    cluster.tool_output("configs --alter --broker 1 --add-config cordoned.log.dirs=[]").unwrap();
    disk.fill();
    wait_for_doctor(cluster, "the balancer would start the relief of full disks");
    wait_for_doctor(cluster, "millrace rebalance");
    assert_eq!(logs_in(&full), 4);
    disk.fill();
    cluster
        .tool_output("configs --alter --broker-defaults --add-config millrace.balancer.mode=on")
        .unwrap();
    wait_for_job(cluster, "relief of full disks", "complete");
    assert!((1..=3).contains(&logs_in(&other)) && used_percent(&disk) < 100);
    write_mebibytes(cluster, "t", 1);
    let ends = cluster.tool_output("get-offsets --topic t").unwrap();
    let ends = ends.lines().filter_map(|line| line.rsplit(':').next()?.parse::<u32>().ok());
    assert_eq!(ends.sum::<u32>(), 61 * 16);
}
