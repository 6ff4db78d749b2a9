//! What a node tells Kubernetes, systemd and Prometheus.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;

use millrace_testkit::{Process, wait};

use crate::{MINUTE, Node, shell};

fn get(node: &Node, path: &str, headers: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", node.http_port))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n{headers}\r\n").as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

fn wait_answer(node: &Node, path: &str, words: &str) {
    wait::until(words, MINUTE, || {
        let answer = get(node, path, "").map_err(|error| error.to_string())?;
        if answer.contains(words) { Ok(()) } else { Err(answer) }
    });
}

fn start_again(node: &mut Node) {
    let line = "NOTIFY_SOCKET=$PWD/systemd exec millrace start server.properties";
    let folder = node.folder.path();
    node.process = Process::start(shell(folder, "", line), &folder.join("log"));
}

fn next_state(systemd: &UnixDatagram) -> std::io::Result<String> {
    let mut state = [0; 256];
    let length = systemd.recv(&mut state)?;
    Ok(String::from_utf8_lossy(&state[..length]).into_owned())
}

#[test]
fn a_restart_is_over_when_the_replicas_have_caught_up() {
    let mut nodes = Node::cluster::<3>("min.insync.replicas=2");
    let configs = "millrace configs --bootstrap-server $SERVER --alter --broker-defaults";
    nodes[0].expect(&format!(
        "millrace topics --bootstrap-server $SERVER --create --topic t --replica-assignment 1:2:3 \
         --config 'follower.replication.throttled.replicas=*' \
         --config 'leader.replication.throttled.replicas=*' && {configs} --add-config \
         leader.replication.throttled.rate=1,follower.replication.throttled.rate=1"
    ));
    nodes[2].process.terminate(MINUTE);
    nodes[0].expect(
        "millrace producer-perf-test --bootstrap-server $SERVER --topic t --num-records 40 \
         --record-size 100000 --throughput -1",
    );
    let systemd = UnixDatagram::bind(nodes[2].folder.path().join("systemd")).unwrap();
    systemd.set_read_timeout(Some(MINUTE)).unwrap();
    start_again(&mut nodes[2]);
    wait_answer(&nodes[2], "/ready", " 200 ");
    wait_answer(&nodes[2], "/ready?in-sync", "not ready: 1 of its replicas have not been in sync");
    wait_answer(&nodes[2], "/in-sync", "not in sync: 1 of its replicas are outside");
    wait_answer(&nodes[2], "/may-stop", " 200 ");
    let health = format!("millrace health --http 127.0.0.1:{}", nodes[0].http_port);
    let refusal =
        "may not stop: 1 of its partitions would be below min.insync.replicas; wait for broker 3";
    nodes[0].check(&format!("{health} --may-stop --wait 1"), 1, &[refusal, "waiting up to 1 s"]);
    nodes[0].check(&format!("{health} --in-sync"), 0, &["in sync"]);
    assert!(next_state(&systemd).unwrap().contains("waiting for a majority"));
    assert!(next_state(&systemd).unwrap().contains("catching up"));
    systemd.set_nonblocking(true).unwrap();
    assert!(next_state(&systemd).is_err());
    systemd.set_nonblocking(false).unwrap();

    nodes[0].expect(&format!(
        "{configs} --delete-config leader.replication.throttled.rate,follower.replication.throttled.rate"
    ));
    assert!(next_state(&systemd).unwrap().starts_with("READY=1\n"));
    assert!(get(&nodes[2], "/ready?in-sync", "").unwrap().contains(" 200 "));
    let describe = "millrace topics --bootstrap-server $SERVER --describe -o json";
    nodes[2].check(&format!("{describe} | tr -d ' \\n'"), 0, &[r#""isr":[1,2,3]"#]);
    nodes[0].check(&format!("{health} --may-stop --wait 50"), 0, &["may stop"]);

    // All nodes stop at once, and the leader does not come back.
    nodes.iter_mut().for_each(|node| _ = node.process.kill());
    nodes[1..].iter_mut().for_each(start_again);
    nodes[1..].iter().for_each(|node| wait_answer(node, "/ready?in-sync", " 200 "));
}

#[test]
fn a_voter_may_not_stop_while_the_majority_needs_it() {
    let mut nodes = Node::cluster::<3>("millrace.http.token=the-token-of-this-test");
    let ask = format!("millrace health --may-stop --http 127.0.0.1:{}", nodes[0].http_port);
    let with_token = format!("MILLRACE_HTTP_TOKEN=the-token-of-this-test {ask}");
    nodes[0].expect("millrace topics --bootstrap-server $SERVER create t --replica-assignment 1");
    nodes[0].check(
        &format!("{with_token} --wait 50"),
        0,
        &["but 1 of its partitions have no replica to spare"],
    );
    nodes[2].process.terminate(MINUTE);
    nodes[0].check(&with_token, 1, &["would lose their majority; wait for controller 3"]);
    nodes[0].check(&ask, 1, &["may not stop: for the reason, set MILLRACE_HTTP_TOKEN"]);
    nodes[1].process.kill();
    nodes[0].check(&format!("{with_token} --wait 50"), 0, &["but no majority"]);
    nodes[0].wait_logged("controller 3: connection refused by 127.0.0.1:");
}

#[test]
fn metrics_come_in_the_format_that_is_accepted() {
    let node = Node::start("");
    let text = get(&node, "/metrics", "Accept: */*\r\n").unwrap();
    assert!(text.contains("content-type: text/plain; version=0.0.4"), "{text}");
    assert!(text.contains("_total counter\n") && !text.contains("# EOF"), "{text}");
    let open = get(&node, "/metrics", "Accept: application/openmetrics-text\r\n").unwrap();
    assert!(open.contains("content-type: application/openmetrics-text; version=1.0.0"), "{open}");
    assert!(!open.contains("_total counter\n") && open.ends_with("\n# EOF\n"), "{open}");
}
