//! Kafka Connect with distributed workers, driven through its REST API.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use millrace_testkit::{Process, Properties, ports, wait};
use millrace_tests::counts::CountReader;

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::exactly_once::start_jvm;

pub const CASES: &[Case] = &[
    ("connect::an_exactly_once_source_is_killed_and_its_tasks_are_fenced", exactly_once_source),
    ("connect::two_workers_copy_a_file_and_one_of_them_leaves", files),
];

fn exactly_once_source(bench: &mut Bench) {
    bench.make_spread_topic("counted", 3);
    let services = bench.cluster.folder().join("META-INF/services");
    fs::create_dir_all(&services).expect("the folder is ours");
    let manifest = services.join("org.apache.kafka.connect.source.SourceConnector");
    fs::write(manifest, "CountingSource\n").expect("the folder is ours");
    let properties = properties(bench, "counting").with("exactly.once.source.support", "enabled");
    let mut worker = Worker::start(bench, &properties, ports::free());
    let mut reader = CountReader::start(&bench.bootstrap(), "counted", 3);
    // The new tasks start only after the worker has fenced the producers of the former ones.
    for tasks in [2, 3] {
        let config = format!(
            r#"{{"connector.class": "CountingSource", "tasks.max": "{tasks}",
                "exactly.once.support": "required", "transaction.boundary": "interval",
                "transaction.boundary.interval.ms": "200"}}"#
        );
        worker.ask("PUT /connectors/counting/config", &config);
        reader.wait_progress(tasks, 1);
    }
    worker.process.kill();
    let _worker = Worker::start(bench, &properties, worker.port);
    // That is more than a transaction of the killed worker can hold.
    reader.wait_progress(3, 30);
}

fn files(bench: &mut Bench) {
    crate::policies::set_example(bench, "file");
    let properties = properties(bench, "files").with("offset.flush.interval.ms", 200);
    let mut workers = [(); 2].map(|()| Worker::start(bench, &properties, ports::free()));
    for worker in &workers {
        worker.ask("GET /health", "");
    }
    let mut files = Files::new(bench.cluster.folder());
    files.append();
    let source = format!(
        r#"{{"connector.class": "FileStreamSource", "file": "{}", "topic": "file-lines",
            "topic.creation.default.partitions": "1",
            "topic.creation.default.replication.factor": "3"}}"#,
        files.input.display()
    );
    let sink = format!(
        r#"{{"connector.class": "FileStreamSink", "file": "{}", "topics": "file-lines"}}"#,
        files.output.display()
    );
    // These connectors deliver at least once. With their offsets stored, a move repeats no line.
    workers[0].ask("PUT /connectors/source/config", &source);
    workers[1].wait_for("source/offsets", &format!(r#""position":{}"#, files.text.len()));
    workers[1].ask("PUT /connectors/sink/config", &sink);
    workers[0].wait_for("sink/offsets", &format!(r#""kafka_offset":{}"#, Files::LINES));
    files.wait_copied(1);

    let status = workers[0].wait_for("source/tasks/0/status", "RUNNING");
    workers.sort_by_key(|worker| status.contains(&worker.id()));
    let [staying, leaving] = &mut workers;
    leaving.process.terminate(MINUTE);
    staying.wait_for("source/tasks/0/status", &staying.id());
    files.append();
    files.wait_copied(1);

    // Connect resets the offsets of a sink by deleting its consumer group.
    staying.ask("PUT /connectors/sink/stop", "");
    staying.wait_for("sink/status", r#""tasks":[]"#);
    staying.ask("DELETE /connectors/sink/offsets", "");
    staying.ask("PUT /connectors/sink/resume", "");
    files.wait_copied(2);
}

/// The properties that the workers of a group share.
fn properties(bench: &Bench, group: &str) -> Properties {
    let converter = "org.apache.kafka.connect.storage.StringConverter";
    Properties::new()
        .with("bootstrap.servers", bench.bootstrap())
        .with("group.id", group)
        .with("plugin.discovery", "service_load")
        .with("key.converter", converter)
        .with("value.converter", converter)
        .with("config.storage.topic", format!("{group}-configs"))
        .with("offset.storage.topic", format!("{group}-offsets"))
        .with("offset.storage.partitions", 2)
        .with("status.storage.topic", format!("{group}-status"))
        .with("status.storage.partitions", 1)
        .with("session.timeout.ms", 6_000)
        .with("heartbeat.interval.ms", 500)
        .with("fetch.max.wait.ms", 50)
        .with("consumer.fetch.max.wait.ms", 50)
        .with("scheduled.rebalance.max.delay.ms", 0)
}

/// The file that the source reads, and the file that the sink writes.
struct Files {
    input: PathBuf,
    output: PathBuf,
    text: String,
}

impl Files {
    /// The lines of one append.
    const LINES: usize = 100;

    fn new(folder: &Path) -> Files {
        Files { input: folder.join("in.txt"), output: folder.join("out.txt"), text: String::new() }
    }

    fn append(&mut self) {
        let numbers = (self.text.lines().count()..).take(Files::LINES);
        let lines: String = numbers.map(|number| format!("line {number}\n")).collect();
        let file = File::options().create(true).append(true).open(&self.input);
        file.and_then(|mut file| file.write_all(lines.as_bytes())).expect("the folder is ours");
        self.text += &lines;
    }

    fn wait_copied(&self, times: usize) {
        wait::until("the sink to write the source's lines", MINUTE * 2, || {
            let written = fs::read_to_string(&self.output).unwrap_or_default();
            if written == self.text.repeat(times) { Ok(()) } else { Err(written) }
        });
    }
}

/// A process of `connect-distributed.sh`.
struct Worker {
    process: Process,
    port: u16,
}

impl Worker {
    fn start(bench: &Bench, properties: &Properties, port: u16) -> Worker {
        let name = format!("worker-{port}");
        let file = bench.cluster.folder().join(&name).with_extension("properties");
        properties.clone().with("listeners", format!("http://127.0.0.1:{port}")).write(&file);
        let class = "org.apache.kafka.connect.cli.ConnectDistributed";
        Worker { process: start_jvm(bench, &name, &[class, &file.display().to_string()]), port }
    }

    /// The worker's name in a status, as a JSON string.
    fn id(&self) -> String {
        format!(r#""127.0.0.1:{}""#, self.port)
    }

    /// Repeats a request until it succeeds: a worker refuses while it starts or rebalances.
    fn ask(&self, request: &str, body: &str) {
        wait::until(request, MINUTE * 2, || self.ask_once(request, body));
    }

    /// Returns the resource below `/connectors` once it contains `part`.
    fn wait_for(&self, path: &str, part: &str) -> String {
        wait::until(&format!("{part} in {path}"), MINUTE * 2, || {
            let answer = self.ask_once(&format!("GET /connectors/{path}"), "")?;
            if answer.contains(part) { Ok(answer) } else { Err(answer) }
        })
    }

    fn ask_once(&self, request: &str, body: &str) -> Result<String, String> {
        let head = format!("{request} HTTP/1.0\r\nContent-Type: application/json");
        let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let mut answer = String::new();
        let asked = TcpStream::connect(("127.0.0.1", self.port)).and_then(|mut stream| {
            stream.set_read_timeout(Some(MINUTE))?;
            stream.write_all(request.as_bytes())?;
            stream.read_to_string(&mut answer)
        });
        let is_success = answer.split(' ').nth(1).is_some_and(|status| status.starts_with('2'));
        if is_success { Ok(answer) } else { Err(format!("{asked:?} {answer}")) }
    }
}
