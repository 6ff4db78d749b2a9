//! The partitions of internal topics, and what members hear while topics do not fit.

use millrace_model::limits::MAX_STREAMS_TASKS;
use millrace_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Subtopology, Topology,
};

use super::client::{Client, describe, group, internal, names, ready, settle, shown, statuses};
use crate::consumer::tests::bench::Bench;

/// A subtopology whose inputs are copartitioned. A repartition topic has its stated partitions.
fn joining(
    id: &str,
    sources: &[&str],
    repartitioned: &[(&str, i32)],
    sinks: &[&str],
) -> Subtopology {
    let places = |count: usize| (0..count as i16).collect();
    let copartitioned = CopartitionGroup {
        source_topics: places(sources.len()),
        repartition_source_topics: places(repartitioned.len()),
        ..Default::default()
    };
    let repartitioned = repartitioned.iter().map(|(name, partitions)| internal(name, *partitions));
    Subtopology {
        subtopology_id: id.into(),
        source_topics: names(sources),
        repartition_source_topics: repartitioned.collect(),
        repartition_sink_topics: names(sinks),
        state_changelog_topics: vec![internal(&format!("log{id}"), 0)],
        copartition_groups: vec![copartitioned],
        ..Default::default()
    }
}

/// The topics to create, or else the status, with the sources `two`, `three` and `five`.
fn outcome(subtopologies: Vec<Subtopology>) -> String {
    let mut bench = ready(1);
    for (topic, partitions) in [("two", 2), ("three", 3), ("five", 5)] {
        bench.topics.make(topic, partitions);
    }
    let mut client = Client::new("a", "p");
    client.topology = Topology::new(0, subtopologies);
    let answer = client.beat(&mut bench);
    if answer.missing_topics.is_empty() {
        return format!("{:?}", statuses(&answer.response));
    }
    let topics = answer.missing_topics.iter();
    Vec::from_iter(topics.map(|topic| format!("{}={}", topic.name, topic.num_partitions))).join(" ")
}

#[test]
fn a_repartition_topic_has_its_stated_partitions_or_the_most_of_its_writers() {
    let writers = [joining("0", &["five"], &[], &["r"]), joining("1", &["two"], &[], &["r"])];
    let with = |stated| [&writers[..], &[joining("2", &[], &[("r", stated)], &[])]].concat();
    assert_eq!(outcome(with(0)), "log0=5 log1=2 log2=5 r=5");
    assert_eq!(outcome(with(7)), "log0=5 log1=2 log2=7 r=7");
}

#[test]
fn a_flexible_topic_adapts_to_its_copartition_group_also_in_a_loop() {
    let left = joining("0", &["two"], &[("response", 0)], &["subscription"]);
    let right = joining("1", &["five"], &[("subscription", 0)], &["response"]);
    assert_eq!(outcome(vec![left, right]), "log0=2 log1=5 response=2 subscription=5");
    let writers = [joining("0", &["five"], &[], &["r"]), joining("1", &["two"], &[], &["s"])];
    let with =
        |stated| [&writers[..], &[joining("2", &[], &[("r", 0), ("s", stated)], &[])]].concat();
    assert_eq!(outcome(with(0)), "log0=5 log1=2 log2=5 r=5 s=5");
    assert_eq!(outcome(with(3)), "log0=5 log1=2 log2=3 r=3 s=3");
}

#[test]
fn topics_that_do_not_fit_are_named() {
    assert_eq!(
        outcome(vec![joining("0", &["e", "two", "d", "c", "b", "a"], &[], &[])]),
        r#"[(1, "Source topics a, b, c and 2 additional topics are missing.")]"#
    );
    assert_eq!(
        outcome(vec![joining("0", &["two", "three"], &[], &[])]),
        r#"[(2, "Following topics do not have the same number of partitions: [{three=3, two=2}]")]"#
    );
    let stated = outcome(vec![joining("0", &["two"], &[("r", 3)], &[])]);
    assert!(stated.contains("[3] of repartition topic [r] doesn't match"), "{stated}");
    let huge = outcome(vec![joining("0", &[], &[("r", MAX_STREAMS_TASKS as i32 + 1)], &[])]);
    assert!(huge.starts_with(r#"[(2, "The topics give the application 50001 tasks"#), "{huge}");
}

#[test]
fn a_new_application_has_its_tasks_when_the_initial_delay_ends() {
    let mut bench = Bench::new();
    bench.topics.make("lines", 2);
    let mut client = Client::new("a", "p");
    let mut answer = client.beat(&mut bench);
    let delayed = (5, "Assignment delayed due to the configured initial rebalance delay.");
    let missing = (3, "Internal topics are missing: counts, words");
    assert_eq!(statuses(&answer.response), [delayed, missing]);
    assert_eq!(group(&bench).state_name(), "NotReady");
    for topic in &answer.missing_topics {
        assert_eq!(topic.replication_factor, -1);
        bench.topics.make(&topic.name, topic.num_partitions);
    }
    answer.note_creation(Ok(()));
    let joined = bench.now;
    while client.running.0.is_empty() {
        bench.pass(answer.response.heartbeat_interval_ms.into());
        answer = client.beat(&mut bench);
    }
    assert_eq!((bench.now - joined, &*shown(&client.running)), (3_000, "0_0 0_1 1_0 1_1"));
    assert_eq!(
        (statuses(&answer.response), answer.response.heartbeat_interval_ms),
        (vec![], 5_000)
    );
    let subtopologies = describe(&mut bench).topology.unwrap().subtopologies.unwrap();
    assert_eq!(subtopologies[1].state_changelog_topics[0].partitions, 2);
}

#[test]
fn a_group_has_no_tasks_while_its_topics_do_not_fit() {
    let mut bench = ready(1);
    let mut client = Client::new("a", "p");
    settle(&mut bench, &mut [&mut client]);
    bench.topics.make("lines", 2);
    let answer = client.beat(&mut bench);
    let unfit = "Existing topic counts has different number of partitions: expected 2, found 1";
    assert_eq!(statuses(&answer.response), [(2, unfit)]);
    client.finish_revoking();
    assert_eq!((&*shown(&client.running), group(&bench).state_name()), ("", "NotReady"));

    bench.topics.drop("lines");
    let answer = client.beat(&mut bench);
    assert_eq!(statuses(&answer.response), [(1, "Source topics lines are missing.")]);
    assert_eq!(answer.response.heartbeat_interval_ms, 5_000);
    bench.topics.make("lines", 1);
    settle(&mut bench, &mut [&mut client]);
    assert_eq!(shown(&client.running), "0_0 1_0");
}
