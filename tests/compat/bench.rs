//! What all cases share: the cluster, the tools, the golden files.

use std::process::Command;
use std::time::Duration;

use millrace_testkit::admin::NewTopic;
use millrace_testkit::{Cluster, Options, Process, Properties, system};

use crate::golden::Golden;
use crate::secured::{Keys, PASSWORD, SCRAM, password};
use crate::tools::{Printed, Tools};
use crate::warnings::Warnings;

/// How long things may take on a busy machine.
pub const MINUTE: Duration = Duration::from_secs(60);

/// A cluster with everything to try on it.
pub struct Bench {
    /// Three open brokers, or the node of [`crate::secured`].
    pub cluster: Cluster,
    tools: Tools,
    golden: Golden,
    keys: Option<Keys>,
    has_faults: bool,
}

impl Bench {
    /// Starts the cluster.
    pub fn start() -> Bench {
        Bench::around(Cluster::start(&Options::three()), None)
    }

    /// Starts a cluster whose brokers the cases kill. What a tool logs then depends on timing, on Kafka
    /// too, so its warnings are not compared.
    pub fn start_for_faults() -> Bench {
        let options = Options::three()
            .with("group.streams.min.session.timeout.ms", "1000")
            .with("group.streams.min.heartbeat.interval.ms", "100");
        Bench { has_faults: true, ..Bench::around(Cluster::start(&options), None) }
    }

    /// Starts the secured node, at which tools log in as `admin`.
    pub fn start_secured() -> Bench {
        let keys = Keys::new();
        Bench::around(Cluster::start(&keys.options()), Some(keys))
    }

    fn around(cluster: Cluster, keys: Option<Keys>) -> Bench {
        Bench {
            tools: Tools::default(),
            golden: Golden::of(&cluster),
            cluster,
            keys,
            has_faults: false,
        }
    }

    /// The same bench, on which every stock name stands for our binary.
    pub fn with_own_tools(mut self) -> Bench {
        self.tools.are_own = true;
        self.golden.compare_gist();
        self
    }

    /// Whether every stock name stands for our binary.
    pub fn uses_own_tools(&self) -> bool {
        self.tools.are_own
    }

    /// Whether the cluster is the secured node.
    pub fn is_secured(&self) -> bool {
        self.keys.is_some()
    }

    /// The same as [`Bench::run`], always with our binary.
    pub fn own(&mut self, tool: &str, arguments: &str) -> Printed {
        self.as_own(|bench| bench.run(tool, arguments))
    }

    /// Our binary under the stock name of a tool.
    pub fn own_command(&self, tool: &str, arguments: &[&str]) -> Command {
        crate::tools::own_command(tool, arguments)
    }

    /// Runs Kafka's tool and ours as [`Bench::run`] does, and wants the same from both. Each line
    /// may be repeated. A bench with our tools skips it. One that writes golden files runs only
    /// Kafka's tool, for its warnings.
    pub fn both_each(&mut self, tool: &str, lines: &[impl AsRef<str>]) {
        let mismatches = lines.iter().map(AsRef::as_ref).filter_map(|line| {
            self.mismatch(&format!("{tool} {line}"), |bench| bench.run(tool, line))
        });
        let mismatches: String = mismatches.collect();
        assert!(mismatches.is_empty(), "{mismatches}");
    }

    /// The same with these arguments only.
    pub fn both_bare(&mut self, tool: &str, arguments: &[&str]) {
        let command = format!("{tool} {}", arguments.join(" "));
        if let Some(mismatch) = self.mismatch(&command, |bench| bench.run_bare(tool, arguments)) {
            panic!("{mismatch}");
        }
    }

    /// The two tools may ask brokers of which only one knows the last change yet, so a mismatch
    /// counts only if it lasts.
    fn mismatch(&mut self, command: &str, run: impl Fn(&mut Bench) -> Printed) -> Option<String> {
        if self.uses_own_tools() {
            return None;
        }
        if self.golden.writes() {
            run(self);
            return None;
        }
        let mut last = String::new();
        for pause_ms in [0, 200, 2000] {
            std::thread::sleep(Duration::from_millis(pause_ms));
            let stock = run(self);
            let own = self.as_own(&run);
            last = self.golden.mismatch(command, &stock, &own)?;
        }
        Some(last)
    }

    fn as_own(&mut self, run: impl FnOnce(&mut Bench) -> Printed) -> Printed {
        let before = std::mem::replace(&mut self.tools.are_own, true);
        let printed = run(self);
        self.tools.are_own = before;
        printed
    }

    /// Takes the standard error of a tool from [`Bench::own_jvm`], for [`Bench::judge_warnings`].
    pub fn note_log(&mut self, tool: &str, errors: &str) {
        if !self.uses_own_tools() {
            self.tools.logs.push((tool.to_owned(), errors.to_owned()));
        }
    }

    /// Compares the WARN and ERROR lines of stock tools since the last call with those that they
    /// logged against stock Kafka, or writes them.
    ///
    /// # Panics
    /// When there are other lines.
    pub fn judge_warnings(&mut self, case: &str) {
        let logs = std::mem::take(&mut self.tools.logs);
        if self.has_faults {
            return;
        }
        let folder = self.cluster.folder().display().to_string();
        let mut warnings = Warnings::default();
        for (tool, log) in logs {
            warnings.add(&tool, &self.golden.alike(&log).replace(&folder, "<folder>"));
        }
        if self.golden.writes() {
            warnings.write(case);
        } else {
            warnings.check(case);
        }
    }

    /// The golden files.
    pub fn golden(&self) -> &Golden {
        &self.golden
    }

    /// What the secured node trusts.
    pub fn keys(&self) -> &Keys {
        self.keys.as_ref().expect("the case is in the list of the secured node")
    }

    /// The properties of a client of this listener of the secured node, without credentials.
    pub fn client(&self, listener: &str) -> Properties {
        self.keys().client(&self.cluster, listener)
    }

    /// Keeps the directories of the cluster for a look, or not.
    pub fn keep_if(&mut self, keep: bool) {
        self.cluster.keep_if(keep);
    }

    /// The addresses of all brokers.
    pub fn bootstrap(&self) -> String {
        self.cluster.bootstrap()
    }

    /// Runs a stock tool with `--bootstrap-server` and these arguments.
    pub fn run(&mut self, tool: &str, arguments: &str) -> Printed {
        if self.keys.is_some() {
            return self.run_as(&password(SCRAM, "admin", PASSWORD), tool, arguments);
        }
        let all = format!("--bootstrap-server {} {arguments}", self.bootstrap());
        self.tools.run(tool, &all.split(' ').collect::<Vec<_>>())
    }

    /// Runs a stock tool at the secured node, with these credentials in its `--command-config`.
    pub fn run_as(&mut self, credentials: &Properties, tool: &str, arguments: &str) -> Printed {
        let file = self.cluster.folder().join("client.properties");
        self.client("SASL").and(credentials).write(&file);
        let brokers = self.cluster.bootstrap_of("SASL");
        let file = file.display().to_string();
        let mut all = vec!["--bootstrap-server", &brokers, "--command-config", &file];
        all.extend(arguments.split(' '));
        self.tools.run(tool, &all)
    }

    /// Runs a class of `java/` in the JVM of the tools.
    pub fn run_class(&mut self, class: &str, arguments: &[&str]) -> Printed {
        self.tools.run_class(class, arguments)
    }

    /// Runs a stock tool with these arguments only.
    pub fn run_bare(&mut self, tool: &str, arguments: &[&str]) -> Printed {
        self.tools.run(tool, arguments)
    }

    /// The same as [`Bench::run`], and wants what stock Kafka printed.
    ///
    /// # Panics
    /// When it differs; the message shows both.
    pub fn same(&mut self, case: &str, tool: &str, arguments: &str) -> Printed {
        // Another broker may learn of a change a moment later than the one that took it. So
        // commands that only read are repeated.
        let looks = ["--describe", "--list", "--time", "describe"];
        let looks = looks.iter().any(|word| arguments.contains(word));
        let tries = if looks && !self.golden.writes() { 20 } else { 1 };
        if looks && self.golden.writes() {
            std::thread::sleep(Duration::from_secs(2));
        }
        let command = format!("{tool} {arguments}");
        let mut printed = self.run(tool, arguments);
        for _ in 1..tries {
            if self.golden.agrees(case, &command, &printed) {
                break;
            }
            std::thread::sleep(Duration::from_millis(200));
            printed = self.run(tool, arguments);
        }
        self.golden.check(case, &command, &printed);
        printed
    }

    /// Wants what stock Kafka printed from something that is already run and made alike.
    pub fn same_text(&mut self, case: &str, command: &str, printed: &Printed) {
        self.golden.check(case, command, printed);
    }

    /// Whether stock Kafka printed the same; always while the golden files are written.
    pub fn agrees(&self, case: &str, command: &str, printed: &Printed) -> bool {
        self.golden.writes() || self.golden.agrees(case, command, printed)
    }

    /// Makes a topic by a plain request and waits until it is there.
    pub fn make_topic(&self, name: &str, assignment: Vec<Vec<i32>>, configs: Vec<(&str, &str)>) {
        let topic = NewTopic {
            name,
            partitions: assignment.len() as i32,
            replication: 3,
            assignment,
            configs,
        };
        let made = self.cluster.admin().create_topic(&topic);
        made.expect("a live cluster makes topics");
        self.cluster.wait_in_sync(name, MINUTE);
    }

    /// Makes a topic that has replicas on all brokers, which take turns as leaders.
    pub fn make_spread_topic(&self, name: &str, partitions: usize) {
        let ids = self.cluster.ids();
        let replicas = |first| ids.iter().copied().cycle().skip(first).take(ids.len()).collect();
        self.make_topic(name, (0..partitions).map(replicas).collect(), Vec::new());
    }

    /// A tool in a process of its own, as a person would start it.
    pub fn own_jvm(&self, tool: &str, arguments: &[&str]) -> Command {
        if self.uses_own_tools() {
            return self.own_command(tool, arguments);
        }
        let mut command = Command::new(system::kit().join("run-class"));
        command.arg(crate::tools::class_of(tool)).args(arguments);
        command.env("KAFKA_HEAP_OPTS", "-Xmx512M");
        command.env("KAFKA_JVM_PERFORMANCE_OPTS", "-XX:+UseSerialGC");
        command
    }

    /// Runs one of the Python scripts beside these files; its output.
    ///
    /// # Panics
    /// When it ends with another status than 0.
    pub fn python(&self, script: &str, arguments: &[&str]) -> String {
        let mut command = python(script);
        command.arg(self.bootstrap()).args(arguments);
        finish(command, MINUTE * 2)
    }
}

/// The command that runs a script of `python/`.
pub fn python(script: &str) -> Command {
    let python = std::env::var_os("MILLRACE_TEST_PYTHON");
    let python = python.expect("MILLRACE_TEST_PYTHON names the interpreter; tests/run sets it");
    let mut command = Command::new(python);
    command.env("PYTHONPYCACHEPREFIX", system::top().join("target/test-pycache"));
    command.arg(system::top().join("tests/compat/python").join(script));
    command
}

/// Runs a command to its end within `limit`; its output, both streams.
///
/// # Panics
/// When it takes longer or ends with another status than 0.
pub fn finish(mut command: Command, limit: Duration) -> String {
    // Cargo's path would give kcat the librdkafka of these tests, which has no GSSAPI.
    command.env_remove("LD_LIBRARY_PATH");
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let said = format!("{command:?}");
    let mut process = Process::start(command, log.path());
    let status = process.wait(limit);
    let output = process.output();
    assert!(
        status.is_some_and(|status| status.success()),
        "{said:.300} ended with {status:?}:\n{output}"
    );
    output
}
