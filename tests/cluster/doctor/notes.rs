//! Notes leave the exit code at 0. Their advice ends them too.

use millrace_testkit::Options;

use super::patient::Patient;

#[test]
fn the_advice_on_separate_controllers_and_on_a_move_ends_the_notes() {
    let mut patient = Patient::start(Options::three().nodes(4));
    patient.cluster.stop(4);
    patient.run("millrace cluster unregister $AT --id 4");
    let node = patient.cluster.node_mut(4);
    let listener = format!("CONTROLLER://127.0.0.1:{}", node.controller_port());
    node.change_properties(|properties| {
        properties.set("process.roles", "controller");
        properties.set("listeners", listener);
        properties.remove("advertised.listeners");
        properties.remove("inter.broker.listener.name");
    });
    patient.cluster.restart(4);
    let note = patient.expect(0, &["separate-controllers"], "not on controller 4");
    let text = patient.follow(&note);
    assert!(text.contains("no problem found") && !text.contains("controller 4"), "{text}");

    patient.options = "--ignore separate-controllers";
    patient.run("millrace topics $AT --create --if-not-exists --topic t --replica-assignment 1:2");
    patient.run("millrace producer-perf-test $AT --topic t --num-records 40 --record-size 100000 --throughput -1");
    let plan = r#"{"partitions":[{"topic":"t","partition":0,"replicas":[1,2,3]}]}"#;
    let start = format!(
        "echo '{plan}' | millrace reassign-partitions $AT --execute --reassignment-json-file /dev/stdin"
    );
    patient.run(&format!("{start} --throttle 1"));
    let note = patient.expect(0, &["reassignment"], "--additional and a higher --throttle");
    assert!(patient.follow(&note).contains("t-0"));
    patient.run(&format!("{start} --additional --throttle 100000000"));
    patient.cure("throttle", "topic t");
}
