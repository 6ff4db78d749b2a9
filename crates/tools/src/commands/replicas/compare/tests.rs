//! The comparison on logs in memory. A model of compaction changes them between any two reads.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use millrace_model::{Offset, ProducerId, Timestamp};
use millrace_protocol::batch::{BatchBuilder, BatchHeader, BatchOptions, ControlType};
use proptest::prelude::*;

use super::*;
use crate::commands::replicas::findings::Cure;
use crate::commands::replicas::merge::Batch;
use crate::commands::replicas::offsets::Offsets;

const PLAIN: Rules = Rules {
    is_compacted: false,
    expired_before_ms: i64::MIN,
    forgotten_before_ms: i64::MIN,
    max_suspects: 1000,
};
const COMPACTED: Rules = Rules { is_compacted: true, ..PLAIN };

/// Rules under which any tombstone may have been removed.
const OLD: Rules = Rules { forgotten_before_ms: i64::MAX, ..COMPACTED };

/// A record, or with the key `C` or `A` the marker of a commit or an abort. Its timestamp is its offset.
#[derive(Clone, Copy, Debug)]
struct Item {
    key: char,
    value: Option<u8>,
    /// The producer of the record's transaction; 0 for none.
    producer: i64,
    /// The offset of the record's batch.
    base: i64,
}

type Log = BTreeMap<i64, Item>;

#[derive(Clone, Debug)]
enum Event {
    Append,
    /// A replica compacts this percentage of its log, with or without its tombstones and markers.
    Compact(usize, i64, bool),
}

struct Model {
    logs: RefCell<Vec<Log>>,
    starts: Vec<i64>,
    /// All records, written or not; `end` says how many are written.
    history: Vec<Item>,
    end: RefCell<i64>,
    /// The changes still to come. One happens before each read.
    events: RefCell<Vec<Event>>,
}

impl Item {
    fn is_marker(self) -> bool {
        self.key.is_uppercase()
    }
}

impl Model {
    fn new(history: Vec<Item>, written: usize, count: usize) -> Model {
        let logs = RefCell::new(vec![Log::new(); count]);
        let model = Model {
            logs,
            starts: vec![0; count],
            history,
            end: RefCell::new(0),
            events: Default::default(),
        };
        while *model.end.borrow() < written as i64 {
            model.apply(&Event::Append);
        }
        model
    }

    fn apply(&self, event: &Event) {
        let mut logs = self.logs.borrow_mut();
        let mut end = self.end.borrow_mut();
        match *event {
            Event::Append => {
                let base = *end;
                while let Some(item) =
                    self.history.get(*end as usize).filter(|item| item.base == base)
                {
                    logs.iter_mut().for_each(|log| _ = log.insert(*end, *item));
                    *end += 1;
                }
            }
            Event::Compact(place, percent, expires) => {
                compact(&mut logs[place], *end * percent / 100, expires);
            }
        }
    }
}

/// The key of the marker that ends the transaction of a record; `C` outside of transactions.
fn outcome(log: &Log, offset: i64) -> Option<char> {
    let producer = log[&offset].producer;
    let mut later = log.range(offset..).map(|(_, item)| item);
    let marker = later.find(|item| item.is_marker() && item.producer == producer);
    if producer == 0 { Some('C') } else { marker.map(|item| item.key) }
}

fn compact(log: &mut Log, upper: i64, expires: bool) {
    let before = log.clone();
    let first_open = before.keys().find(|offset| outcome(&before, **offset).is_none());
    let upper = first_open.map_or(upper, |first| upper.min(*first));
    let committed = before.range(..upper).filter(|(at, _)| outcome(&before, **at) == Some('C'));
    let newest = BTreeMap::from_iter(committed.map(|(offset, item)| (item.key, *offset)));
    let mut with_records = BTreeSet::new();
    log.retain(|offset, item| {
        if item.is_marker() {
            return with_records.remove(&item.producer) || !expires || *offset >= upper;
        }
        with_records.insert(item.producer);
        let is_live = newest.get(&item.key) == Some(offset) && (item.value.is_some() || !expires);
        is_live || *offset >= upper
    });
}

fn encode(items: &[(i64, Item)]) -> Batch {
    let first = items[0].1;
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset: Offset(first.base),
        producer_id: ProducerId(first.producer),
        transactional: first.producer != 0,
        control: first.is_marker(),
        ..BatchOptions::default()
    });
    for (offset, item) in items {
        let key = match item.key {
            'C' => ControlType::Commit.key().to_vec(),
            'A' => ControlType::Abort.key().to_vec(),
            key => vec![key as u8],
        };
        let value = item.value.map(|value| [value; 6]);
        let value = value.as_ref().map(|bytes| &bytes[..]);
        builder.push_at((offset - first.base) as i32, Timestamp(*offset), Some(&key), value, &[]);
    }
    let bytes = builder.build().unwrap().freeze();
    Batch { header: BatchHeader::parse(&bytes).unwrap(), bytes }
}

impl Logs for Model {
    fn count(&self) -> usize {
        self.starts.len()
    }

    async fn start(&self) -> Result<i64, Unreadable> {
        Ok(self.starts[0])
    }

    async fn end(&self) -> Result<i64, Unreadable> {
        Ok(*self.end.borrow())
    }

    async fn start_of(&self, place: usize) -> Result<i64, Unreadable> {
        Ok(self.starts[place])
    }

    async fn read(&self, place: usize, from: i64, _: i64) -> Result<Vec<Batch>, Unreadable> {
        if let Some(event) = self.events.borrow_mut().pop() {
            self.apply(&event);
        }
        let log = &self.logs.borrow()[place];
        let Some((_, first)) = log.range(from..).next() else { return Ok(Vec::new()) };
        let items = log.iter().filter(|(_, item)| item.base == first.base);
        Ok(vec![encode(&Vec::from_iter(items.map(|(offset, item)| (*offset, *item))))])
    }
}

/// Each word of `history` is a batch: a key, then `-` for a tombstone, then its producer. Each of
/// `replicas` has a character for each offset: `x` has it, `.` lacks it, `y` has another value, and
/// `<` is before its log start.
fn model(history: &str, replicas: &[&str]) -> Model {
    let items = history.split(' ').zip(0..).map(|(word, base)| Item {
        key: word.chars().next().unwrap(),
        value: (!word.contains('-')).then_some(0),
        producer: word
            .trim_start_matches(|letter: char| !letter.is_ascii_digit())
            .parse()
            .unwrap_or(0),
        base,
    });
    let mut model = Model::new(items.collect(), replicas[0].len(), replicas.len());
    for (log, pattern) in model.logs.get_mut().iter_mut().zip(replicas) {
        log.retain(|offset, item| {
            let sign = pattern.as_bytes()[*offset as usize];
            item.value = if sign == b'y' { Some(1) } else { item.value };
            sign.is_ascii_alphabetic()
        });
    }
    model.starts = replicas.iter().map(|pattern| pattern.matches('<').count() as i64).collect();
    model
}

fn compared(model: &Model, rules: Rules) -> Findings {
    compare(model, rules).now_or_never().unwrap().unwrap()
}

fn check(rules: Rules, history: &str, replicas: &[&str], expected: &str) -> Findings {
    let found = compared(&model(history, replicas), rules);
    let mut named = vec![("differing".to_owned(), &found.differing), ("gone".into(), &found.gone)];
    for (place, replica) in found.replicas.iter().enumerate() {
        let kinds =
            ["lacks", "tombstones", "markers", "disputed"].map(|kind| format!("{place} {kind}"));
        named.extend(kinds.into_iter().zip([
            &replica.lacking,
            &replica.tombstones,
            &replica.markers,
            &replica.disputed,
        ]));
    }
    named.retain(|(_, offsets)| !offsets.is_empty());
    let text = Vec::from_iter(named.iter().map(|(what, offsets)| format!("{what} {offsets}")));
    assert_eq!(text.join("; "), expected, "{history} on {replicas:?}");
    found
}

#[test]
fn without_compaction_each_record_counts() {
    check(PLAIN, "a a a a", &["xxxx", "xxxx"], "");
    check(PLAIN, "a a a a", &["x..x", "xxxx", "xxx."], "0 lacks 1-2; 2 lacks 3");
    check(PLAIN, "a a a a", &["x.x.", "x.x."], "gone 1, 3");
    check(PLAIN, "a a a a", &["xxxx", "xyxx"], "differing 1");
    // The leader's log start counts. A follower's may be later only by retention.
    check(PLAIN, "a a a a", &["<<xx", "x.xx"], "");
    check(PLAIN, "a a a a", &["xxxx", "<<<x"], "1 lacks 0-2");
    check(Rules { expired_before_ms: 3, ..PLAIN }, "a a a a", &["xxxx", "<<<x"], "");
    check(Rules { expired_before_ms: 2, ..PLAIN }, "a a a a", &["xxxx", "<<<x"], "1 lacks 2");
    check(Rules { expired_before_ms: 9, ..PLAIN }, "a a a a", &["xxxx", "<x.x"], "1 lacks 2");
}

#[test]
fn with_compaction_the_newest_record_of_each_key_counts() {
    check(COMPACTED, "a b a c", &["xxxx", ".xxx"], "");
    check(COMPACTED, "a b a c", &["xxxx", "...x"], "1 lacks 1-2");
    check(COMPACTED, "a b a c", &["xxxx", "xx.x"], "1 lacks 2");
    check(COMPACTED, "a b c", &["xxx", "xyx"], "differing 1");
    check(COMPACTED, "a b c", &["xxx", "<xx"], "1 lacks 0");
    check(Rules { expired_before_ms: 1, ..COMPACTED }, "a b c", &["xxx", "<<x"], "1 lacks 1");
    check(COMPACTED, "a a- b", &["xxx", ".xx", "..x"], "");
    check(COMPACTED, "a a- b", &[".xx", "x.x"], "1 tombstones 1");
    check(COMPACTED, "a a- b", &["xxx", "x.x"], "1 tombstones 1");
}

#[test]
fn only_committed_records_replace_others() {
    check(COMPACTED, "a1 A1 b", &["xxx", ".xx", "..x"], "");
    check(COMPACTED, "a a1 C1", &["xxx", ".xx"], "");
    check(COMPACTED, "a a1 A1", &["xxx", "..x"], "1 lacks 0");
    check(COMPACTED, "a a1 b", &["xxx", ".xx"], "1 lacks 0");
    check(COMPACTED, "a1 a C1", &["xxx", ".x."], "");
    check(COMPACTED, "a1 b2 A2 C1", &["xxxx", "..xx"], "1 lacks 0");
    check(COMPACTED, "a1 C1 b", &["xxx", "x.x"], "1 markers 1");
    check(COMPACTED, "a1 A1 b", &["..x", "x.x", ".xx"], "1 markers 1");
}

#[test]
fn an_abort_that_is_removed_during_the_reading_raises_no_alarm() {
    for reads_before in 0..12 {
        let model = model("a a-1 b A1 c", &["x.x.x", "xxxxx"]);
        let compactions = [Event::Compact(1, 100, true), Event::Compact(1, 100, true)];
        let mut events = Vec::from(compactions);
        events.resize(2 + reads_before, Event::Append);
        model.events.replace(events);
        assert!(compared(&model, OLD).is_empty(), "after {reads_before} reads");
    }
}

#[test]
fn an_old_value_of_a_minority_is_disputed_if_a_tombstone_may_have_followed() {
    let disputed = check(OLD, "a a- b", &["..x", "x.x", "..x"], "1 disputed 0");
    assert_eq!(disputed.cure(None), Cure::Undecided);
    assert_eq!(disputed.cure(Some(0)), Cure::Copy { damaged: 0b010 });
    assert_eq!(disputed.cure(Some(1)), Cure::Copy { damaged: 0b101 });
    check(OLD, "a a- b", &["..x", "x.x"], "1 disputed 0");
    check(OLD, "a c b", &[".xx", "xxx", ".xx"], "0 lacks 0; 2 lacks 0");
    check(COMPACTED, "a a- b", &["..x", "x.x", "..x"], "0 lacks 0; 2 lacks 0");
    check(OLD, "a a- b", &["..x", "x.x", "x.x"], "0 lacks 0");
}

#[test]
fn only_a_whole_replica_is_a_source() {
    let one_whole = check(COMPACTED, "a b c", &[".xx", "x.x", "xxx"], "0 lacks 0; 1 lacks 1");
    for trusted in [None, Some(0)] {
        assert_eq!(one_whole.cure(trusted), Cure::Copy { damaged: 0b011 });
    }
    let none_whole = check(COMPACTED, "a b c", &[".xx", "x.x"], "0 lacks 0; 1 lacks 1");
    assert_eq!(
        [None, Some(0)].map(|trusted| none_whole.cure(trusted)),
        [Cure::NoneWhole, Cure::NoneWhole]
    );
    let both = check(PLAIN, "a b c", &["xx.", "xyx", "xxx"], "differing 1; 0 lacks 2");
    assert_eq!(both.cure(Some(0)), Cure::NoneWhole);
    assert_eq!(both.cure(Some(2)), Cure::Copy { damaged: 0b011 });
}

fn histories() -> impl Strategy<Value = Vec<Item>> {
    let key = prop::sample::select(Vec::from_iter("abcdefghijklCCA".chars()));
    let item = (key, prop::option::weighted(0.8, Just(0)), 0..3_i64, any::<bool>());
    prop::collection::vec(item, 1..50).prop_map(|drawn| {
        let mut items: Vec<Item> = Vec::new();
        for ((key, value, producer, joins), base) in drawn.into_iter().zip(0..) {
            let mut item = Item { key, value, producer, base };
            if item.is_marker() {
                item.value = Some(0);
                item.producer = producer.max(1);
            } else if let Some(last) = items.last().filter(|last| joins && !last.is_marker()) {
                item.base = last.base;
                item.producer = last.producer;
            }
            items.push(item);
        }
        items
    })
}

fn events(most: usize) -> impl Strategy<Value = Vec<Event>> {
    let compaction = (0..3_usize, 0..=100_i64, any::<bool>());
    let compaction =
        compaction.prop_map(|(place, part, expires)| Event::Compact(place, part, expires));
    prop::collection::vec(prop_oneof![Just(Event::Append), compaction], 0..most)
}

proptest! {
    #[test]
    fn compaction_and_load_raise_no_alarm(
        history in histories(), before in events(8), during in events(200), limit in 4..60_usize,
    ) {
        let model = Model::new(history.clone(), history.len() / 2, 3);
        before.iter().for_each(|event| model.apply(event));
        model.events.replace(during);
        let found = compared(&model, Rules { max_suspects: limit, ..OLD });
        prop_assert!(found.is_empty(), "{found:?}");
    }

    #[test]
    fn exactly_the_lost_live_records_are_named(
        history in histories(), before in events(8), lost in any::<u64>(), limit in 4..60_usize,
    ) {
        let mut model = Model::new(history.clone(), history.len(), 3);
        let whole = model.logs.get_mut()[0].clone();
        before.iter().for_each(|event| model.apply(event));
        let committed = whole.iter().filter(|(offset, _)| outcome(&whole, **offset) == Some('C'));
        let mut live = BTreeMap::from_iter(committed.map(|(offset, item)| (item.key, *offset)));
        live.retain(|key, at| key.is_lowercase() && whole[at].value.is_some() && (lost >> *at) & 1 == 1);
        let mut expected = Offsets::default();
        for offset in live.values() {
            model.logs.get_mut()[1].remove(offset);
            expected.add(*offset);
        }
        let found = compared(&model, Rules { max_suspects: limit, ..OLD });
        prop_assert_eq!(&found.replicas[1].lacking, &expected);
        let cure = if live.is_empty() { Cure::Needless } else { Cure::Copy { damaged: 0b010 } };
        prop_assert_eq!(found.cure(None), cure);
    }
}
