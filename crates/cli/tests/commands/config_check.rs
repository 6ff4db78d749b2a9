//! `millrace config check`, and the start whose checks it makes.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use millrace_testkit::ports;
use millrace_testkit::process::output_within;

use crate::{MINUTE, shell};

/// Five lines that describe a node.
fn node() -> String {
    let client = ports::free();
    let controller = ports::free();
    format!(
        "process.roles=broker,controller\nnode.id=1\n\
         controller.quorum.voters=1@127.0.0.1:{controller}\n\
         listeners=PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}\n\
         controller.listener.names=CONTROLLER\n"
    )
}

/// The exit code and both streams of a line, in a folder where the file `f` has `properties`.
fn run(folder: &Path, properties: &str, line: &str) -> (Option<i32>, String) {
    fs::write(folder.join("f"), properties).unwrap();
    let ended = output_within(shell(folder, "", &format!("exec 2>&1; {line}")), MINUTE);
    (ended.status.code(), String::from_utf8(ended.stdout).unwrap())
}

/// Checks that the lines of the report begin as expected, and returns the exit code.
fn check(properties: &str, expected: &[&str]) -> Option<i32> {
    let properties = &format!("{properties}\nlog.dir=data");
    let folder = tempfile::tempdir().unwrap();
    let (status, report) = run(folder.path(), properties, "millrace config check f");
    assert_eq!(report.lines().count(), expected.len(), "{report}");
    for (line, beginning) in report.lines().zip(expected) {
        assert!(line.starts_with(beginning), "{beginning} is missing in {report}");
    }
    status
}

#[test]
fn every_problem_of_a_file_is_reported_with_its_line() {
    assert_eq!(check(&node(), &["f: 0 error(s), 0 warning(s)"]), Some(0));
    let warned =
        ["f:6: warning: The setting num.partitons is unknown", "f: 0 error(s), 1 warning(s)"];
    assert_eq!(check(&format!("{}num.partitons=3", node()), &warned), Some(0));

    let mistakes = "# a comment\nnum.partitions=\\\n  many\nlog.retention.ms=1\nlog.retention.ms=2\n\
                    millrace.http.listener=9644\nreplica.selector.class=Mine\n\
                    millrace.console.listener=localhost:8080\n";
    let saved = format!("\u{feff}{}{mistakes}", node()).replace('\n', "\r\n");
    let expected = [
        "f:7: error: Invalid value many for configuration num.partitions",
        "f:9: warning: This value has no effect: line 10",
        "f:11: error: Invalid value 9644",
        "f:12: error: Invalid value Mine",
        "f:13: error: millrace.console.listener must be",
        "f: 4 error(s), 1 warning(s)",
    ];
    assert_eq!(check(&saved, &expected), Some(1));

    let stores = "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT\n\
                  inter.broker.listener.name=PLAINTEXT\nssl.keystore.location=missing.jks\n";
    assert_eq!(check(&(node() + stores), &["f:8: error: ", "f: 1 error(s)"]), Some(1));
    let missing = "f: error: Missing required configuration";
    assert_eq!(check("process.roles=broker", &[missing, missing, "f: 2 error(s)"]), Some(1));
}

#[test]
fn what_harms_production_is_a_warning_at_its_line() {
    let harms = "log.dirs=/tmp/data\noffsets.topic.replication.factor=1\n";
    let expected = [
        "f:6: warning: log.dirs puts data in /tmp/data",
        "f:7: warning: offsets.topic.replication.factor is 1",
        "f: 0 error(s), 2 warning(s)",
    ];
    assert_eq!(check(&(node() + harms), &expected), Some(0));
}

#[test]
fn a_wrong_console_ends_a_node_before_it_opens_its_directories() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = format!("http://{}", taken.local_addr().unwrap());
    let folder = tempfile::tempdir().unwrap();
    for (listener, expected) in [("8080", "must be http://"), (taken.as_str(), "cannot listen at")]
    {
        let properties = format!("{}log.dirs=data\nmillrace.console.listener={listener}", node());
        let start = "CLUSTER_ID=pdsRlKyZQWSKJHVWdtpZqg millrace start f";
        let (status, printed) = run(folder.path(), &properties, start);
        assert!(status == Some(1) && printed.contains(expected), "{printed}");
        assert!(!folder.path().join("data").exists(), "{printed}");
    }
}
