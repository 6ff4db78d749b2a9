//! An operator's work on a tiered topic whose store is a folder: doctor, the console, `dump-log`,
//! backup and restore, and a drain. All records have left the brokers' disks before each step.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use millrace_testkit::{Cluster, Options, ports, wait};
use serde_json::Value;
use tempfile::TempDir;

use crate::doctor::patient::{MINUTE, Patient, with_faults};

/// Three brokers with the tiered topic `events`, whose one partition is on brokers 3 and 1.
struct Tiered {
    patient: Patient,
    /// Holds the folder `store`.
    place: TempDir,
    console_port: u16,
}

impl Tiered {
    fn start() -> Tiered {
        Tiered::start_with(Options::three())
    }

    fn start_with(options: Options) -> Tiered {
        let place = tempfile::tempdir().expect("a temporary folder can be made");
        fs::create_dir(place.path().join("store")).expect("the folder is new");
        let options = options
            .with("remote.log.storage.system.enable", "true")
            .with("millrace.remote.url", &format!("file://{}/store", place.path().display()))
            .with("remote.log.manager.task.interval.ms", "100")
            .with("log.initial.task.delay.ms", "0")
            .with("log.retention.check.interval.ms", "100");
        let console_port = ports::free();
        let listener = format!("http://127.0.0.1:{console_port}");
        let patient = Patient::start_after(options, |cluster| {
            let node = cluster.node_mut(2);
            node.set_property("millrace.console.listener", &listener);
            node.set_property("millrace.console.broker.listener.name", "PLAINTEXT");
        });
        patient.run(
            "millrace topics $AT --create --if-not-exists --topic events --replica-assignment 3:1 \
             --config remote.storage.enable=true --config local.retention.ms=1",
        );
        Tiered { patient, place, console_port }
    }

    /// Writes the numbers from `first` to `last`, and waits until the leader's disk has none.
    fn write(&self, first: u32, last: u32) {
        self.patient.run(&format!("seq {first} {last} | millrace produce events $AT"));
        self.patient.run(&format!(
            "millrace get-offsets $AT --topic events --time earliest-local | grep -x events:0:{last}"
        ));
    }

    fn console(&self, path: &str) -> Value {
        let mut stream =
            TcpStream::connect(("127.0.0.1", self.console_port)).expect("the console listens");
        let head = "host: localhost\r\nx-millrace-console: 1\r\nconnection: close";
        write!(stream, "GET /api/{path} HTTP/1.1\r\n{head}\r\n\r\n")
            .expect("the console takes a request");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("the console answers");
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        serde_json::from_str(answer.split_once("\r\n\r\n").expect("an answer has a body").1)
            .expect("the body is JSON")
    }

    /// The objects with this ending, the oldest first.
    fn objects(&self, ending: &str) -> Vec<PathBuf> {
        let store = self.place.path().display();
        let listed = self.patient.run(&format!("find {store} -name '*.{ending}' | sort -V"));
        listed.lines().map(PathBuf::from).collect()
    }

    fn dump(&self, object: &Path) -> String {
        self.patient
            .run(&format!("millrace dump-log --print-data-log --files {}", object.display()))
    }
}

fn expect_numbers(cluster: &Cluster, last: u32) {
    let line = format!("consume events --partition 0 --offset 0 --max-messages {last}");
    let read = cluster.tool_output(&line).expect("the topic is readable");
    assert!(read.lines().eq((1..=last).map(|number| number.to_string())), "{read}");
}

#[test]
fn doctor_names_what_holds_uploads_back_until_it_is_mended() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let mut tiered =
        Tiered::start_with(with_faults(Options::three().default_times(), folder.path()));
    tiered.write(1, 100);
    let patient = &mut tiered.patient;
    for (fault, check, advice) in [
        ("denied", "store-denied", "grant permission to read"),
        ("down", "store-down", "check the object store"),
    ] {
        let switch = patient.switch(folder.path(), fault, patient.cluster.leader_of("events", 0));
        fs::write(&switch, "").unwrap();
        patient.run("seq 100 | millrace produce events $AT");
        patient.find(check, advice);
        fs::remove_file(switch).unwrap();
        patient.expect_health();
    }
    let rate = "remote.log.manager.copy.max.bytes.per.second";
    let alter = format!("millrace configs $AT --alter --broker-defaults --add-config {rate}");
    patient.run(&format!("{alter}=1"));
    patient.options = "--max-delay 1";
    patient.run("seq 100 | millrace produce events $AT; millrace doctor $AT --max-delay 1 | grep uploads-behind");
    assert!(
        patient.follow(&patient.find("uploads-behind", "raise the upload rate")).contains(rate)
    );
    patient.run(&format!("{alter}=100000000"));
    patient.expect_health();
}

#[test]
fn doctor_names_a_lost_store_and_lost_objects() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let tiered = Tiered::start();
    let patient = &tiered.patient;
    tiered.write(1, 100);
    patient.expect_health();

    let part = &tiered.objects("log")[0];
    let name = part.file_name().unwrap().to_str().unwrap();
    let content = fs::read(part).unwrap();
    let read = "consume events --partition 0 --offset 0 --max-messages 100";
    fs::remove_file(part).unwrap();
    let mut reader = patient.cluster.start_tool(read);
    let missing = patient.expect(3, &["tier-damaged"], "missing objects of partition events-0");
    assert!(missing.to_string().contains(name), "{missing}");
    fs::write(part, vec![0; content.len()]).unwrap();
    patient.expect(3, &["tier-damaged"], "damaged objects of partition events-0");
    fs::write(part, content).unwrap();
    reader.wait_output("99\n100\n", MINUTE);
    patient.expect_health();

    let store = tiered.place.path().join("store");
    let unmounted = tiered.place.path().join("unmounted");
    fs::rename(&store, &unmounted).unwrap();
    patient.run("seq 101 200 | millrace produce events $AT");
    patient.expect(3, &["store-wrong"], "of 1 partition stay on the disks");
    // As a mount does, this hides whatever was written to the bare folder.
    let _ = fs::remove_dir_all(&store);
    fs::rename(&unmounted, &store).unwrap();
    tiered.write(201, 300);
    patient.expect_health();
    expect_numbers(&patient.cluster, 300);
}

#[test]
fn a_tiered_topic_is_browsed_drained_saved_and_restored() {
    if !Options::three().system.is_millrace() {
        return;
    }
    let tiered = Tiered::start();
    let patient = &tiered.patient;
    tiered.write(1, 1000);
    objects_are_dumped(&tiered);
    console_shows_the_tier(&tiered);
    let backup = tiered.place.path().join("backup").display().to_string();
    patient.cluster.tool_output(&format!("backup {backup}")).unwrap();

    patient.cluster.tool_output("broker drain 3 --yes --stop-timeout 0").unwrap();
    patient.run("millrace topics $AT --describe --topic events | grep -E 'Isr: (1,2|2,1)\\s'");
    tiered.write(1001, 2000);
    patient.cluster.tool_output("replicas verify").unwrap();
    expect_numbers(&patient.cluster, 2000);

    // The first snapshot ends in the tier and in an earlier leader epoch, and is still continued.
    let printed = patient.run(&format!("millrace backup {backup} $AT 2>&1"));
    assert!(!printed.contains("from its start"), "{printed}");
    let plain = Cluster::start(&Options::three().nodes(1));
    let restore = format!("restore {backup} --replication-factor 1");
    let refusal = plain.tool_output(&restore).unwrap_err();
    assert!(refusal.contains("add --config remote.storage.enable=false"), "{refusal}");
    plain.tool_output(&format!("{restore} --config remote.storage.enable=false")).unwrap();
    expect_numbers(&plain, 2000);
}

fn objects_are_dumped(tiered: &Tiered) {
    let manifest = tiered.dump(tiered.objects("manifest").last().expect("the tier has a manifest"));
    assert!(manifest.contains("topic: events partition: 0"), "{manifest}");
    assert!(manifest.contains("endOffset: 1000"), "{manifest}");
    let index = tiered.dump(&tiered.objects("index")[0]);
    assert!(index.contains("block: 0 baseOffset: 0"), "{index}");
    let parts = String::from_iter(tiered.objects("log").iter().map(|part| tiered.dump(part)));
    assert_eq!(parts.matches(" payload: ").count(), 1000, "{parts}");
}

fn console_shows_the_tier(tiered: &Tiered) {
    let stored: u64 = tiered
        .objects("log")
        .iter()
        .map(|part| part.metadata().expect("the part exists").len())
        .sum();
    wait::until("the sizes of the topic", MINUTE, || {
        let topic = tiered.console("topics")["items"][0].take();
        let is_right = topic["records"] == "1000"
            && topic["bytes"] == "0"
            && topic["tiered_bytes"] == stored.to_string().as_str();
        if is_right { Ok(()) } else { Err(topic.to_string()) }
    });
    for (order, offset) in [("oldest", "0"), ("newest", "999")] {
        let query = format!("messages?topic=events&limit=1&order={order}");
        let mut page = tiered.console(&query);
        while page["items"][0].is_null() {
            let cursor = page["cursor"].as_str().unwrap_or_else(|| panic!("{page}"));
            page = tiered.console(&format!("{query}&cursor={cursor}"));
        }
        assert_eq!(page["items"][0]["offset"], offset, "{page}");
    }
}
