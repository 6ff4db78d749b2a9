//! The exit code of `tier adopt` after a node's disk was put back.

use super::operator::restart;
use super::queues::repeat_until;
use crate::Node;

const AT: &str = "--bootstrap-server $SERVER";
const START: &str = "exec millrace start server.properties";

/// Writes a record, and waits until only the tier has the offsets below `end`.
fn upload(node: &Node, end: u32) {
    node.expect(&format!(r"printf 'k\tv\n' | millrace produce t {AT} --property parse.key=true"));
    let line = "millrace get-offsets --topic t --time earliest-local";
    repeat_until(node, line, 0, &format!("t:0:{end}\n"));
}

#[test]
fn an_adoption_fails_if_a_running_erasure_does_not_cover_its_records() {
    let store = tempfile::tempdir().unwrap();
    let mut node = Node::start(&format!(
        "remote.log.storage.system.enable=true\nmillrace.remote.url=file://{}\n\
         remote.log.manager.task.interval.ms=100\nmillrace.remote.delete.delay.ms=100\n\
         millrace.remote.listing.interval.ms=200\nlog.initial.task.delay.ms=0\n\
         log.retention.check.interval.ms=100",
        store.path().display()
    ));
    let tiered = "--config remote.storage.enable=true --config local.retention.ms=1";
    node.expect(&format!("millrace topics create t {AT} {tiered}"));
    upload(&node, 1);
    restart(&mut node, &format!("cp -a data snapshot && {START}"));
    upload(&node, 2);
    restart(&mut node, &format!("rm -r data && mv snapshot data && {START}"));
    let doctor = "{ millrace doctor || true; }";
    repeat_until(&node, doctor, 0, "this cluster does not own its object store");

    let erase = format!("millrace erase {AT} --topic t --key k --no-search --yes --wait 0");
    node.check(&format!("{erase} || true"), 0, &["Started erasure"]);
    let adopt = format!("millrace tier adopt {AT} --yes");
    node.check(&adopt, 1, &["adopted: 1", "does not cover the records that were adopted"]);
    node.check(&adopt, 0, &["nothing to adopt"]);
}
