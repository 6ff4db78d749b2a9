//! Retained messages on their way from the log to a mailbox, with the scans scripted.

use std::collections::BTreeMap;

use millrace_client::ConsumerRecord;
use millrace_host::{Budget, Mutex};
use millrace_model::{Offset, TopicId, Uuid};

use super::delivering::{delivery, pop, record};
use super::*;
use crate::mqtt::copies::as_original;
use crate::mqtt::filter::matches;
use crate::mqtt::limits::{FIRST_PAGE_PATIENCE, SLOW_GRACE};
use crate::mqtt::mailbox::{Mailbox, Series};
use crate::mqtt::publication::{Delivery, Publication, name_of};
use crate::mqtt::retained::{Cursor, Request, Retained, Source, Tail};

/// A topic with one subscriber.
struct Site {
    log: Vec<ConsumerRecord>,
    retained: Arc<Mutex<Retained>>,
    memory: Arc<Budget>,
    mailbox: Mailbox,
    now: Instant,
    scans: usize,
}

impl Site {
    /// The cache holds about `cached` short messages, and the pages twice as many.
    fn new(cached: usize, log: &[(&str, &str)]) -> Site {
        let bytes = cached * Publication::cost(&record("a/100", "100", 0));
        let memory = Budget::unlimited();
        let mut retained = Retained::new("t".into(), memory.part(bytes), memory.part(2 * bytes));
        retained.note_positions(BTreeMap::from([(0, Offset(log.len() as i64))]));
        Site {
            log: (0..)
                .zip(log)
                .map(|(offset, (name, value))| record(name, value, offset))
                .collect(),
            retained: Arc::new(Mutex::new(retained)),
            memory,
            mailbox: Mailbox::new(&Budget::new(3 << 20)),
            now: Instant::now(),
            scans: 0,
        }
    }

    fn subscribe(&self, filter: &str) {
        let admission = self.retained.lock().admit(&self.memory);
        let wakeup = self.mailbox.changed.clone();
        let request = Request { filter: filter.into(), admission, owner: "ann".into(), wakeup };
        let prepare = Box::new(|publication: &Arc<Publication>| {
            let publication = publication.clone();
            Some(Delivery { publication, ..delivery(&record("a", "", 0)) })
        });
        let cursor = Cursor::new(&self.retained, request);
        let series =
            Series { topic: "t".into(), filter: filter.into(), came_at: self.now, cursor, prepare };
        self.mailbox.push_series(series);
    }

    /// Appends a record that the feed reads.
    fn publish(&mut self, name: &str, value: &str) {
        let record = record(name, value, self.log.len() as i64);
        self.retained.lock().note_live(name, &record);
        self.log.push(record);
    }

    /// Returns whether a scan was wanted.
    fn scan(&mut self) -> bool {
        let mut retained = self.retained.lock();
        let Some(mut scan) = retained.scan() else { return false };
        for record in &self.log {
            let name = name_of(record).unwrap();
            if *name >= *scan.from && retained.wants(name) {
                retained.note_scanned(name, record);
            }
        }
        scan.left.clear();
        retained.note_progress(&scan);
        self.scans += 1;
        true
    }

    /// The next message as `NAME=VALUE`, after the scans that it needs.
    fn next(&mut self) -> Option<String> {
        loop {
            if let Some(Delivery { publication, .. }) = pop(&self.mailbox, self.now) {
                let value = String::from_utf8_lossy(publication.tail(Version::V3));
                return Some(format!("{}={value}", publication.name));
            }
            assert!(self.scans < 1000, "the scans make no progress");
            self.scan().then_some(())?;
        }
    }

    fn rest(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.next()).collect()
    }
}

fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("a/{number:03}")).collect()
}

fn site_of(cached: usize, names: &[String]) -> Site {
    Site::new(cached, &Vec::from_iter(names.iter().rev().map(|name| (&**name, "1"))))
}

#[test]
fn messages_that_fit_into_the_cache_need_one_scan_for_all_subscriptions() {
    let mut site = site_of(300, &numbered(200));
    for _ in 0..3 {
        site.subscribe("a/#");
        assert_eq!((site.rest().len(), site.scans), (200, 1));
    }
}

#[test]
fn retained_messages_stay_within_their_budget_and_none_is_stale() {
    let names = numbered(500);
    let mut site = site_of(20, &names);
    site.publish("a/499", "2");
    site.subscribe("a/#");
    for name in &names {
        assert_eq!(site.next(), Some(format!("{name}={}", if name == "a/499" { 2 } else { 1 })));
        assert!(site.memory.used() <= 3 * 20 * Publication::cost(&record("a/100", "100", 0)));
    }
    assert_eq!(site.next(), None);
}

#[test]
fn a_cache_that_was_too_small_serves_all_again_when_messages_are_cleared() {
    let names = numbered(130);
    let mut site = site_of(100, &names);
    site.subscribe("#");
    assert_eq!((site.rest().len(), site.scans), (130, 2));
    names[..80].iter().for_each(|name| site.publish(name, ""));
    // Compaction removes the cleared messages.
    site.log.retain(|record| name_of(record) >= Some("a/080"));
    for _ in 0..3 {
        site.subscribe("#");
        assert_eq!((site.rest().len(), site.scans), (50, 3));
    }
}

#[test]
fn one_further_scan_serves_many_filters_beyond_the_cache() {
    let names = numbered(130);
    let mut site = site_of(100, &names);
    names.iter().for_each(|name| site.subscribe(name));
    assert_eq!((site.rest().len(), site.scans), (130, 2));
}

#[test]
fn a_message_that_is_larger_than_all_memory_comes_and_the_older_one_does_not() {
    let large = "x".repeat(100_000);
    let mut site = Site::new(10, &[("a", "1"), ("b", "old"), ("c", "3")]);
    site.subscribe("#");
    assert_eq!(site.rest(), ["a=1", "b=old", "c=3"]);
    site.publish("b", &large);
    site.subscribe("#");
    assert_eq!(site.rest(), ["a=1", &format!("b={large}"), "c=3"]);
}

#[test]
fn retained_messages_go_with_their_records() {
    let mut site = Site::new(10, &[("a", "1"), ("b", "2"), ("c", "3")]);
    site.log.push(ConsumerRecord { value: None, headers: Vec::new(), ..record("c", "", 3) });
    site.log.push(ConsumerRecord { partition: 1, ..record("c", "older", 0) });
    site.retained.lock().note_positions(BTreeMap::from([(0, Offset(4)), (1, Offset(1))]));
    site.subscribe("#");
    assert_eq!(site.rest(), ["a=1", "b=2"]);
    site.retained.lock().forget_before(&BTreeMap::from([(0, Offset(1))]));
    site.subscribe("#");
    assert_eq!(site.rest(), ["b=2"]);
    let mut retained = site.retained.lock();
    assert!(!retained.note_erasures(Vec::new()));
    assert!(retained.note_erasures(vec![(Uuid::ZERO, true)]));
    retained.clear();
    assert_eq!(site.memory.used(), 0);
}

/// A topic whose feed is at offset 100, and whose copies are `log`.
fn site_of_copies(log: Vec<ConsumerRecord>) -> Site {
    let site = Site { log, ..Site::new(10, &[]) };
    let mut retained = site.retained.lock();
    retained.note_source(Source::Copies(TopicId(Uuid::ZERO)));
    retained.note_positions(BTreeMap::from([(0, Offset(100))]));
    retained.note_tail(Tail { topic_id: None, next: Offset(site.log.len() as i64) });
    drop(retained);
    site
}

#[test]
fn a_scan_reads_only_the_copies_and_takes_those_of_a_restored_topic_for_history() {
    let copy = |name, topic: Uuid, offset: i64| {
        let mut copy = record(name, "1", 0);
        copy.headers.push(("mqtt.source".to_owned(), Some(format!("{topic}:0:{offset}").into())));
        as_original(copy, TopicId(Uuid::ZERO))
    };
    let restored = Uuid([7; 16]);
    let log = vec![copy("a", Uuid::ZERO, 99), copy("b", Uuid::ZERO, 100), copy("c", restored, 500)];
    let mut site = site_of_copies(log);
    site.subscribe("#");
    assert!(site.mailbox.peek(site.now).is_none());
    assert_eq!(site.retained.lock().scan().unwrap().left, [(0, (Offset(0), Offset(3)))].into());
    assert_eq!(site.rest(), ["a=1", "c=1"], "the subscriber gets b as a live message");
}

#[test]
fn a_late_copy_is_sent_only_if_subscribers_have_missed_its_message() {
    let mut site = site_of_copies(Vec::new());
    site.subscribe("#");
    assert!(site.rest().is_empty());
    let mut clearing = record("cleared", "", 100);
    clearing.headers.push(("mqtt.origin".to_owned(), Some("0".into())));
    site.retained.lock().note_live("cleared", &clearing);
    site.subscribe("#");
    let copies = [("missed", 98), ("missed", 97), ("cleared", 99), ("coming", 101)];
    let sent = copies.map(|(name, offset)| {
        site.retained.lock().note_copy(name, &record(name, "1", offset)).is_some()
    });
    assert_eq!(sent, [true, false, false, false]);
}

#[test]
fn cleared_messages_give_way_to_retained_ones() {
    let mut site = Site::new(2, &[]);
    site.subscribe("#");
    assert!(site.rest().is_empty());
    for (name, value) in [("a", ""), ("b", ""), ("a", "1"), ("c", "2")] {
        site.publish(name, value);
    }
    site.subscribe("#");
    assert_eq!((site.rest(), site.scans), (vec!["a=1".to_owned(), "c=2".to_owned()], 1));
}

#[test]
fn a_live_message_passes_a_series_only_while_that_waits_for_the_log() {
    for (filter, wait) in [("b", Duration::ZERO), ("#", FIRST_PAGE_PATIENCE)] {
        let mut site = Site::new(10, &[("b", "1")]);
        site.subscribe(filter);
        site.mailbox.push(delivery(&record("a", "live", 0)), 0, site.now);
        assert_eq!(site.mailbox.peek(site.now).is_some(), wait.is_zero());
        site.now += wait;
        assert_eq!(site.rest(), ["a=live", "b=1"]);
        site.subscribe(filter);
        site.mailbox.push(delivery(&record("a", "live", 0)), 0, site.now);
        site.now += SLOW_GRACE;
        assert_eq!(site.rest(), ["b=1", "a=live"]);
    }
}

#[test]
fn a_steady_slow_subscriber_gets_a_long_series_and_the_live_messages_beside_it() {
    let mut site = site_of(1000, &numbered(900));
    site.subscribe("#");
    assert!(site.next().is_some());
    let mut taken = 1;
    // The live messages would fill the mailbox four times.
    for step in 0..1300 {
        if step < 400 {
            site.mailbox.push(delivery(&record("a", "live", 0)), 10_000, site.now);
        }
        taken += usize::from(site.next().is_some());
        site.now += Duration::from_secs(1);
    }
    assert_eq!((taken, site.mailbox.ended()), (1300, None));
}

#[test]
fn a_repeated_subscription_has_one_series_and_an_ended_one_has_none() {
    let mut site = Site::new(10, &[("a", "1"), ("b", "2")]);
    for filter in ["a", "b", "a", "a"] {
        site.subscribe(filter);
    }
    site.mailbox.remove_series(&"b".into(), &"t".into());
    assert_eq!(site.rest(), ["a=1"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases::count(100)))]

    /// The subscriber gets the changes live, so the series leaves their MQTT topics out.
    #[test]
    fn whatever_the_memory_a_series_has_each_current_message_once_and_no_outdated_one(
        cached in 1..30usize,
        filter in prop::sample::select(vec!["#", "a/#", "+/1", "b/+", "b/2"]),
        history in vec((0..40usize, 0..4usize), 0..120),
        changes in vec((0..40usize, 0..4usize), 0..20),
    ) {
        let message = |&(name, size): &(usize, usize)| {
            (format!("{}/{}", ["a", "b", "c"][name % 3], name / 3), "x".repeat(size * size * 50))
        };
        let history = Vec::from_iter(history.iter().map(message));
        let mut site = Site::new(cached, &Vec::from_iter(history.iter().map(|(name, value)| (&**name, &**value))));
        let mut due = BTreeMap::from_iter(history.iter().cloned());
        due.retain(|name, value| matches(filter, name) && !value.is_empty());
        site.subscribe(filter);
        let mut changes = changes.iter().map(message);
        loop {
            if let Some((name, value)) = changes.next() {
                site.publish(&name, &value);
                due.remove(&name);
            }
            let expected = due.pop_first().map(|(name, value)| format!("{name}={value}"));
            prop_assert_eq!(&site.next(), &expected);
            if expected.is_none() {
                break;
            }
        }
        site.retained.lock().clear();
        prop_assert_eq!(site.memory.used(), 0);
    }
}
