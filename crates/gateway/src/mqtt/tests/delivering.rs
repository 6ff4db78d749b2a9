//! Records on their way to subscribers: packets, mailboxes and retained messages.

use std::collections::BTreeMap;

use millrace_client::ConsumerRecord;
use millrace_host::{Budget, Mutex, Reservation};
use millrace_model::{LeaderEpoch, Offset, Timestamp, Uuid};

use super::*;
use crate::mqtt::limits::DRAINING_GAP;
use crate::mqtt::mailbox::Mailbox;
use crate::mqtt::message::origin;
use crate::mqtt::publication::{Delivery, Publication, name_of};
use crate::mqtt::retained::{Cursor, Retained};

/// A retained record whose timestamp is its offset.
fn record(key: &'static str, value: &'static str, offset: i64) -> ConsumerRecord {
    ConsumerRecord {
        topic: "t".to_owned(),
        partition: 0,
        offset: Offset(offset),
        timestamp: Timestamp(offset),
        is_append_time: false,
        leader_epoch: LeaderEpoch::NONE,
        delivery_count: None,
        key: Some(key.into()),
        value: Some(value.into()),
        headers: vec![("mqtt.retain".to_owned(), Some("true".into()))],
    }
}

fn delivery(record: &ConsumerRecord) -> Delivery {
    let memory = Reservation::empty(&Budget::unlimited());
    let publication = Arc::new(Publication::new(&"t".into(), "a", record, memory));
    Delivery { publication, is_acknowledged: true, retain: false, subscription_ids: Vec::new() }
}

fn keep(retained: &mut Retained, record: ConsumerRecord) -> bool {
    retained.note(name_of(&record).unwrap(), &record)
}

fn payloads(retained: &Retained) -> Vec<&[u8]> {
    retained.matching("#", None).map(|(_, message)| message.tail(Version::V3)).collect()
}

#[test]
fn what_would_make_a_client_hang_up_is_left_out_and_a_message_expires() {
    for key in ["", "a/+", "#", "a\0", "a\n", "a\u{FFFF}"] {
        assert_eq!(name_of(&record(key, "", 0)), None);
    }
    let mut record = record("a", "1", 0);
    for (name, value) in [("k", "v"), ("bad", "\0"), ("mqtt.message.expiry", "5")] {
        record.headers.push((name.to_owned(), Some(value.into())));
    }
    let mut bench = Bench::new(Version::V5);
    bench.device.deliver(&delivery(&record), Timestamp(2000));
    assert_eq!(bench.replies(), b"\x32\x13\0\x01a\0\x01\x0c\x02\0\0\0\x03\x26\0\x01k\0\x01v1");
    bench.device.deliver(&delivery(&record), Timestamp(5001));
    assert!(bench.replies().is_empty());
}

#[test]
fn a_device_gets_no_more_and_no_larger_messages_than_it_takes() {
    let mut bench = Bench::new(Version::V3);
    bench.device.reception.max_in_flight = 1;
    bench.device.reception.max_packet_bytes = 8;
    for value in ["22", "1"] {
        bench.device.deliver(&delivery(&record("a", value, 0)), Timestamp(0));
    }
    assert_eq!(bench.replies(), [0x32, 6, 0, 1, b'a', 0, 1, b'1']);
    assert_eq!(bench.device.refusals[0].reason, Reason::AboveDeviceLimit);
    bench.feed(&[0x40, 2, 0, 9]);
    assert!(!bench.device.can_receive());
    bench.feed(&[0x40, 2, 0, 1]);
    assert!(bench.device.can_receive());
}

#[test]
fn a_mailbox_that_overflows_gives_its_memory_back() {
    let budget = Budget::new(30_000);
    let slow = Mailbox::new(&budget);
    let quick = Mailbox::new(&budget);
    for _ in 0..20 {
        for mailbox in [&slow, &quick] {
            mailbox.push(delivery(&record("a", "1", 0)), 1000, Instant::now());
        }
        assert!(quick.pop(Instant::now()).is_some());
    }
    assert_eq!((slow.ended(), quick.ended(), budget.used()), (Some(Reason::TooSlow), None, 0));
}

#[test]
fn retained_messages_stay_within_their_budget_and_none_is_stale() {
    let budget = Budget::new(2 * Publication::cost(&record("a", "1", 0)));
    let mut retained = Retained::new("t".into(), budget);
    let records =
        [record("a", "1", 0), record("b", "2", 1), record("c", "3", 2), record("a", "44", 3)];
    assert_eq!(records.map(|record| keep(&mut retained, record)), [true, true, false, false]);
    assert_eq!(payloads(&retained), [b"2"]);
}

#[test]
fn retained_messages_go_with_their_records() {
    let budget = Budget::unlimited();
    let mut retained = Retained::new("t".into(), budget.clone());
    for record in [
        record("a", "1", 0),
        record("b", "2", 1),
        record("c", "3", 2),
        ConsumerRecord { value: None, headers: Vec::new(), ..record("c", "", 3) },
        ConsumerRecord { partition: 1, ..record("c", "older", 0) },
    ] {
        keep(&mut retained, record);
    }
    retained.note_log_starts(&BTreeMap::from([(0, Offset(1))]));
    assert!(!retained.note_erasures(Vec::new()));
    assert_eq!(payloads(&retained), [b"2"]);
    assert!(retained.note_erasures(vec![(Uuid::ZERO, true)]));
    retained.clear();
    assert_eq!(budget.used(), 0);
}

#[test]
fn a_crowded_mailbox_needs_a_pause_only_while_it_drains() {
    let mailbox = Mailbox::new(&Budget::new(30_000));
    let start = Instant::now();
    for _ in 0..8 {
        mailbox.push(delivery(&record("a", "1", 0)), 1000, start);
    }
    let later = start + DRAINING_GAP;
    assert!(!mailbox.needs_pause(later));
    mailbox.pop(later);
    assert!(mailbox.needs_pause(later));
    mailbox.pop(later);
    assert!(!mailbox.needs_pause(later));
}

#[test]
fn a_series_takes_the_memory_of_one_entry_and_keeps_its_turn() {
    let budget = Budget::new(30_000);
    let mailbox = Mailbox::new(&budget);
    let now = Instant::now();
    mailbox.push_series(Box::new((0..1000).map(|_| delivery(&record("a", "1", 0)))), now);
    mailbox.push(delivery(&record("a", "2", 0)), 0, now);
    assert!(budget.used() < 2000);
    let sent = std::iter::from_fn(|| Some(mailbox.pop(now)?.publication.tail(Version::V3)[0]));
    assert_eq!(Vec::from_iter(sent), [&[b'1'; 1000][..], b"2"].concat());
    assert_eq!(budget.used(), 0);
}

#[test]
fn a_cursor_leaves_out_what_comes_live() {
    let retained = Arc::new(Mutex::new(Retained::new("t".into(), Budget::unlimited())));
    for name in ["a", "b/1", "b/2", "b/3", "c"] {
        keep(&mut retained.lock(), record(name, "old", 0));
    }
    let cursor = Cursor::new(&retained, "b/+".into());
    keep(&mut retained.lock(), record("b/2", "new", 1));
    assert_eq!(Vec::from_iter(cursor.map(|message| message.name.to_string())), ["b/1", "b/3"]);
}

#[test]
fn cleared_messages_give_way_to_retained_ones() {
    let budget = Budget::new(2 * Publication::cost(&record("a", "1", 0)));
    let mut retained = Retained::new("t".into(), budget);
    for (name, value) in [("a", ""), ("b", ""), ("a", "1"), ("c", "2"), ("d", "")] {
        assert!(keep(&mut retained, record(name, value, 0)));
    }
    assert_eq!(payloads(&retained), [b"1", b"2"]);
}

#[test]
fn a_message_of_another_user_or_with_copied_headers_is_not_local() {
    for (user, name, is_local) in [("ann", "a", true), ("bob", "a", false), ("ann", "b", false)] {
        let mut record = record("a", "1", 0);
        let mark = origin(&Principal::user(user), "pi", name);
        record.headers.push(("mqtt.client.id".to_owned(), Some("pi".into())));
        record.headers.push(("mqtt.origin".to_owned(), Some(mark.into())));
        assert_eq!(delivery(&record).publication.is_from(&Principal::user("ann"), "pi"), is_local);
    }
}
