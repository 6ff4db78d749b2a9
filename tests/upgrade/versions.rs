//! Replaces the binary of a stopped node, and checks that the node keeps its logs.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use millrace_testkit::admin::NodeId;
use millrace_testkit::process::output_within;
use millrace_testkit::{Cluster, System};
use millrace_tests::stored;

const MINUTE: Duration = Duration::from_secs(60);

/// The first segment of each partition of a topic on one node. They are held open, so no other file gets their inodes.
pub struct FirstSegments {
    node: NodeId,
    files: Vec<(PathBuf, File)>,
}

impl FirstSegments {
    pub fn hold(cluster: &Cluster, node: NodeId, topic: &str) -> FirstSegments {
        let folders = (0..).map(|index| cluster.node(node).partition(&format!("{topic}-{index}")));
        let paths = folders.map(|folder| folder.join(format!("{:020}.log", 0)));
        let files = paths.map_while(|path| File::open(&path).ok().map(|file| (path, file)));
        let files = Vec::from_iter(files);
        assert!(!files.is_empty(), "node {node} has no segment of {topic}");
        FirstSegments { node, files }
    }

    /// Asserts that the node has copied no log anew.
    pub fn expect_kept(self, cluster: &Cluster) {
        stored::expect_whole_logs(cluster, self.node);
        for (path, held) in self.files {
            let [before, now] = [held.metadata(), fs::metadata(&path)].map(Result::unwrap);
            assert_eq!(before.ino(), now.ino(), "{} was copied anew", path.display());
        }
    }
}

/// Gives a stopped node the binary of `system`. A version before 0.5.0 needs an export of the new version's files.
pub fn set_version(cluster: &mut Cluster, id: NodeId, system: &System) {
    let new = System::from_environment();
    let has_new_files = cluster.node(id).data().join("millrace.replicas").exists();
    // The export came with format 20, so a version that has the command reads that format.
    let help = output_within(command(system, &["storage", "--help"]), MINUTE);
    let reads_new_files = String::from_utf8_lossy(&help.stdout).contains("export");
    cluster.node_mut(id).set_system(system.clone());
    if !has_new_files || reads_new_files {
        return;
    }
    // Versions before 0.3.0 do not read the file that makes later ones refuse. They lack this command too.
    if output_within(command(system, &["erase", "--help"]), MINUTE).status.success() {
        let node = cluster.node_mut(id);
        node.start();
        let ended = node.wait_ended(MINUTE).map(|status| status.code());
        assert_eq!(ended, Some(Some(1)), "a start without an export: {}", node.output());
    }
    let mut export = command(&new, &["storage", "export", "-c"]);
    export.arg(cluster.node(id).properties_file());
    let ended = output_within(export, MINUTE);
    assert!(ended.status.success(), "{ended:?}");
}

fn command(system: &System, words: &[&str]) -> Command {
    let mut command = Command::new(binary(system));
    command.args(words);
    command
}

fn binary(system: &System) -> &PathBuf {
    let System::Millrace { binary } = system else { panic!("the test needs Millrace") };
    binary
}
