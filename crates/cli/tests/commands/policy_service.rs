//! Commands that need a whole list, while a mock of Open Policy Agent hides entries or fails.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use crate::Node;

const DENIED: (u16, &str) = (200, r#"{"result":false}"#);
const FAILED: (u16, &str) = (500, "");

/// The status and body for the questions that contain all of these words. The others are allowed.
type Exception = (&'static [&'static str], (u16, &'static str));

fn answer(stream: TcpStream, exception: &Mutex<Option<Exception>>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let head = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let head = Vec::from_iter(head.map(|line| line.to_lowercase()));
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut question = String::new();
    stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut question)?;
    let exception = *exception.lock().unwrap();
    let exception = exception.filter(|(words, _)| words.iter().all(|word| question.contains(word)));
    let (status, body) = exception.map_or((200, r#"{"result":true}"#), |(_, response)| response);
    stream.get_mut().write_all(format!("HTTP/1.0 {status} -\r\n\r\n{body}").as_bytes())
}

#[test]
fn a_list_that_lacks_entries_does_not_pass_for_whole() {
    let exception = Arc::new(Mutex::new(None));
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = service.local_addr().unwrap();
    let known = exception.clone();
    std::thread::spawn(move || {
        service.incoming().flatten().for_each(|peer| _ = answer(peer, &known))
    });
    let set = |new: Exception| *exception.lock().unwrap() = Some(new);
    let node = Node::start(&format!(
        "authorizer.class.name=org.openpolicyagent.kafka.OpaAuthorizer\n\
         opa.authorizer.url=http://{address}/v1/data/allow\n\
         opa.authorizer.cache.maximum.size=0\nmillrace.opa.timeout.ms=20000\n"
    ));
    let at = "--bootstrap-server $SERVER";
    for topic in ["first", "second"] {
        node.expect(&format!("millrace topics {at} --create --topic {topic} --partitions 1"));
    }
    node.expect(&format!(
        "millrace groups {at} --reset-offsets --group g --topic second --to-offset 0 --execute"
    ));
    let backup = &format!("millrace backup archive {at}");
    let drain = &format!("millrace broker drain 1 {at} --dry-run");
    let whole = node.check(backup, 0, &["snapshot 1: 2 topic(s), 1 group(s)"]);
    assert!(!whole.contains("may not describe"));

    set((&["__consumer_offsets", "DESCRIBE"], DENIED));
    assert!(!node.check(backup, 0, &["snapshot 2: 2 topic(s)"]).contains("may not describe"));
    set((&["second"], DENIED));
    let lacks = ["snapshot 3 is saved, but lacks 1 topic(s) that the backup's user may not"];
    assert!(!node.check(&format!("{backup} --keep 1"), 1, &lacks).contains("Deleted"));
    node.check(&format!("{backup} --exclude other"), 1, &["may not describe"]);
    node.check(&format!("{backup} --topic '.*'"), 0, &["snapshot 5: 1 topic(s)"]);
    // The controller plans, so the plan covers the hidden topics too.
    node.check(drain, 1, &["3 partition(s) cannot move"]);

    // The node remembers a failure for a second, so each step fails what the step before did.
    set((&["second", r#""requestApiKey":9"#], FAILED));
    node.check(backup, 1, &["the list of committed offsets is incomplete"]);
    set((&["second"], FAILED));
    node.check(backup, 1, &["the list of topics is incomplete", "opa.authorizer.url"]);
    set((&[r#""requestApiKey":16"#], FAILED));
    node.check(&format!("millrace groups {at} --list"), 1, &["the list of groups is incomplete"]);
}
