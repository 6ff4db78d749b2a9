//! Reports of brokers, and the lines that they become.

use millrace_model::{BrokerId, Timestamp};
use serde_json::{Value, json};

use super::ends::Ends;
use super::series::{Subject, Visible};
use super::*;
use crate::activity::{BrokerActivity, Durations, GroupActivity, TopicActivity, Traffic};
use crate::limits::{HISTORY_LENGTH, MAX_CHARTED_TOPICS};

/// Two brokers, whose reports a test changes between rounds.
struct Run {
    history: History,
    cluster: ClusterActivity,
    now: Instant,
}

impl Run {
    fn new() -> Run {
        let now = Instant::now();
        let brokers = [1, 2].map(|id| (BrokerId(id), Some(BrokerActivity::default()))).into();
        let cluster = ClusterActivity { brokers, ..ClusterActivity::default() };
        let mut run = Run { history: History::new(now), cluster, now };
        run.round();
        run
    }

    fn round(&mut self) {
        self.now += ROUND_INTERVAL;
        self.history.add(self.cluster.clone(), self.now);
    }

    fn broker(&mut self, id: i32) -> &mut BrokerActivity {
        self.cluster.brokers.get_mut(&BrokerId(id)).unwrap().get_or_insert_default()
    }

    fn write(&mut self, broker: i32, topic: &str, records: u64) {
        let BrokerActivity { totals, topics, .. } = self.broker(broker);
        for traffic in [totals, &mut topics.entry(topic.to_owned()).or_default().totals] {
            traffic.records_in += records;
            traffic.bytes_in += 100 * records;
        }
    }

    fn commit(&mut self, group: &str, topic: &str, offset: i64, end: i64) {
        let group = self.broker(2).groups.entry(group.to_owned()).or_default();
        group.offsets.insert((topic.to_owned(), 0), offset);
        self.cluster.ends.insert((topic.to_owned(), 0), end);
    }

    fn show(&self, subject: Subject<'_>) -> Value {
        let (groups, topics) = self.history.names(subject);
        let visible = Visible { groups, topics, has_cluster: true };
        self.history.show(subject, &visible, self.now, Timestamp(1 << 40))
    }
}

#[test]
fn a_broker_that_is_silent_or_new_makes_a_round_partial_and_no_zero() {
    let mut run = Run::new();
    run.write(1, "a", 100);
    run.write(2, "a", 50);
    run.round();
    run.round();
    run.write(1, "a", 10);
    run.cluster.brokers.insert(BrokerId(2), None);
    run.round();
    run.write(2, "a", 7_000);
    run.round();
    run.broker(1).incarnation = vec![1];
    run.broker(2).incarnation = vec![1];
    run.round();
    let cluster = run.show(Subject::Cluster);
    assert_eq!(cluster["flow"]["records_in"], json!([15.0, 0.0, 1.0, 0.0, null]));
    assert_eq!(cluster["flow"]["partial"], json!([false, false, true, true, false]));
    assert_eq!(cluster["uncounted_brokers"], json!([1, 2]));
    let topic = run.show(Subject::Topic("a"));
    assert_eq!(topic["flow"]["bytes_in"], json!([1500.0, 0.0, 100.0, null, null]));
}

#[test]
fn a_topic_that_wakes_up_or_is_made_again_counts_only_its_new_records() {
    let mut run = Run::new();
    let earlier = Traffic { records_in: 900, bytes_in: 90_000, ..Traffic::default() };
    run.broker(1).topics.insert("a".to_owned(), TopicActivity { totals: earlier, earlier });
    run.write(1, "a", 20);
    run.round();
    run.broker(1).topics.clear();
    run.write(1, "a", 30);
    run.round();
    assert_eq!(run.show(Subject::Topic("a"))["flow"]["records_in"], json!([2.0, 3.0]));
}

#[test]
fn latency_is_that_of_the_brokers_that_took_the_records() {
    let mut run = Run::new();
    let up_to = |quick, all| [(400, quick), (1_600, all), (u64::MAX, all)].into();
    run.broker(1).produce = Durations { sum_micros: 30_000, up_to: up_to(98, 100) };
    run.broker(2).produce = Durations { sum_micros: 130_000, up_to: up_to(0, 100) };
    run.write(1, "a", 1);
    run.write(2, "b", 1);
    run.round();
    run.round();
    assert_eq!(run.show(Subject::Cluster)["flow"]["produce_mean_ms"], json!([0.8, null]));
    let topic = run.show(Subject::Topic("a"));
    assert_eq!(topic["flow"]["produce_mean_ms"], json!([0.3, null]));
    assert_eq!(topic["flow"]["produce_p99_ms"], json!([0.8, null]));
}

#[test]
fn lag_has_records_and_seconds_and_counts_only_what_a_person_may_see() {
    let mut run = Run::new();
    run.commit("other", "b", 0, 7);
    for (offset, end) in [(0, 0), (0, 1), (0, 1), (1, 1)] {
        run.commit("g", "a", offset, end);
        run.round();
    }
    run.cluster.brokers.insert(BrokerId(2), None);
    run.round();
    let lag = &run.show(Subject::Group("g"))["lag"];
    assert_eq!(lag["records"], json!([0.0, 1.0, 1.0, 0.0, null]));
    assert_eq!(lag["seconds"], json!([0.0, 5.0, 15.0, 0.0, null]));
    assert_eq!(lag["committed"], json!([null, 0.0, 0.0, 0.1, null]));
    let lag = &run.show(Subject::Cluster)["lag"];
    assert_eq!(lag["records"], json!([7.0, 8.0, 8.0, 7.0, null]));
    assert_eq!((&lag["seconds"][3], &lag["at_least"][3]), (&json!(30.0), &json!(true)));
    let (groups, _) = run.history.names(Subject::Cluster);
    let visible = Visible { groups, topics: ["a".to_owned()].into(), has_cluster: false };
    let shown = run.history.show(Subject::Cluster, &visible, run.now, Timestamp(1 << 40));
    assert_eq!(shown["lag"]["records"], json!([0.0, 1.0, 1.0, 0.0, null]));
    assert_eq!(shown["flow"]["produce_mean_ms"], Value::Null);
}

#[test]
fn few_marks_give_the_age_of_any_record_of_a_day() {
    let mut ends = Ends::default();
    // One record a second, and two in the second half of the day.
    let end_at = |second: i64| second + (second - 43_200).max(0);
    for second in (0..=86_400).step_by(10) {
        ends.note(end_at(second), 5, second as u64 * 1_000);
    }
    for (second, tolerance) in [(5, 0.001), (40_000, 0.2), (80_000, 0.01), (86_300, 0.01)] {
        let age = ends.age(end_at(second), 86_400_000);
        let error = age.seconds / (86_400 - second) as f32 - 1.0;
        assert!(error.abs() < tolerance && !age.is_lower_bound, "{second}: {age:?}");
    }
}

#[test]
fn the_limits_hold_and_are_reported() {
    let mut run = Run::new();
    for number in 0..=MAX_CHARTED_TOPICS {
        run.write(1, &format!("t{number}"), number as u64 + 1);
    }
    (0..MAX_CHARTED_GROUPS).for_each(|number| run.commit(&format!("g{number}"), "a", 0, 1));
    run.round();
    let [quietest, next] = ["t0", "t1"].map(|name| run.show(Subject::Topic(name))["flow"].take());
    assert_eq!((&quietest["records_in"], &quietest["limited"]), (&json!([null]), &json!(true)));
    assert_eq!((&next["records_in"], &next["limited"]), (&json!([0.2]), &json!(false)));

    run.commit("late", "a", 0, 1);
    run.round();
    assert_eq!(run.show(Subject::Group("late"))["lag"]["limited"], true);
    run.history.watch("late");
    run.round();
    assert_eq!(run.show(Subject::Group("late"))["lag"]["records"], json!([null, null, 1.0]));
    assert_eq!(run.history.query().groups.len(), MAX_CHARTED_GROUPS);

    run.broker(2).groups.values_mut().for_each(|group| *group = GroupActivity::default());
    (0..2 * MAX_ROUNDS).for_each(|_| run.round());
    assert_eq!((run.history.rounds.len(), run.history.query().groups.len()), (MAX_ROUNDS, 0));
    run.now += HISTORY_LENGTH;
    run.round();
    assert_eq!(run.show(Subject::Cluster)["times"], json!([]));
}
