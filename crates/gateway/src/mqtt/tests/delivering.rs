//! Records on their way to subscribers: packets and mailboxes.

use millrace_client::ConsumerRecord;
use millrace_host::{Budget, Reservation};
use millrace_model::{LeaderEpoch, Offset, Timestamp};

use super::*;
use crate::mqtt::limits::DRAINING_GAP;
use crate::mqtt::mailbox::Mailbox;
use crate::mqtt::message::origin;
use crate::mqtt::publication::{Delivery, Publication, name_of};

/// A retained record whose timestamp is its offset.
pub fn record(key: &str, value: &str, offset: i64) -> ConsumerRecord {
    ConsumerRecord {
        topic: "t".to_owned(),
        partition: 0,
        offset: Offset(offset),
        timestamp: Timestamp(offset),
        is_append_time: false,
        leader_epoch: LeaderEpoch::NONE,
        delivery_count: None,
        key: Some(key.to_owned().into()),
        value: Some(value.to_owned().into()),
        headers: vec![("mqtt.retain".to_owned(), Some("true".into()))],
    }
}

pub fn delivery(record: &ConsumerRecord) -> Delivery {
    let memory = Reservation::empty(&Budget::unlimited());
    let publication = Arc::new(Publication::new(&"t".into(), "a", record, memory));
    Delivery { publication, is_acknowledged: true, retain: false, subscription_ids: Vec::new() }
}

fn with_qos(qos: u8, offset: i64) -> Delivery {
    Delivery { is_acknowledged: qos > 0, ..delivery(&record("a", "1", offset)) }
}

pub fn pop(mailbox: &Mailbox, now: Instant) -> Option<Delivery> {
    mailbox.pop(&mailbox.peek(now)?, now)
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
    let start = Instant::now();
    let mut dropped = [0, 0];
    for offset in 0..20 {
        let now = start + Duration::from_secs(offset as u64);
        for (mailbox, dropped) in [&slow, &quick].into_iter().zip(&mut dropped) {
            *dropped += mailbox.push(with_qos(0, offset), 1000, now);
        }
        assert!(pop(&quick, now).is_some());
    }
    assert_eq!((dropped, slow.behind_since(), quick.behind_since()), ([12, 0], Some(start), None));
    assert_eq!(pop(&slow, start).unwrap().publication.timestamp, Timestamp(12));
    assert!(!slow.needs_pause(start));
    assert_eq!((slow.drop_queue(), slow.ended(), budget.used()), (7, None, 0));
}

#[test]
fn a_mailbox_drops_no_message_of_qos_1_without_ending_its_connection() {
    let budget = Budget::new(30_000);
    let now = Instant::now();
    let mixed = Mailbox::new(&budget);
    for offset in 0..100 {
        mixed.push(with_qos(u8::from(offset % 30 == 0), offset), 1000, now);
    }
    let left = std::iter::from_fn(|| pop(&mixed, now)).filter(|left| left.is_acknowledged);
    let left = Vec::from_iter(left.map(|left| left.publication.timestamp.get()));
    assert_eq!((left, mixed.ended()), (vec![0, 30, 60, 90], None));

    let full = Mailbox::new(&budget);
    for offset in 0..10 {
        assert_eq!(full.ended(), None);
        full.push(with_qos(1, offset), 1000, now);
    }
    mixed.push(with_qos(1, 0), 1000, now);
    mixed.drop_queue();
    assert_eq!([full.ended(), mixed.ended()], [Some(Reason::TooSlow); 2]);
    assert_eq!((pop(&full, now).is_none(), budget.used()), (true, 0));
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
    pop(&mailbox, later);
    assert!(mailbox.needs_pause(later));
    pop(&mailbox, later);
    assert!(!mailbox.needs_pause(later));
}

#[test]
fn an_expiry_of_zero_is_no_expiry() {
    let mut record = record("a", "1", 0);
    record.headers.push(("mqtt.message.expiry".to_owned(), Some("0".into())));
    let mut bench = Bench::new(Version::V5);
    bench.device.deliver(&delivery(&record), Timestamp(5000));
    assert_eq!(bench.replies(), b"\x32\x07\0\x01a\0\x01\x001");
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
