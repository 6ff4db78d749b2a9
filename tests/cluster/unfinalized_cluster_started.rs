//! Three stopped nodes whose metadata is below level 10 start with this version. No node changes a file before a
//! majority runs this version, and a node that meets a running old one exits.
//!
//! 0.5.0 wrote the sample: `format --release-version 4.0`, which leaves the level at 0, and then 300 records in the
//! topic `orders`, with three partitions and three replicas.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::messages::api_versions_response::FinalizedFeatureKey;
use kafka_protocol::protocol::Encodable;
use millrace_host::disk::RealDisk;
use millrace_metadata::Record;
use millrace_quorum::inspect;
use millrace_testkit::process::output_within;
use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};
use tempfile::TempDir;

const MINUTE: Duration = Duration::from_secs(60);
const CLUSTER_ID: &str = "bWlsbHJhY2UtbGV2ZWwtMA";

fn stopped_cluster() -> (TempDir, Cluster) {
    let archive = "cluster/unfinalized_cluster_started/level-0.tar.gz";
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut unpack = Command::new("tar");
    unpack.arg("-xzf").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(archive));
    unpack.arg("-C").arg(folder.path());
    assert!(output_within(unpack, MINUTE).status.success(), "{archive} is damaged");
    let mut options = Options::three()
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS");
    options.data.extend((1..=3).map(|id| (id, folder.path().join(id.to_string()))));
    let cluster = Cluster::around_data(&options, CLUSTER_ID);
    (folder, cluster)
}

/// The content of each file in and below a folder.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).expect("the folder exists") {
        let path = entry.expect("the folder can be listed").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), fs::read(&path).expect("the file can be read"));
        }
    }
    found
}

fn start_and_expect_wait(cluster: &mut Cluster) {
    let node = cluster.node_mut(1);
    node.start();
    wait::until("the node to wait for the others", MINUTE, || {
        let said = node.output();
        let waits = said.contains("until a majority of the controllers runs this version");
        if waits { Ok(()) } else { Err(said) }
    });
}

/// Responds to ApiVersions as a running node below level 10 does.
fn respond_as_old_node(mut stream: TcpStream) -> io::Result<()> {
    let mut length = [0; 4];
    stream.set_nonblocking(false)?;
    stream.read_exact(&mut length)?;
    let mut request = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut request)?;
    let feature = FinalizedFeatureKey::default().with_name("metadata.version".into());
    let feature = feature.with_min_version_level(25).with_max_version_level(25);
    let response = ApiVersionsResponse::default().with_finalized_features(vec![feature]);
    // The correlation id follows the key and the version.
    let mut frame = request[4..8].to_vec();
    response.encode(&mut frame, 3).map_err(io::Error::other)?;
    stream.write_all(&[&(frame.len() as u32).to_be_bytes()[..], &frame].concat())
}

#[test]
fn a_node_changes_no_file_until_a_majority_runs_this_version() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let (_folder, mut cluster) = stopped_cluster();
    let before = files(cluster.node(1).data());
    start_and_expect_wait(&mut cluster);
    assert!(files(cluster.node(1).data()) == before, "the waiting node has changed a file");

    cluster.restart(2);
    cluster.wait_started(1);
    // The last node learns that the level has risen without it.
    cluster.restart(3);
    cluster.wait_in_sync("orders", MINUTE);
    let records = cluster.tool_output("consume orders --from-beginning --max-messages 300");
    let records = records.expect("the topic can be read");
    let mut numbers = Vec::from_iter(records.lines().filter_map(|line| line.parse::<u32>().ok()));
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=300));
    crate::data_of_released_versions_opened::expect_oldest_level(&cluster, Path::new("level-0"));
    roll_under_load(cluster);
}

/// The rolling upgrade and the way back, as far as one build can show them: at level 10 the cluster stores its first
/// ACL as 0.5.0 needs it, survives restarts, and rises only by the operator's command. `tests/upgrade` runs both builds.
fn roll_under_load(cluster: Cluster) {
    let mut run = Run::on("level 10", cluster, &Workload::default());
    let acl = "acls --add --allow-principal User:reader --operation Read --topic guarded";
    run.cluster.tool_output(acl).expect("the ACL is created");
    for id in run.cluster.ids() {
        run.strike(id, Cluster::stop);
        run.wait_progress(MINUTE);
        let stored = inspect::replay(&RealDisk, run.cluster.node(id).data());
        let records = Vec::from_iter(stored.expect("the metadata is whole").image.records());
        for (name, level) in [("millrace.records.version", 10), ("millrace.records.in.use", 1)] {
            let feature = Record::FeatureLevel { name: name.into(), level };
            assert!(records.contains(&feature), "node {id} lacks {feature:?}");
        }
        run.cluster.restart(id);
        run.cluster.wait_in_sync(TOPIC, MINUTE);
    }
    wait::until("level 11", MINUTE, || run.cluster.tool_output("features upgrade --all"));
    run.wait_progress(MINUTE);
    run.finish().expect_sound();
}

#[test]
fn a_waiting_node_exits_when_it_is_stopped_or_meets_an_old_node() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let (_folder, mut cluster) = stopped_cluster();
    let before = files(cluster.node(1).data());
    start_and_expect_wait(&mut cluster);
    assert!(cluster.node_mut(1).stop().success());
    expect_exit_beside_old_node(&mut cluster);
    assert!(files(cluster.node(1).data()) == before, "the refused node has changed a file");

    cluster.node_mut(1).wipe();
    cluster.node(1).format(CLUSTER_ID);
    expect_exit_beside_old_node(&mut cluster);
}

fn expect_exit_beside_old_node(cluster: &mut Cluster) {
    let port = cluster.node(2).controller_port();
    let old_node = TcpListener::bind(("127.0.0.1", port)).expect("node 2 does not run");
    old_node.set_nonblocking(true).expect("the socket is open");
    let node = cluster.node_mut(1);
    node.start();
    let status = wait::until("the node to exit", MINUTE, || {
        let responded = old_node.accept().and_then(|(stream, _)| respond_as_old_node(stream));
        node.wait_ended(Duration::from_millis(20)).ok_or_else(|| format!("{responded:?}"))
    });
    let said = node.output();
    assert_eq!(status.code(), Some(1), "{said}");
    for words in [&format!(":{port} runs an older version"), "Without downtime", "With downtime"] {
        assert!(said.contains(words), "{said}");
    }
}
