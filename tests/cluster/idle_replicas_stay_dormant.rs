//! Idle partitions stay dormant through a failover and the return of the killed broker. Only the one
//! that was written meanwhile wakes, and no offset goes back.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use millrace_testkit::admin::{Admin, NewTopic};
use millrace_testkit::{Cluster, Options, ports, replicas, wait};
use millrace_tests::load::send_one;

const MINUTE: Duration = Duration::from_secs(60);
const TOPIC: &str = "idle";
const PARTITIONS: usize = 300;

/// The value of a metric without labels.
fn metric(port: u16, name: &str) -> Result<usize, String> {
    let mut page = String::new();
    let read = TcpStream::connect(("127.0.0.1", port)).and_then(|mut stream| {
        stream.set_read_timeout(Some(MINUTE))?;
        stream
            .write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        stream.read_to_string(&mut page)
    });
    read.map_err(|error| error.to_string())?;
    let start = format!("millrace_{name} ");
    let value = page.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok());
    value.ok_or_else(|| format!("the page lacks {name}"))
}

/// Waits until all replicas of these brokers are dormant, and returns how often one woke on each.
fn wait_until_dormant(pages: &[u16]) -> Vec<usize> {
    let wakes = |port: &u16| {
        wait::until("all replicas to be dormant", MINUTE, || {
            match metric(*port, "dormant_replicas")? {
                PARTITIONS => metric(*port, "replica_wakes_total"),
                dormant => Err(format!("{dormant} are")),
            }
        })
    };
    pages.iter().map(wakes).collect()
}

fn latest_offset(cluster: &Cluster, partition: i32) -> i64 {
    wait::until("the latest offset", MINUTE, || {
        let port = cluster.node(cluster.leader_of(TOPIC, partition)).client_port();
        let listed = Admin::list_offset(port, TOPIC, partition, -1);
        let listed = listed.map_err(|error| error.to_string())?;
        if listed.error == 0 { Ok(listed.offset) } else { Err(format!("{listed:?}")) }
    })
}

#[test]
fn idle_replicas_stay_dormant() {
    let options = Options::three().default_times().with("millrace.replica.idle.ms", "300");
    let mut cluster = Cluster::format(&options);
    let pages = [ports::free(), ports::free(), ports::free()];
    for (id, port) in cluster.ids().into_iter().zip(pages) {
        cluster.node_mut(id).set_property("millrace.http.listener", &format!("127.0.0.1:{port}"));
    }
    cluster.start_all();
    let topic = NewTopic {
        name: TOPIC,
        assignment: vec![vec![1, 2, 3]; PARTITIONS],
        partitions: PARTITIONS as i32,
        replication: 3,
        configs: Vec::new(),
    };
    cluster.admin().create_topic(&topic).expect("a live cluster");
    cluster.wait_in_sync(TOPIC, MINUTE);
    assert_eq!(wait_until_dormant(&pages), [0, 0, 0]);

    // The producer does not retry.
    let bootstrap = cluster.bootstrap();
    let send = |partition| send_one(&bootstrap, TOPIC, partition, b"a reading", "all");
    assert_eq!([send(0), send(1), send(2)], [Ok(0), Ok(0), Ok(0)]);
    let before = wait_until_dormant(&pages[1..]);
    wait_until_dormant(&pages[..1]);

    cluster.kill(1);
    cluster.wait_partitions(TOPIC, "the failover", MINUTE, |partitions| {
        partitions.iter().all(|partition| partition.leader == Some(2))
    });
    assert_eq!([0, 3].map(|partition| latest_offset(&cluster, partition)), [1, 0]);
    assert_eq!(wait_until_dormant(&pages[1..]), before, "the failover has woken replicas");
    assert_eq!(send(0), Ok(1));
    wait_until_dormant(&pages[1..]);

    cluster.restart(1);
    cluster.wait_in_sync(TOPIC, MINUTE);
    // A log that slept just before the kill may be awake after it, and a slow peer wakes twice.
    let wakes = wait_until_dormant(&pages);
    assert!(wakes.iter().all(|wakes| *wakes < PARTITIONS / 10), "{wakes:?} replicas woke");
    assert_eq!(replicas::differences(&cluster, TOPIC), Vec::<String>::new());
    for id in cluster.ids() {
        assert!(cluster.node(id).partition("idle-0").is_dir());
        assert!(!cluster.node(id).partition("idle-3").exists(), "an empty replica has files");
    }
}
