//! What format 5 adds to a sample: a tier with plain and sealed objects, a complete erasure, and a node
//! that got its master key after its first records.

use std::fs;
use std::path::Path;

use millrace_testkit::admin::NewTopic;
use millrace_testkit::{Cluster, Options, wait};

use super::{MINUTE, produce, records};

const TOPIC: &str = "tiered";
const KEY_FILE: &str = "millrace.encryption.key.file";
const MASTER_KEY: &str = "sample=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n";

/// The store and the key file, in the folder of a sample.
pub const FILES: [&str; 2] = ["tier", "master.keys"];

/// Gives the node the store in `folder`.
pub fn with_store(options: Options, folder: &Path) -> Options {
    let store = folder.join(FILES[0]);
    fs::create_dir_all(&store).expect("the folder is ours");
    options
        .with("remote.log.storage.system.enable", "true")
        .with("millrace.remote.url", &format!("file://{}", store.display()))
        .with("remote.log.manager.task.interval.ms", "100")
        .with("log.initial.task.delay.ms", "0")
        .with("log.retention.check.interval.ms", "100")
}

/// Gives the node the key file in `folder`.
pub fn with_key(options: Options, folder: &Path) -> Options {
    options.with(KEY_FILE, &folder.join(FILES[1]).display().to_string())
}

/// Fills a tier, erases a key from it, and goes on with a master key, which is written to `folder`.
pub fn write(cluster: &mut Cluster, folder: &Path) {
    let configs = vec![
        ("remote.storage.enable", "true"),
        ("retention.ms", "-1"),
        ("local.retention.ms", "300"),
        ("millrace.key.index", "true"),
    ];
    let new = NewTopic { name: TOPIC, assignment: vec![], partitions: 1, replication: 1, configs };
    cluster.admin().create_topic(&new).expect("the topic is new");
    cluster.wait_in_sync(TOPIC, MINUTE);
    upload(cluster, 0..60);
    let erase = format!("erase --topic {TOPIC} --key key-3 --yes");
    cluster.tool_output(&erase).expect("the erasure completes");

    let keys = folder.join(FILES[1]);
    fs::write(&keys, MASTER_KEY).expect("the folder is ours");
    cluster.stop(1);
    cluster.node_mut(1).set_property(KEY_FILE, &keys.display().to_string());
    cluster.restart(1);
    upload(cluster, 60..120);
    produce(cluster, "plain", "none", 1000..1020);
}

/// The tier's records, the history of a key in it, and the erasures.
pub fn describe(cluster: &Cluster) -> String {
    let history = cluster.tool_output(&format!("get --topic {TOPIC} --key key-4 --all"));
    let history = history.expect("the key has records");
    let values = history.matches(" of tiered").count();
    let erasures = cluster.tool_output("erase --status").expect("the controller answers");
    let complete = erasures.lines().filter(|line| line.contains(TOPIC)).count();
    format!("{}{values} records of key-4\n{complete} erasures\n", records(cluster, TOPIC, 1))
}

/// Writes records, and waits until only the tier has them.
fn upload(cluster: &Cluster, numbers: std::ops::Range<u32>) {
    let only_segment = format!("{:020}.log", numbers.end);
    produce(cluster, TOPIC, "none", numbers);
    wait::until("local retention", MINUTE, || {
        let entries = fs::read_dir(cluster.node(1).partition(&format!("{TOPIC}-0")));
        let entries = entries.map_err(|error| error.to_string())?.filter_map(Result::ok);
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        let segments = Vec::from_iter(names.filter(|name| name.ends_with(".log")));
        // From format 20 on, an empty log has no segment.
        let is_empty = segments.iter().all(|name| *name == only_segment);
        if is_empty { Ok(()) } else { Err(format!("{segments:?}")) }
    });
}
