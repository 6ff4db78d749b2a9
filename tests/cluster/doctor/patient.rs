//! A cluster that `millrace doctor` examines, and a shell for the commands that it advises.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use millrace_testkit::process::output_within;
use millrace_testkit::{Cluster, NodeId, Options, System, wait};
use millrace_tests::SmallDisk;
use millrace_tests::load::{Load, Pace};
use serde_json::Value;

pub const MINUTE: Duration = Duration::from_secs(60);

/// Three nodes. Their disks are in memory, so the machine's own disk may be slow or nearly full.
pub struct Patient {
    pub cluster: Cluster,
    pub disks: Vec<SmallDisk>,
    /// More options of `millrace doctor`.
    pub options: &'static str,
}

impl Patient {
    /// Starts the nodes, each with two log directories.
    pub fn start(options: Options) -> Patient {
        Patient::start_after(options, |_| {})
    }

    /// Like [`Patient::start`], with a change to the formatted nodes before they start.
    pub fn start_after(options: Options, change: impl FnOnce(&mut Cluster)) -> Patient {
        let disks = Vec::from_iter((0..3).map(|_| SmallDisk::of_kilobytes(128 << 10)));
        let mut options = options
            .with("offsets.topic.num.partitions", "3")
            .with("transaction.state.log.num.partitions", "3");
        for (id, disk) in (1..).zip(&disks) {
            options.data.insert(id, disk.path().join("first"));
            options.more_data.insert(id, vec![disk.path().join("second")]);
        }
        let mut cluster = Cluster::format(&options);
        change(&mut cluster);
        cluster.start_all();
        Patient { cluster, disks, options: "" }
    }

    /// Runs a line until it succeeds: the asked broker may not know of the last change yet. `$AT`
    /// stands for the option with the brokers.
    pub fn run(&self, line: &str) -> String {
        wait::until(line, MINUTE, || {
            let output = self.shell(line);
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            if output.status.success() { Ok(text) } else { Err(format!("{output:?}")) }
        })
    }

    /// Creates a topic with these replicas, such as `1:2,2:3`.
    pub fn create(&self, topic: &str, replicas: &str) {
        self.run(&format!(
            "millrace topics $AT --create --if-not-exists --topic {topic} --replica-assignment {replicas}"
        ));
        self.cluster.wait_in_sync(topic, MINUTE);
    }

    /// Starts a producer on the topic `load`.
    pub fn load(&self, partitions: i32) -> Load {
        let pace = Pace { producers: 1, per_second: 50, ..Pace::default() };
        Load::start(&self.cluster.bootstrap(), "load", partitions, &pace)
    }

    /// Waits until exactly these checks have findings, in this order, and the findings contain
    /// `words`. Returns the first finding.
    pub fn expect(&self, exit_code: i32, checks: &[&str], words: &str) -> Value {
        wait::until(&format!("{checks:?} with '{words}'"), MINUTE, || {
            let (status, report) = self.examine()?;
            let findings = &report["findings"];
            let is_expected = status == Some(exit_code)
                && items(findings).map(|finding| &finding["check"]).eq(checks)
                && findings.to_string().contains(words);
            if is_expected { Ok(findings[0].clone()) } else { Err(format!("{report:#}")) }
        })
    }

    /// Waits for a finding of this check that contains `words`, whatever else is found.
    pub fn find(&self, check: &str, words: &str) -> Value {
        wait::until(&format!("{check} with '{words}'"), MINUTE, || {
            let (_, report) = self.examine()?;
            let is_wanted =
                |found: &&Value| found["check"] == check && found.to_string().contains(words);
            let found = items(&report["findings"]).find(is_wanted).cloned();
            found.ok_or_else(|| format!("{report:#}"))
        })
    }

    /// Restarts a node with another value in its file.
    pub fn restart_with(&mut self, id: NodeId, key: &str, value: &str) {
        self.cluster.stop(id);
        self.cluster.node_mut(id).set_property(key, value);
        self.cluster.restart(id);
    }

    /// Waits until everything is checked and nothing is found.
    pub fn expect_health(&self) {
        self.expect(0, &[], "");
    }

    /// Runs all commands of a finding, as they are printed.
    pub fn follow(&self, finding: &Value) -> String {
        let commands = items(&finding["steps"]).flat_map(|step| items(&step["commands"]));
        commands.map(|line| self.run(line.as_str().expect("a command is text"))).collect()
    }

    /// Expects one warning, and health after its commands.
    pub fn cure(&self, check: &str, words: &str) {
        self.follow(&self.expect(2, &[check], words));
        self.expect_health();
    }

    /// The file that turns a fault of `faults.c` on for a node.
    pub fn switch(&self, folder: &Path, fault: &str, node: NodeId) -> PathBuf {
        folder.join(format!("{fault}-{}", self.cluster.node(node).pid()))
    }

    /// The exit code and the report of one run of doctor.
    fn examine(&self) -> Result<(Option<i32>, Value), String> {
        let output = self.shell(&format!("millrace doctor $AT -o json {}", self.options));
        let report = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
        Ok((output.status.code(), report))
    }

    fn shell(&self, line: &str) -> Output {
        let System::Millrace { binary } = System::millrace() else { unreachable!("it is ours") };
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("millrace() {{ \"$BINARY\" \"$@\"; }}; {line}"));
        shell.env("BINARY", binary).current_dir(self.cluster.folder());
        shell.env("AT", format!("--bootstrap-server={}", self.cluster.bootstrap()));
        output_within(shell, MINUTE)
    }
}

/// Compiles `faults.c` into `folder`, and has the nodes load it.
pub fn with_faults(options: Options, folder: &Path) -> Options {
    let library = folder.join("faults.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/doctor/faults.c");
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", source, "-o"]).arg(&library);
    let output = output_within(compiler, MINUTE);
    assert!(output.status.success(), "{output:?}");
    options
        .variable("LD_PRELOAD", &library.to_string_lossy())
        .variable("FAULTS", &folder.to_string_lossy())
}

/// Waits until a node has logged `words`, and returns the lines that have them.
pub fn logged(cluster: &Cluster, id: NodeId, words: &str) -> Vec<String> {
    wait::until(&format!("node {id} to log '{words}'"), MINUTE, || {
        let log = cluster.node(id).output();
        let lines =
            Vec::from_iter(log.lines().filter(|line| line.contains(words)).map(str::to_owned));
        if lines.is_empty() { Err(log) } else { Ok(lines) }
    })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
