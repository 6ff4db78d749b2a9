//! The commands that read files: ours and Kafka's print the same for the same files.
//!
//! `kafka-metadata.tar.gz` holds the metadata log and a snapshot of a Kafka 4.3.1 node with topics,
//! settings, quotas, an ACL and a SCRAM user.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use millrace_testkit::process::output_within;
use millrace_testkit::system;
use tempfile::TempDir;

use crate::Case;
use crate::bench::{Bench, MINUTE, finish};

pub const CASES: &[Case] = &[
    ("files_of_partitions_are_dumped", partitions),
    ("files_with_damage_are_dumped", damage),
    ("files_of_kafkas_metadata_are_read", metadata),
    ("files_are_formatted_and_described", storage),
];

const DUMP: &str = "kafka-dump-log.sh";

fn partitions(bench: &mut Bench) {
    let ours = unpack("tests/cluster/formats/2.tar.gz");
    let kafkas = written_by_kafka();
    for (data, transactional) in [(&*ours.path().join("data"), "ledger"), (kafkas.path(), "txn")] {
        let files_option = |topic, suffix| format!("--files {}", files(data, topic, suffix));
        let lines = [
            files_option("", ".log"),
            files_option(transactional, ".log") + " --deep-iteration",
            files_option("", ".snapshot"),
            files_option("", "index"),
            files_option("", "index") + " --verify-index-only",
            files_option("", "index") + " --index-sanity-check",
            files_option("p", ".log") + " --print-data-log",
            files_option("p", ".log") + " --max-bytes 300",
            files_option("compacted", ".log") + " --print-data-log --skip-record-metadata",
            files_option("compacted", ".log") + " --key-decoder-class",
            files_option("plain", ".log")
                + " --value-decoder-class org.apache.kafka.tools.api.IntegerDecoder",
            files_option("__consumer", ".log") + " --offsets-decoder",
            files_option("__consumer", ".log") + " --offsets-decoder --skip-record-metadata",
            files_option("compacted", ".log") + " --offsets-decoder",
            files_option("plain", ".metadata"),
        ];
        compare(bench, DUMP, "", &lines);
    }
    let transactions = files(&ours.path().join("data"), "__transaction", ".log");
    compare(bench, DUMP, "--transaction-log-decoder --files", &[transactions]);
    let missing = format!("--files {}/7.log", ours.path().display());
    let wrong = ["--print-data-log", "--files", "--nothing", "--files x.log", &missing];
    compare(bench, DUMP, "", &wrong);
}

fn damage(bench: &mut Bench) {
    type Damage = fn(&mut Vec<u8>);
    let folder = written_by_kafka();
    let cases: [(&str, Damage, &str); 9] = [
        ("log", |bytes| bytes[18] ^= 1, "--print-data-log"),
        ("log", |bytes| bytes.truncate(bytes.len() - 5), ""),
        ("log", |bytes| bytes.extend([0; 40]), ""),
        ("index", |bytes| *bytes = vec![0, 0, 0, 17, 0, 0, 0, 0], ""),
        ("index", |bytes| bytes.extend([0; 9]), "--index-sanity-check"),
        ("timeindex", |bytes| bytes[4] ^= 1, ""),
        ("timeindex", |bytes| bytes[10] ^= 1, ""),
        ("timeindex", |bytes| bytes.extend([0; 12]), "--index-sanity-check"),
        ("snapshot", |bytes| bytes[3] ^= 1, ""),
    ];
    for (suffix, damage, options) in cases {
        let path = folder.path().join(format!("plain-0/{:020}.{suffix}", 20));
        let intact = fs::read(&path).expect("Kafka wrote it");
        let mut damaged = intact.clone();
        damage(&mut damaged);
        write(&path, damaged);
        compare(bench, DUMP, options, &[format!("--files {}", path.display())]);
        write(&path, intact);
    }
}

fn metadata(bench: &mut Bench) {
    let folder = unpack("tests/compat/kafka-metadata.tar.gz");
    let log = files(folder.path(), "", ".log");
    let snapshot = files(folder.path(), "", ".checkpoint");
    compare(bench, DUMP, "--cluster-metadata-decoder --files", &[&log, &snapshot]);
    let commands = [
        "ls",
        "ls image/provenance image/topics/by* nothing",
        "find /image/ nothing",
        "tree image/{a,c,d,f,prod,s,t}* nothing",
        "cat image/topics/../topics/byName/*/? image nothing",
        "cat",
    ];
    // Kafka's shell can hang in the shared JVM, so it runs only to write the golden file.
    let shell = if bench.golden().writes() { Bench::own_jvm } else { Bench::own_command };
    let entries = commands.map(|line| {
        let mut command = shell(bench, "kafka-metadata-shell.sh", &["--snapshot", &snapshot]);
        command.args(line.split(' '));
        let done = output_within(command, MINUTE);
        format!("$ {line}\n{}{}\n\n", String::from_utf8_lossy(&done.stdout), done.status)
    });
    bench.golden().check_text("metadata_shell", &entries.concat());
}

fn storage(bench: &mut Bench) {
    const TOOL: &str = "kafka-storage.sh";
    let folder = tempfile::tempdir().expect("a temporary folder");
    let top = folder.path().display();
    let config = |directories: &str| {
        let list =
            Vec::from_iter(directories.chars().map(|name| format!("{top}/{name}"))).join(",");
        let path = format!("{top}/{directories}.properties");
        let node = "process.roles=broker\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
                    controller.quorum.voters=2@127.0.0.1:1\n";
        write(Path::new(&path), format!("{node}log.dirs={list}\n"));
        path
    };
    let one = "MkU3OEVBNTcwNTJENDM2Qg";
    let other = "4L6g3nShT-eMCtK--X86sw";
    let format = ["format", "-t", one, "-r", "3.9", "-c", &config("a")];
    let kafkas = bench.run_bare(TOOL, &format).expect_success().output;
    fs::remove_dir_all(folder.path().join("a")).expect("Kafka has made it");
    assert_eq!(finish(bench.own_command(TOOL, &format), MINUTE), kafkas);
    bench.run_bare(TOOL, &["format", "-t", other, "-c", &config("b")]).expect_success();
    write(&folder.path().join("c/file"), "");
    write(&folder.path().join("d"), "");
    compare(bench, TOOL, "info -c", &["a", "b", "e", "abcde"].map(config));
    let options = ["", "-g", "-s", "-f group.version"];
    compare(bench, TOOL, &format!("format -t {one} -c {}", config("a")), &options);
    compare(bench, TOOL, "version-mapping -r", &["3.3-IV3", "3.9.1", "4.0", "4.1", "4.3-IV0"]);
    let features = [
        "eligible.leader.replicas.version=1 -f kraft.version=1 -f metadata.version=21",
        "group.version=1 -f group.version=9",
        "group.version=x",
        "metadata.version=99",
        "nothing=1",
    ];
    compare(bench, TOOL, "feature-dependencies -f", &features);
    compare(bench, TOOL, "", &["info", "feature-dependencies"]);
    // Kafka's tool breaks and pads a long error to the width of a terminal.
    let kafkas = bench.run_bare(TOOL, &["nothing"]);
    let words = kafkas.errors.split_whitespace().skip_while(|word| *word != "kafka-storage:");
    let ours = output_within(bench.own_command(TOOL, &["nothing"]), MINUTE);
    assert_eq!(
        String::from_utf8_lossy(&ours.stderr),
        Vec::from_iter(words).join(" ") + "\nTry --help.\n"
    );
    assert_eq!(ours.status.code(), Some(kafkas.status));
}

/// Runs both tools with `start` and each of the `ends`.
fn compare(bench: &mut Bench, tool: &str, start: &str, ends: &[impl AsRef<str>]) {
    for end in ends {
        let words = start.split_whitespace().chain(end.as_ref().split_whitespace());
        bench.both_bare(tool, &Vec::from_iter(words));
    }
}

fn unpack(archive: &str) -> TempDir {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let mut tar = Command::new("tar");
    tar.arg("-xf").arg(system::top().join(archive)).current_dir(&folder);
    finish(tar, MINUTE);
    folder
}

fn written_by_kafka() -> TempDir {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let table = include_str!("../../crates/storage/tests/data/kafka-log-dir.tsv");
    for (name, hex) in table.lines().filter_map(|line| line.split_once('\t')) {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("it is hex");
        write(&folder.path().join(name), Vec::from_iter((0..hex.len()).step_by(2).map(byte)));
    }
    folder
}

fn write(path: &Path, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.with_file_name("")).expect("the folder is ours");
    fs::write(path, content).expect("the folder is ours");
}

/// The files with this suffix in the partitions whose names begin with `topic`, between commas.
fn files(data: &Path, topic: &str, suffix: &str) -> String {
    let list = |path: PathBuf| {
        fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path())
    };
    let start = format!("{}/{topic}", data.display());
    let all = list(data.to_owned()).flat_map(list).map(|path| path.display().to_string());
    let mut found =
        Vec::from_iter(all.filter(|path| path.starts_with(&start) && path.ends_with(suffix)));
    assert!(!found.is_empty(), "there is no {start}*{suffix}");
    found.sort();
    found.join(",")
}
