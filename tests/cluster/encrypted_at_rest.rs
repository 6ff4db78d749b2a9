//! A cluster under load gets a master key by a rolling restart, changes the key, and has its old files
//! encrypted. Then no file shows a value, and a wrong key changes nothing. At last it is decrypted, and
//! has every record.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use millrace_testkit::admin::NodeId;
use millrace_testkit::process::output_within;
use millrace_testkit::{Cluster, Options, System, wait};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

use crate::moved_to_tls::roll;

const MINUTE: Duration = Duration::from_secs(60);
pub const KEY_FILE: &str = "millrace.encryption.key.file";
pub const OLD: &str = "old=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
pub const NEW: &str = "new=ICEiIyQlJicoKSorLC0uLzAxMjM0NTY3ODk6Ozw9Pj8=";
pub const WRONG: &str = "new=QEFCQ0RFRkdISUpLTE1OT1BRUlNUVVZXWFlaW1xdXl8=";

#[test]
fn encrypted_at_rest() {
    let workload = Workload { partitions: 3, ..Workload::default() };
    let options = Options::three()
        .with("offsets.topic.num.partitions", "1")
        .with("millrace.encryption.key.refresh.ms", "200")
        .with("millrace.metadata.entries.between.snapshots", "20");
    let mut run = Run::start("encrypted at rest", &options, &workload);
    let keys = run.cluster.folder().join("master.keys");
    set_keys(&keys, &[OLD]);
    roll(&mut run, |properties| properties.set(KEY_FILE, keys.display()));
    rotate(&run.cluster, &keys);

    let refusal = offline(&run.cluster, 1, "storage encrypt").unwrap_err();
    assert!(refusal.ends_with("stop the node first.\n"), "{refusal}");
    for id in run.cluster.ids() {
        // A killed node may have torn files.
        run.strike(id, if id == 2 { Cluster::kill } else { Cluster::stop });
        let readable = with_known_values(run.cluster.node(id).data());
        assert!(readable.iter().any(|path| path.ends_with(first_segment())), "{readable:?}");
        offline(&run.cluster, id, "storage encrypt").unwrap();
        if id == 1 {
            read_with_commands(&run.cluster);
            refuse_wrong_keys(&mut run.cluster, &keys);
        }
        come_back(&mut run, id);
    }
    for id in run.cluster.ids() {
        run.strike(id, Cluster::stop);
        let node = run.cluster.node(id);
        assert_eq!(with_known_values(node.data()), Vec::<PathBuf>::new());
        assert!(!node.output().contains(&NEW[4..20]));
        offline(&run.cluster, id, "storage decrypt").unwrap();
        let readable = with_known_values(node.data());
        assert!(readable.iter().any(|path| path.extension() == Some("entries".as_ref())));
        run.cluster.node_mut(id).change_properties(|properties| properties.remove(KEY_FILE));
        come_back(&mut run, id);
    }
    run.finish().expect_sound();
}

fn first_segment() -> String {
    format!("{TOPIC}-0/00000000000000000000.log")
}

fn come_back(run: &mut Run, id: NodeId) {
    run.cluster.restart(id);
    run.cluster.wait_in_sync(TOPIC, MINUTE);
    run.wait_progress(MINUTE);
}

/// Replaces the file in one step, as an editor on Windows would write it.
pub fn set_keys(file: &Path, lines: &[&str]) {
    let new = file.with_extension("new");
    fs::write(&new, format!("\u{feff}{}\r\n", lines.join("\r\n"))).expect("the folder is writable");
    fs::rename(new, file).expect("the folder is writable");
}

fn rotate(cluster: &Cluster, keys: &Path) {
    let doctor_says = |words: &str, is_wanted: bool| {
        wait::until(words, MINUTE, || {
            let (Ok(said) | Err(said)) = cluster.tool_output("doctor --skip-partitions");
            if said.contains(words) == is_wanted { Ok(()) } else { Err(said) }
        });
    };
    set_keys(keys, &[OLD, "new"]);
    doctor_says("line 2 is not ID=BASE64", true);
    set_keys(keys, &[OLD, NEW]);
    doctor_says("No broker and no tier uses the master key 'new'", true);
    set_keys(keys, &[NEW, OLD]);
    doctor_says("No broker and no tier uses the master key 'old'", true);
    set_keys(keys, &[NEW]);
    doctor_says("master key", false);
}

/// Runs a command that reads files, in a node's directory. Returns all that it printed.
fn command(cluster: &Cluster, id: NodeId, words: &[&str]) -> Result<String, String> {
    let System::Millrace { binary } = System::millrace() else { unreachable!("it is ours") };
    let mut command = Command::new(binary.canonicalize().expect("the binary is there"));
    command.args(words).current_dir(cluster.node(id).data());
    let ended = output_within(command, MINUTE);
    let printed = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    if ended.status.success() { Ok(printed) } else { Err(printed) }
}

/// The same with the node's properties.
fn offline(cluster: &Cluster, id: NodeId, line: &str) -> Result<String, String> {
    let properties = cluster.node(id).properties_file();
    let mut words = Vec::from_iter(line.split(' '));
    words.extend(["--config", properties.to_str().expect("the path is text")]);
    command(cluster, id, &words)
}

fn read_with_commands(cluster: &Cluster) {
    let dump = format!("dump-log --print-data-log --max-bytes 100000 --files {}", first_segment());
    assert!(has_known_value(offline(cluster, 1, &dump).expect("a dump").as_bytes()));
    let shell = "metadata-shell -s . ls /image/topics/byName";
    assert!(offline(cluster, 1, shell).expect("a list").contains(TOPIC));
    for line in [&dump, shell] {
        let refusal = command(cluster, 1, &Vec::from_iter(line.split(' '))).expect_err(line);
        assert!(refusal.contains("is encrypted") && refusal.contains("--config"), "{refusal}");
    }
    let info = offline(cluster, 1, "storage info").expect("a report");
    assert!(info.contains("version=2") && info.contains("needs the master key 'new'"), "{info}");
}

fn refuse_wrong_keys(cluster: &mut Cluster, keys: &Path) {
    let other = cluster.folder().join("other.keys");
    let node = cluster.node_mut(1);
    let before = files(node.data());
    let cases = [
        (Some(WRONG), "the master key 'new' is not the one that it was encrypted with"),
        (Some(OLD), "it needs the master key 'new'; add that key"),
        (None, "is encrypted; set millrace.encryption.key.file"),
    ];
    for (line, words) in cases {
        set_keys(&other, line.as_slice());
        node.set_property(KEY_FILE, line.map_or("", |_| other.to_str().expect("the path is text")));
        node.start();
        assert!(!node.wait_ended(MINUTE).expect("the start is refused").success());
        assert!(node.output().contains(words), "{}", node.output());
        assert!(files(node.data()) == before, "a refused start has changed a file");
    }
    node.set_property(KEY_FILE, keys.to_str().expect("the path is text"));
}

/// All files below a folder, with their content.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("a name").path()) {
        if path.is_dir() {
            found.append(&mut files(&path));
        } else {
            found.insert(path.clone(), fs::read(path).expect("the node is stopped"));
        }
    }
    found
}

fn with_known_values(folder: &Path) -> Vec<PathBuf> {
    let all = files(folder).into_iter();
    all.filter(|(_, content)| has_known_value(content)).map(|(path, _)| path).collect()
}

/// Whether these bytes show a value of the load (`PRODUCER:SEQUENCE:` and letters), or a listener in the
/// metadata.
fn has_known_value(bytes: &[u8]) -> bool {
    bytes.windows(14).any(|run| match run {
        [b'0'..=b'9', b':', letters @ ..] => letters.iter().all(u8::is_ascii_lowercase),
        _ => run[0] == b'P' && run.starts_with(b"PLAINTEXT"),
    })
}
