//! Under load and without a command, the cluster fills a new broker, relieves a disk that fills up, and replaces a broker
//! that is lost for good. The disks are unequal.

use std::fs::File;
use std::io::Write;
use std::time::Duration;

use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, SmallDisk, Workload};
use serde_json::Value;

const MINUTE: Duration = Duration::from_secs(60);

/// The percentage of a disk that is in use.
pub fn used_percent(disk: &SmallDisk) -> u64 {
    let space = rustix::fs::statvfs(disk.path()).expect("the disk is mounted");
    100 - space.f_bavail * 100 / space.f_blocks
}

/// Another program writes to the disk until this percentage is in use.
pub fn fill_to(disk: &SmallDisk, percent: u64) {
    let opened = File::options().create(true).append(true).open(disk.path().join("filler"));
    let mut file = opened.expect("there is space for a name");
    while used_percent(disk) < percent {
        file.write_all(&vec![1; 64 << 10]).expect("there is space");
    }
}

/// Writes this many MiB to a topic.
pub fn write_mebibytes(cluster: &Cluster, topic: &str, mebibytes: u32) {
    let records = mebibytes * 16;
    let line = format!(
        "producer-perf-test --topic {topic} --num-records {records} --record-size 65536 --throughput -1"
    );
    cluster.tool_output(&line).expect("there is space");
}

/// Waits until a job with these words in its title has ended in this state, and returns the job.
pub fn wait_for_job(cluster: &Cluster, title: &str, state: &str) -> Value {
    wait::until(&format!("the {title} to be {state}"), 2 * MINUTE, || {
        let status = cluster.tool_output("moves status -o json")?;
        let document: Value = serde_json::from_str(&status).map_err(|error| error.to_string())?;
        let is_wanted = |job: &&Value| {
            job["title"].as_str().is_some_and(|text| text.contains(title)) && job["state"] == state
        };
        document["jobs"].as_array().into_iter().flatten().find(is_wanted).cloned().ok_or(status)
    })
}

fn replicas_on(cluster: &Cluster, topic: &str, broker: i32) -> usize {
    let partitions = wait::until("the partitions", MINUTE, || cluster.admin().partitions(topic));
    partitions.iter().filter(|partition| partition.replicas.contains(&broker)).count()
}

/// Waits until a broker has only the folders of its replicas of `archive`.
fn wait_for_removals(cluster: &Cluster, broker: i32) {
    let replicas = replicas_on(cluster, "archive", broker);
    wait::until("the folders of moved replicas to be removed", MINUTE, || {
        let entries = std::fs::read_dir(cluster.node(broker).data()).unwrap().flatten();
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        let folders = Vec::from_iter(names.filter(|name| name.starts_with("archive-")));
        if folders.len() == replicas { Ok(()) } else { Err(format!("{folders:?}")) }
    });
}

#[test]
fn cluster_balances_itself() {
    let disks = [400, 200, 400, 400, 300].map(|mebibytes| SmallDisk::of_kilobytes(mebibytes << 10));
    let mut options = Options::three()
        .nodes(5)
        .controllers(3)
        .spare(1)
        .with("offsets.topic.num.partitions", "2")
        .with("log.segment.delete.delay.ms", "1000")
        .with("millrace.balancer.new.broker.wait.ms", "2000")
        .with("millrace.balancer.lost.broker.wait.ms", "5000");
    options.data = (1..).zip(disks.iter().map(|disk| disk.path().join("data"))).collect();
    let mut workload = Workload::default().on(&[1, 2, 3, 4]);
    workload.pace.per_second = 200;
    let mut run = Run::start("the cluster balances itself", &options, &workload);
    run.cluster
        .tool_output("topics create archive --partitions 10 --replication-factor 2")
        .unwrap();
    write_mebibytes(&run.cluster, "archive", 100);

    run.cluster.join(5);
    wait_for_job(&run.cluster, "filling of the new broker 5", "complete");
    assert_eq!(replicas_on(&run.cluster, "archive", 5), 4);
    assert!(replicas_on(&run.cluster, TOPIC, 5) >= 3);

    // The replicas that broker 2 has given away would otherwise free enough space without a job.
    wait_for_removals(&run.cluster, 2);
    fill_to(&disks[1], 88);
    wait_for_job(&run.cluster, "relief of full disks", "complete");
    wait::until("the disk to be relieved", MINUTE, || match used_percent(&disks[1]) {
        ..=80 => Ok(()),
        used => Err(format!("{used}% are in use")),
    });

    run.strike(4, Cluster::kill);
    wait_for_job(&run.cluster, "replacement of the lost broker 4", "complete");
    run.cluster.tool_output("broker replicas 4").expect("no replica is left");
    let listed = run.cluster.tool_output("broker list").unwrap();
    assert!(listed.lines().any(|line| line.starts_with('4') && line.contains("down")), "{listed}");
    assert!(used_percent(&disks[1]) <= 85);
    run.wait_progress(MINUTE);

    // The broker is not new when it comes back.
    run.cluster.restart(4);
    run.cluster.wait_in_sync(TOPIC, MINUTE);
    let status = run.cluster.tool_output("moves status").unwrap();
    assert!(status.starts_with("No job is running.") && !status.contains("Note:"), "{status}");
    run.finish().expect_sound();
}
