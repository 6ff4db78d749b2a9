//! What a broker has stored about its logs: the rows of its replica tables, and its manifests.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::Disk;
use millrace_host::disk::{RealDisk, read_file};
use millrace_storage::inspect::{self, MANIFEST, ManifestInfo, REPLICA_TABLE, RowInfo};
use millrace_testkit::admin::NodeId;
use millrace_testkit::{Cluster, wait};

/// More than a file of these tests ever has.
const MAX_FILE_BYTES: u64 = 1 << 30;
const MINUTE: Duration = Duration::from_secs(60);

/// What a broker logs when it opens a log that is not whole.
pub const NOT_WHOLE: &str = "a log is not as this broker left it";

/// The rows of a log directory; none if its table is missing or unreadable.
pub fn rows(disk: &dyn Disk, directory: &Path) -> Vec<RowInfo> {
    let bytes = read_file(disk, &directory.join(REPLICA_TABLE), MAX_FILE_BYTES);
    inspect::replica_table(&bytes.unwrap_or_default()).map(|table| table.rows).unwrap_or_default()
}

/// The row of one replica.
pub fn row(disk: &dyn Disk, directory: &Path, topic: &str, index: i32) -> Option<RowInfo> {
    rows(disk, directory)
        .into_iter()
        .find(|row| row.topic.as_str() == topic && row.id.index == index)
}

/// The manifest of a partition's folder, if it is readable.
pub fn manifest(disk: Arc<dyn Disk>, folder: &Path) -> Option<ManifestInfo> {
    inspect::manifest(disk, folder).ok().flatten()
}

/// The high watermark of a replica in the table of a real directory; 0 without a row.
pub fn high_watermark(directory: &Path, topic: &str, index: i32) -> i64 {
    row(&RealDisk, directory, topic, index).map_or(0, |row| row.high_watermark.get())
}

/// Waits until the table of a real directory has this high watermark.
pub fn wait_high_watermark(directory: &Path, topic: &str, index: i32, expected: i64) {
    wait::until("the high watermark to be stored", MINUTE, || {
        let stored = high_watermark(directory, topic, index);
        if stored == expected { Ok(()) } else { Err(format!("{stored}, not {expected}")) }
    });
}

/// Gives a real folder Kafka's `partition.metadata` for its manifest, so that the next start imports it.
pub fn replace_manifest_by_topic_id(folder: &Path) {
    let topic = manifest(Arc::new(RealDisk), folder).expect("the folder has a manifest").id.topic;
    let text = format!("version: 0\ntopic_id: {topic}");
    fs::write(folder.join("partition.metadata"), text).expect("the folder exists");
    fs::remove_file(folder.join(MANIFEST)).expect("the file exists");
}

/// Asserts that a node has found each log whole since its last start, and has set nothing aside.
pub fn expect_whole_logs(cluster: &Cluster, id: NodeId) {
    let said = cluster.node(id).output();
    assert!(!said.contains(NOT_WHOLE), "node {id}: {said}");
    for directory in cluster.node(id).directories() {
        for entry in fs::read_dir(directory).expect("the directory exists").flatten() {
            let path = entry.path().display().to_string();
            assert!(!path.ends_with("-stray"), "{path} was set aside: {said}");
        }
    }
}
