//! `millrace dev` owns its brokers, and other commands find them.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;

use millrace_testkit::process::output_within;
use millrace_testkit::{Process, ports, wait};
use serde_json::Value;
use tempfile::TempDir;

use crate::{MINUTE, shell};

/// A user with an empty home directory, and ports for a cluster of three.
struct User {
    home: TempDir,
    port: u16,
}

impl User {
    fn new() -> User {
        let port = wait::until("nine free ports", MINUTE, || {
            // These are the HTTP ports, so that all lie below the ports of outgoing connections.
            let http = std::iter::repeat_with(ports::free).filter(|port| *port > 22_000);
            let claimed = Vec::from_iter(http.take(3));
            let first = claimed[0] - 20_000;
            let mut all =
                [0, 10_100, 20_000].into_iter().flat_map(|from| first + from..first + from + 3);
            // Commands say nothing of a cluster at the default port.
            let is_free = first != 9092
                && claimed[2] == first + 20_002
                && all.all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
            if is_free { Ok(first) } else { Err(format!("{first} or a port after it is taken")) }
        });
        User { home: tempfile::tempdir().unwrap(), port }
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = shell(self.home.path(), &format!("localhost:{}", self.port), line);
        command.env("HOME", self.home.path());
        command.env_remove("XDG_STATE_HOME").env_remove("MILLRACE_HTTP");
        command
    }

    fn start(&self, line: &str, log: &str, sign: &str) -> Process {
        let command = self.shell(&format!("exec {line}"));
        let mut process = Process::start(command, &self.home.path().join(log));
        process.wait_output(sign, MINUTE);
        process
    }

    fn start_dev(&self, options: &str) -> Process {
        // These variables, left over from another set-up, must not reach the brokers.
        let dev = "env KAFKA_NODE_ID=7 KAFKA_LOG_DIRS=other millrace dev";
        let line = format!("{dev} --data 'my data' --port {} {options}", self.port);
        self.start(&line, "dev.log", "To stop the cluster")
    }

    fn start_by_hand(&self, id: u16) -> Process {
        let line = format!("millrace start 'my data/broker-{id}/server.properties'");
        let process = self.start(&line, "broker.log", "Kafka Server started");
        assert_eq!(self.pid(id), Some(process.pid()));
        process
    }

    #[track_caller]
    fn check(&self, line: &str, status: i32, expected: &str) {
        let output = output_within(self.shell(line), MINUTE);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(status), "{line}: {text}");
        assert!(text.contains(expected), "{line}: {text}");
    }

    /// Waits for a line that asks brokers, which learn of a change one after the other.
    fn wait_printed(&self, line: &str, expected: &str) {
        wait::until(line, MINUTE, || {
            let output = output_within(self.shell(line), MINUTE);
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            if text.contains(expected) { Ok(()) } else { Err(text) }
        });
    }

    fn pid(&self, id: u16) -> Option<u32> {
        let file = self.home.path().join(format!("my data/broker-{id}/pid"));
        fs::read_to_string(file).ok()?.trim().parse().ok()
    }

    fn wait_without_pid(&self, id: u16) {
        wait::until("the pid file to go", MINUTE, || {
            self.pid(id).map_or(Ok(()), |pid| Err(pid.to_string()))
        });
    }
}

/// Whether a process has ended. A zombie has no program any more.
fn is_gone(pid: u32) -> bool {
    PathBuf::from(format!("/proc/{pid}/exe")).read_link().is_err()
}

const EVEN_LEADERS: &str = "millrace dev status | grep -c 'leads 10 partition'";

#[test]
fn brokers_are_killed_and_revived_and_end_with_dev() {
    let user = User::new();
    let mut dev = user.start_dev("");
    user.check(
        "millrace topics --bootstrap-server $SERVER --create --topic t --partitions 30",
        0,
        "Created",
    );
    user.check("millrace dev --data 'my data' --fresh --port 1024", 1, "runs already");
    user.check("millrace start 'my data/broker-1/server.properties'", 1, "runs already");
    let notice = format!("Using the dev cluster at localhost:{}.", user.port);
    user.check("millrace topics list", 0, &notice);
    user.check("millrace dev revive 2", 1, "runs already");
    user.check("millrace dev kill 4", 1, "from 1 to 3");

    let killed = user.pid(2).unwrap();
    user.check("millrace dev kill 2", 0, "The other brokers lead all partitions");
    assert!(is_gone(killed));
    assert_eq!(user.pid(2), None);
    user.check("millrace dev kill 2", 1, "down already");
    user.wait_printed("millrace health 2>&1", "broker 2 of the dev cluster");
    user.check("millrace health", 1, "of the dev cluster");
    user.check("millrace dev kill 3", 0, "no majority");
    user.check("millrace dev revive 2", 0, "leads its partitions again");
    user.check("millrace dev revive 3", 0, "leads its partitions again");
    user.wait_printed(EVEN_LEADERS, "3");
    user.wait_printed("millrace health", "ready");

    user.check("kill -9 \"$(cat 'my data/broker-3/pid')\"", 0, "");
    user.wait_without_pid(3);
    let mut by_hand = user.start_by_hand(3);
    user.wait_printed(EVEN_LEADERS, "3");
    let pids = [1, 2, 3].map(|id| user.pid(id).unwrap());
    assert!(dev.terminate(MINUTE).success(), "{}", dev.output());
    assert!(by_hand.wait(MINUTE).unwrap().success());
    assert!(pids.into_iter().all(is_gone));
    assert_eq!([1, 2, 3].map(|id| user.pid(id)), [None; 3]);

    let mut dev = user.start_dev("");
    assert!(!dev.output().contains("WARN"), "{}", dev.output());
    // The disk is the machine's, and other tests keep it busy.
    let doctor = "millrace doctor --bootstrap-server $SERVER --ignore disk-full,disk-slow";
    user.wait_printed(doctor, "no problem found");
    let pids = [1, 2, 3].map(|id| user.pid(id).unwrap());
    dev.kill();
    user.check("millrace dev status", 1, "no dev cluster runs");
    wait::until("the brokers to end", MINUTE, || {
        if pids.into_iter().all(is_gone) { Ok(()) } else { Err(format!("{pids:?}")) }
    });
    assert_eq!([1, 2, 3].map(|id| user.pid(id)), [None; 3]);
}

/// The records that `verifiable-producer` has reported as acknowledged, as `consume` prints them.
#[test]
fn dev_stop_stops_the_cluster_and_keeps_its_data() {
    let user = User::new();
    let mut dev = user.start_dev("");
    user.check("millrace topics create t --partitions 3", 0, "Created");
    user.check("millrace dev kill 1", 0, "Killed");
    user.wait_printed("millrace broker list | awk '$1 == 1 { print $4, $5, $6 }'", "down 3 0");
    let pids = [2, 3].map(|id| user.pid(id).unwrap());
    user.check("millrace dev stop", 0, "Stopped the cluster");
    assert!(pids.into_iter().all(is_gone));
    assert!(dev.wait(MINUTE).unwrap().success(), "{}", dev.output());
    user.check("millrace dev stop", 1, "no dev cluster runs");

    let _dev = user.start_dev("");
    user.check("millrace topics describe t", 0, "PartitionCount: 3");
}

fn acknowledged(producer: &Process) -> Vec<String> {
    let output = producer.output();
    let events = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let records = events.filter(|event| event["name"] == "producer_send_success").map(|event| {
        let value = event["value"].as_str().unwrap();
        format!("Partition:{}\tOffset:{}\t{value}", event["partition"], event["offset"])
    });
    records.collect()
}

/// Waits until the producer has 500 more records acknowledged than now.
fn wait_for_progress(producer: &Process) {
    let wanted = acknowledged(producer).len() + 500;
    wait::until("more acknowledged records", MINUTE, || {
        let count = acknowledged(producer).len();
        if count >= wanted { Ok(()) } else { Err(format!("{count} of {wanted}")) }
    });
}

#[test]
fn no_acknowledged_record_is_lost_when_each_leader_is_killed_under_load() {
    let user = User::new();
    let mut dev = user.start_dev("--no-console");
    user.check("millrace topics create t --partitions 3 --replication-factor 3", 0, "Created");
    user.check("printf '%s\\n' enable.idempotence=true retries=1000000 >retrying", 0, "");
    let load = "millrace verifiable-producer --bootstrap-server $SERVER --topic t \
                --throughput 1000 --repeating-keys 100 --command-config retrying";
    let mut producer = user.start(load, "producer.log", "startup_complete");
    for id in 1..=3 {
        user.wait_printed("millrace dev status | grep -c 'leads 1 partition'", "3");
        wait_for_progress(&producer);
        user.check(&format!("millrace dev kill {id}"), 0, "The other brokers lead all partitions");
        wait_for_progress(&producer);
        user.check(&format!("millrace dev revive {id}"), 0, "leads its partitions again");
    }
    producer.terminate(MINUTE);
    assert!(!producer.output().contains("producer_send_error"), "{}", producer.output());

    let acknowledged = BTreeSet::from_iter(acknowledged(&producer));
    let consume = format!(
        "millrace consume t --from-beginning --max-messages {} --timeout-ms 30000 \
         --property print.partition=true --property print.offset=true",
        acknowledged.len()
    );
    let read = String::from_utf8(output_within(user.shell(&consume), MINUTE).stdout).unwrap();
    let read = BTreeSet::from_iter(read.lines().map(str::to_owned));
    let differing = Vec::from_iter(acknowledged.symmetric_difference(&read));
    assert!(differing.is_empty(), "lost, doubled or moved: {differing:?}");
    assert!(dev.terminate(MINUTE).success(), "{}", dev.output());
}

#[test]
fn settings_are_given_for_one_run_and_may_have_units() {
    let user = User::new();
    let given = "--nodes 1 --config log.retention.ms=2d --config num.partitions=2 --config num.partitions=5 \
                 --config group.initial.rebalance.delay.ms=7 --config nmu.partitions=3";
    let dev = user.start_dev(given);
    assert!(dev.output().contains("nmu.partitions"), "{}", dev.output());
    let server = "--bootstrap-server $SERVER";
    let of_broker = format!("millrace configs {server} --describe --broker 1 --all");
    user.check(&of_broker, 0, "log.retention.ms=172800000");
    user.check(&of_broker, 0, "group.initial.rebalance.delay.ms=7");
    user.check(
        &format!("millrace topics {server} create t --config segment.bytes=64M"),
        0,
        "Created",
    );
    let alter = "--alter --topic t --add-config retention.ms=12h,retention.bytes=1GB";
    user.check(&format!("millrace configs {server} {alter}"), 0, "");
    for setting in [
        "PartitionCount: 5",
        "segment.bytes=67108864",
        "retention.ms=43200000",
        "retention.bytes=1000000000",
    ] {
        user.wait_printed(&format!("millrace topics {server} describe t"), setting);
    }
    user.check(&format!("millrace consume t {server} --timeout-ms 5M"), 1, "ms, s, m, h, d or w");
    user.check("millrace dev stop --data 'my data'", 0, "");
    drop(dev);

    let dev = format!("millrace dev --nodes 1 --data 'my data' --port {}", user.port);
    user.check(&format!("{dev} --config node.id=4"), 1, "each broker needs its own node.id");
    user.check(&format!("{dev} --config num.partitions"), 1, "write NAME=VALUE");
    user.check(&format!("{dev} --config num.partitions=many"), 1, "num.partitions");
    let _dev = user.start_dev("--nodes 1");
    user.check(&of_broker, 0, "group.initial.rebalance.delay.ms=0");
}

#[test]
fn only_a_development_build_says_that_it_is_one() {
    let user = User::new();
    let dev = user.start_dev("--nodes 1 --no-console");
    let bench = user.shell("millrace bench disk --directory . --megabytes 1 -o json");
    let bench = output_within(bench, MINUTE);
    assert!(serde_json::from_slice::<Value>(&bench.stdout).is_ok(), "{bench:?}");
    for printed in [dev.output(), String::from_utf8(bench.stderr).unwrap()] {
        let lines = printed.lines().filter(|line| line.contains("development build"));
        let advice = lines.filter(|line| line.contains("cargo build --release"));
        assert_eq!(advice.count(), usize::from(millrace_model::IS_DEVELOPMENT_BUILD), "{printed}");
    }
}

#[test]
fn a_fresh_start_stops_a_leftover_broker_and_removes_only_the_cluster() {
    let user = User::new();
    let mut dev = user.start_dev("--nodes 1 --no-console");
    user.check("millrace topics --bootstrap-server $SERVER --create --topic t", 0, "Created");
    user.check("millrace dev kill 1 && millrace dev revive 1", 0, "is back");
    assert!(dev.terminate(MINUTE).success(), "{}", dev.output());

    let mut by_hand = user.start_by_hand(1);
    user.check("echo kept >'my data/notes'", 0, "");
    let mut dev = user.start_dev("--nodes 1 --no-console --fresh");
    assert!(by_hand.wait(MINUTE).unwrap().success());
    user.check("millrace topics --bootstrap-server $SERVER --create --topic t", 0, "Created");
    user.check("cat 'my data/notes'", 0, "kept");
    assert!(dev.terminate(MINUTE).success(), "{}", dev.output());
}

#[test]
fn the_users_own_files_are_not_taken_for_a_cluster() {
    let user = User::new();
    let fresh = |data: &str| format!("millrace dev --data {data} --port {} --fresh", user.port);
    user.check("mkdir -p lab/broker-1 && echo kept >lab/broker-1/server.properties", 0, "");
    user.check(&fresh("lab"), 1, "broker-1 was not created by millrace dev");
    user.check("millrace random-uuid >lab/cluster-id", 0, "");
    user.check(&fresh("lab"), 1, "broker-1 was not created by millrace dev");
    user.check("cat lab/broker-1/server.properties", 0, "kept");
    user.check(&fresh("lab,2"), 1, "has a comma");
}
