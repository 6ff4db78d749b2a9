//! Commands about all topics send one request for hundreds of them, so that they stay usable with a
//! million. `tests/run figures scale-tools` measures them at that size.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use millrace_testkit::{Cluster, Options, ports, wait};

const MINUTE: Duration = Duration::from_secs(60);
const TOPICS: usize = 1_200;

/// A cluster, and the ports of its metrics.
struct Watched {
    cluster: Cluster,
    pages: [u16; 3],
}

#[test]
fn commands_handle_topics_in_bulk() {
    let watched = Watched::start();
    let filter = "topics --describe --under-replicated-partitions";
    assert_eq!(watched.run(filter, &[("DescribeConfigs", 0)]), "");
    let described =
        watched.run("configs --describe --entity-type topics", &[("DescribeConfigs", 2)]);
    assert_eq!(described.matches("Dynamic configs for topic").count(), TOPICS);
    assert_eq!(described.matches("  retention.ms=777000 ").count(), TOPICS);

    // Doctor may warn of the test machine's disk. Each leader has about 400 partitions.
    let before = watched.requests("ListOffsets");
    let verdict = watched.cluster.tool_output("doctor").unwrap_or_else(|printed| printed);
    assert!(verdict.contains(&format!("{TOPICS} partitions")), "{verdict}");
    assert!(watched.requests("ListOffsets") - before <= 6, "one offset of an empty partition");

    let few = [
        ("DescribeConfigs", 20),
        ("ListOffsets", 50),
        ("Fetch", 0),
        ("DescribeTopicPartitions", 3),
    ];
    for line in ["backup archive", "backup archive", "backup archive --full"] {
        let saved = watched.run(line, &few);
        assert!(saved.contains(&format!("{TOPICS} topic(s)")), "{saved}");
    }
    let manifest = watched.cluster.folder().join("archive/snapshots/00000003.json");
    let manifest = std::fs::read_to_string(manifest).expect("a manifest");
    assert_eq!(manifest.matches(r#""settings":{"retention.ms":"777000"}"#).count(), TOPICS);

    watched.run("topics --delete --topic device-00000.*", &[]);
    watched.wait_for("topics --list", "device-", TOPICS - 100);
    let few = [
        ("CreateTopics", 10),
        ("DescribeConfigs", 10),
        ("IncrementalAlterConfigs", 10),
        ("ListOffsets", 50),
    ];
    watched.run("restore archive --topic device-00000.*", &few);
    watched.wait_for("topics --describe", "retention.ms=777000", TOPICS);
    watched.wait_for("get-offsets", ":0:0\n", TOPICS);
    // All topics are complete now.
    watched.run("restore archive", &[("CreateTopics", 0), ("DescribeConfigs", 10), few[3]]);

    // About 800 partitions move in one job. A forwarded request may count on two nodes.
    let few = [
        ("ElectLeaders", 0),
        ("DescribeLogDirs", 0),
        ("AlterMoves", 2),
        ("IncrementalAlterConfigs", 2),
    ];
    watched.run("broker drain 3 --yes --throttle 1G --stop-timeout 0", &few);
    watched.wait_for("topics --describe", "throttled", 0);
    watched.wait_for("log-dirs --describe --broker-list 3", "device-", 0);
    watched.run("broker drain 3 --yes --undo", &few);
}

impl Watched {
    /// Three brokers with empty topics of two replicas, whose leaders all answer.
    fn start() -> Watched {
        let mut cluster = Cluster::format(&Options::three().default_times());
        let pages = [ports::free(), ports::free(), ports::free()];
        for (id, port) in cluster.ids().into_iter().zip(pages) {
            let address = format!("127.0.0.1:{port}");
            cluster.node_mut(id).set_property("millrace.http.listener", &address);
        }
        cluster.start_all();
        let watched = Watched { cluster, pages };
        let create = format!(
            "bench scale --topics {TOPICS} --prefix device- --replication-factor 2 \
             --topic-config retention.ms=777000 --steps create,in-sync"
        );
        watched.run(&create, &[]);
        watched.cluster.wait_in_sync(&format!("device-{:07}", TOPICS - 1), MINUTE);
        watched.wait_for("get-offsets", ":0:0\n", TOPICS);
        watched
    }

    /// Runs a command that may send at most so many requests of each API. Returns its output.
    fn run(&self, line: &str, limits: &[(&str, u64)]) -> String {
        let before = Vec::from_iter(limits.iter().map(|(api, _)| self.requests(api)));
        let printed = self.cluster.tool_output(line);
        let printed = printed.unwrap_or_else(|printed| panic!("millrace {line}: {printed}"));
        for ((api, limit), before) in limits.iter().zip(before) {
            let sent = self.requests(api) - before;
            assert!(sent <= *limit, "millrace {line} sent {sent} requests of {api}");
        }
        printed
    }

    /// Waits until the output of a command has `text` so many times.
    fn wait_for(&self, line: &str, text: &str, count: usize) {
        wait::until(line, MINUTE, || match self.cluster.tool_output(line)?.matches(text).count() {
            found if found == count => Ok(()),
            found => Err(format!("it prints {text} {found} times")),
        });
    }

    /// How many requests of an API all nodes have answered.
    fn requests(&self, api: &str) -> u64 {
        let start = format!("millrace_requests_total{{api=\"{api}\"}} ");
        let answered = |port: &u16| {
            let page = page(*port).expect("a page of metrics");
            assert!(page.contains("millrace_requests_total"), "{page}");
            let count = page.lines().find_map(|line| line.strip_prefix(&start));
            count.map_or(0, |count| count.parse::<u64>().expect("a count"))
        };
        self.pages.iter().map(answered).sum()
    }
}

fn page(port: u16) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(MINUTE))?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    Ok(page)
}
