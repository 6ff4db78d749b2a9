//! The old version, and the check that a node keeps its logs when its version changes.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use millrace_testkit::admin::NodeId;
use millrace_testkit::{Cluster, System};
use millrace_tests::stored;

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

/// The version that the upgrade starts from.
pub fn old_version() -> System {
    let binary = std::env::var_os("MILLRACE_OLD_BIN").expect("`tests/run upgrade` sets it");
    System::of_binary(binary.into())
}
