//! A device's bytes against the inbox and the state machine, with the cluster's outcomes scripted.

mod delivering;
mod feeding;
mod retaining;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_model::Principal;
use millrace_model::limits::MIN_CLIENT_BYTES_PER_SECOND;
use millrace_model::mqtt_topics::REJECTED;
use millrace_testkit::cases;
use mqtt_proto::{Pid, QosPid, TopicName, v3, v5};
use proptest::collection::vec;
use proptest::prelude::*;
use tokio::time::Instant;

use super::absences::Absences;
use super::budget::Budget;
use super::device::Device;
use super::inbox::{Inbox, Need};
use super::lane::{Outcome, Write};
use super::limits::{
    DELIVERY_LIMIT, MAX_FILTERS_PER_PACKET, OWN_BYTES, RECEIVE_MAXIMUM, REJECTED_BYTES_PER_SECOND,
    RETRY_PAUSE, STALL, USER_BYTES,
};
use super::reason::Reason;
use super::rejected::Pace;
use super::routes::Routes;
use super::wire::{self, Reply, Version};

const PING: [u8; 2] = [0xC0, 0];

struct Bench {
    version: Version,
    device: Device,
    inbox: Inbox,
    budget: Arc<Budget>,
    now: Instant,
}

impl Bench {
    fn new(version: Version) -> Bench {
        let now = Instant::now();
        let routes = Arc::new(Routes::parse("s/#:readings,o/#:other,n/#:!drop").unwrap());
        let budget = Arc::new(Budget::new(usize::MAX, 0));
        let inbox = Inbox::new(version, 1000, Vec::new(), &budget, &Principal::anonymous());
        let device = Device::new(version, routes, Duration::from_secs(10), now);
        Bench { version, device, inbox, budget, now }
    }

    fn feed(&mut self, bytes: &[u8]) -> Need {
        self.inbox.feed(bytes);
        self.inbox.deliver(&mut self.device, self.now)
    }

    fn publish(&mut self, qos: u8, id: u16, name: &str) -> Need {
        self.feed(&publish(self.version, qos, id, name))
    }

    /// What is written next, after any pause.
    fn writes(&mut self) -> Vec<Write> {
        self.now += RETRY_PAUSE;
        self.device
            .window
            .take_writes(&[], self.now)
            .map(|writes| writes.messages)
            .unwrap_or_default()
    }

    fn serials(&mut self) -> Vec<u64> {
        self.writes().iter().map(|write| write.serial).collect()
    }

    /// Returns the replies since the last look.
    fn note(&mut self, serial: u64, outcome: Outcome) -> Vec<u8> {
        self.device.note(serial, outcome, self.now);
        self.replies()
    }

    fn replies(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.device.output)
    }
}

fn disconnect(code: u8) -> [u8; 7] {
    [0xE0, 5, code, 3, 0x1F, 0, 0]
}

/// A PUBLISH whose payload is its identifier.
fn publish(version: Version, qos: u8, id: u16, name: &str) -> Vec<u8> {
    let pid = Pid::try_from(id).unwrap();
    let qos = [QosPid::Level0, QosPid::Level1(pid), QosPid::Level2(pid)][usize::from(qos)];
    let name = TopicName::try_from(name).unwrap();
    let payload = Bytes::from(id.to_string());
    let packet = match version {
        Version::V3 => v3::Packet::from(v3::Publish::new(qos, name, payload)).encode(),
        Version::V5 => v5::Packet::from(v5::Publish::new(qos, name, payload)).encode(),
    };
    packet.unwrap().as_ref().to_vec()
}

#[test]
fn acknowledgements_follow_the_cluster_in_the_order_of_arrival() {
    let mut bench = Bench::new(Version::V3);
    bench.publish(1, 7, "s/a");
    bench.publish(0, 1, "s/b");
    bench.publish(2, 8, "s/c");
    assert_eq!(bench.serials(), [0, 1, 2]);
    assert!(bench.note(2, Outcome::Written).is_empty());
    assert_eq!(bench.note(0, Outcome::Written), [0x40, 2, 0, 7]);
    assert_eq!(bench.note(1, Outcome::Written), [0x50, 2, 0, 8]);
    bench.feed(&[]);
    assert_eq!(bench.budget.taken(), 0);
}

#[test]
fn a_message_of_qos_2_is_written_once_until_it_is_released() {
    let mut bench = Bench::new(Version::V5);
    bench.publish(2, 8, "s/a");
    bench.publish(2, 8, "s/a");
    assert_eq!(bench.serials(), [0]);
    assert_eq!(bench.note(0, Outcome::Written), [0x50, 2, 0, 8]);
    bench.publish(2, 8, "s/a");
    bench.feed(&[0x62, 2, 0, 8, 0x62, 2, 0, 8]);
    assert_eq!(bench.replies(), [0x50, 2, 0, 8, 0x70, 2, 0, 8, 0x70, 3, 0, 8, 0x92]);
    assert!(bench.serials().is_empty());

    bench.publish(2, 8, "s/a");
    assert_eq!(bench.serials(), [1]);
    bench.feed(&[0x62, 2, 0, 8]);
    assert_eq!(bench.replies(), disconnect(0x82), "a release before the write");
}

#[test]
fn version_5_refuses_with_a_code_and_version_3_hangs_up_without_a_right() {
    let mut bench = Bench::new(Version::V5);
    bench.publish(1, 1, "s/a");
    bench.publish(2, 2, "elsewhere");
    assert_eq!(bench.serials(), [0]);
    assert_eq!(bench.note(0, Outcome::Forbidden), [0x40, 3, 0, 1, 0x87, 0x50, 3, 0, 2, 0x90]);
    assert!(bench.device.is_open());
    bench.publish(0, 1, "elsewhere");
    assert!(bench.replies().is_empty() && bench.device.is_open());
    assert_eq!(bench.device.refusals.len(), 3);

    let mut bench = Bench::new(Version::V3);
    bench.publish(1, 1, "s/a");
    bench.publish(1, 2, "s/a");
    assert_eq!(bench.serials(), [0, 1]);
    assert!(bench.note(0, Outcome::Forbidden).is_empty());
    assert!(bench.note(1, Outcome::Written).is_empty());
    assert!(!bench.device.is_open());
}

#[test]
fn a_failure_is_never_answered_and_at_last_ends_the_connection() {
    let mut bench = Bench::new(Version::V5);
    let arrived_at = bench.now;
    bench.publish(1, 1, "s/a");
    for _ in 0..10 {
        assert_eq!(bench.serials(), [0]);
        assert!(bench.note(0, Outcome::Failed).is_empty());
    }
    let silent_at = arrived_at + Duration::from_secs(15);
    assert_eq!(bench.device.deadline(true), Some((silent_at, Reason::Silent)));
    let stuck_at = arrived_at + DELIVERY_LIMIT;
    assert_eq!(bench.device.deadline(false), Some((stuck_at, Reason::Unavailable)));
}

#[test]
fn a_message_is_refused_only_when_it_was_rejected_alone() {
    let mut bench = Bench::new(Version::V5);
    bench.publish(1, 1, "s/large");
    bench.publish(1, 2, "s/small");
    for _ in 0..2 {
        assert_eq!(bench.serials(), [0, 1]);
        assert!(bench.note(0, Outcome::Rejected).is_empty());
        assert!(bench.note(1, Outcome::Rejected).is_empty());
    }
    assert!(bench.device.window.take_writes(&[], bench.now + RETRY_PAUSE).unwrap().is_alone);
    assert!(bench.serials().is_empty());
    assert_eq!(bench.note(0, Outcome::Rejected), [0x40, 3, 0, 1, 0x83]);
    assert_eq!(bench.serials(), [1]);
    assert_eq!(bench.note(1, Outcome::Written), [0x40, 2, 0, 2]);
}

#[test]
fn a_full_window_answers_pings_and_an_overfull_one_is_not_read() {
    let mut bench = Bench::new(Version::V5);
    for id in 1..=RECEIVE_MAXIMUM {
        assert_eq!(bench.publish(1, id, "s/a"), Need::Bytes);
    }
    bench.feed(&PING);
    assert_eq!(bench.replies(), [0xD0, 0]);
    assert_eq!(bench.publish(1, 999, "s/a"), Need::Room);
}

#[test]
fn without_shared_memory_a_few_small_messages_and_pings_still_pass() {
    let mut bench = Bench::new(Version::V3);
    let mut others = bench.budget.open(&Principal::anonymous());
    assert!(others.try_cover(OWN_BYTES + USER_BYTES));
    let waiting = (1..100).find(|id| {
        bench.feed(&PING);
        assert_eq!(bench.replies(), [0xD0, 0]);
        matches!(bench.publish(1, *id, "s/a"), Need::Memory(_))
    });
    assert_eq!(waiting, Some(16));
    assert_eq!(bench.serials().len(), 15);
    drop(others);
    assert_eq!(bench.feed(&[]), Need::Bytes);
    assert_eq!(bench.serials(), [15]);
    assert!(bench.budget.taken() > 0);
    for serial in 0..16 {
        bench.note(serial, Outcome::Written);
    }
    bench.feed(&[]);
    assert_eq!(bench.budget.taken(), 0);
}

#[test]
fn packets_that_publish_nothing_get_their_answers() {
    let cases: [(Version, &[u8], &[u8]); 7] = [
        (Version::V5, &[0x30, 0xFF, 0xFF, 0xFF, 0x7F], &disconnect(0x95)),
        (Version::V5, &[0x30, 0xFF, 0xFF, 0xFF, 0xFF], &disconnect(0x81)),
        (Version::V5, &[0x30, 7, 0, 1, b's', 3, 0x23, 0, 1], &disconnect(0x94)),
        (Version::V5, &[0x30, 4, 0, 1, b'#', 0], &disconnect(0x81)),
        (Version::V5, &[0xC0, 1, 0], &disconnect(0x81)),
        (Version::V5, &[0xD0, 0], &disconnect(0x82)),
        (Version::V5, &[0x10, 0], &disconnect(0x82)),
    ];
    for (version, packet, reply) in cases {
        let mut bench = Bench::new(version);
        bench.feed(packet);
        assert_eq!(bench.replies(), reply, "{packet:?}");
        assert!(bench.serials().is_empty());
    }
}

#[test]
fn packets_behind_a_change_of_subscriptions_wait_for_its_answer() {
    let refused = || Reply::Suback { id: 5, grants: vec![Err(Reason::NotAuthorized)] };
    let unknown = || Reply::Unsuback { id: 5, existed: vec![false] };
    let cases: [(Version, &[u8], Reply, &[u8]); 4] = [
        (Version::V3, &[0x82, 6, 0, 5, 0, 1, b'#', 1], refused(), &[0x90, 3, 0, 5, 0x80]),
        (Version::V5, &[0x82, 7, 0, 5, 0, 0, 1, b'#', 1], refused(), &[0x90, 4, 0, 5, 0, 0x80]),
        (Version::V3, &[0xA2, 5, 0, 5, 0, 1, b'#'], unknown(), &[0xB0, 2, 0, 5]),
        (Version::V5, &[0xA2, 6, 0, 5, 0, 0, 1, b'#'], unknown(), &[0xB0, 4, 0, 5, 0, 0x11]),
    ];
    for (version, packet, reply, bytes) in cases {
        let mut bench = Bench::new(version);
        bench.feed(packet);
        bench.publish(1, 1, "s/a");
        assert!(bench.device.begin_changes().len() == 1 && bench.serials().is_empty());
        bench.device.finish_changes(vec![reply]);
        bench.feed(&[]);
        assert_eq!(bench.replies(), bytes);
        assert_eq!(bench.serials(), [0]);
    }
}

#[test]
fn only_a_bounded_number_of_changes_wait_behind_an_overdue_one() {
    let subscribe = [0x82, 6, 0, 5, 0, 1, b'#', 1];
    let mut bench = Bench::new(Version::V3);
    bench.feed(&[&subscribe[..], &[0xA2, 5, 0, 6, 0, 1, b'#'], &PING].concat());
    assert_eq!(bench.device.begin_changes().len(), 1);
    bench.device.pass_change();
    bench.publish(1, 1, "s/a");
    assert_eq!(bench.serials(), [0]);
    assert_eq!(bench.note(0, Outcome::Written), [0xD0, 0, 0x40, 2, 0, 1]);
    assert!(bench.device.begin_changes().is_empty());
    bench.device.finish_changes(vec![Reply::Suback { id: 5, grants: vec![Ok(true)] }]);
    assert!(matches!(bench.device.begin_changes()[..], [wire::Change::Unsubscribe { id: 6, .. }]));

    bench.device.pass_change();
    bench.feed(&subscribe.repeat(900));
    assert!(bench.device.is_open() && bench.budget.taken() > 0);
    bench.feed(&subscribe.repeat(100));
    assert!(!bench.device.is_open());
}

#[test]
fn a_run_of_subscribes_is_one_change_and_a_longer_run_waits_unread() {
    let mut bench = Bench::new(Version::V3);
    let mut need = bench.feed(&[&[0x82, 6, 0, 5, 0, 1, b'#', 1].repeat(2000)[..], &PING].concat());
    let mut runs = Vec::new();
    while need == Need::Room {
        assert!(bench.replies().is_empty());
        runs.push(bench.device.begin_changes().len());
        bench.device.finish_changes(Vec::new());
        need = bench.feed(&[]);
    }
    assert_eq!((runs, bench.replies()), (vec![964, 964, 72], vec![0xD0, 0]));
}

#[test]
fn the_filters_of_a_packet_have_a_limit_and_their_memory_is_counted() {
    for (filters, is_taken) in [(MAX_FILTERS_PER_PACKET, true), (MAX_FILTERS_PER_PACKET + 1, false)]
    {
        let mut bench = Bench::new(Version::V3);
        bench.budget = Arc::new(Budget::new(0, 300_000));
        bench.inbox =
            Inbox::new(Version::V3, 300_000, Vec::new(), &bench.budget, &Principal::anonymous());
        let mut packet = vec![0x82];
        wire::put_number(&mut packet, 2 + 4 * filters);
        bench.feed(&[&packet[..], &[0, 5], &[0, 1, b'a', 1].repeat(filters)].concat());
        assert_eq!(bench.device.begin_changes().len(), usize::from(is_taken));
        bench.feed(&[]);
        assert_eq!(
            (bench.device.is_open(), bench.budget.taken() > 64 * filters),
            (is_taken, is_taken)
        );
    }
}

#[test]
fn a_packet_may_come_at_the_minimum_rate_but_may_not_drip() {
    for (bytes_per_second, is_whole) in [(MIN_CLIENT_BYTES_PER_SECOND, true), (100, false)] {
        let mut bench = Bench::new(Version::V3);
        let packet = [&b"\x30\x80\x80\x40\0\x03s/a"[..], &vec![0; (1 << 20) - 5]].concat();
        let is_in_time = packet.chunks(bytes_per_second).all(|piece| {
            bench.feed(piece);
            bench.now += Duration::from_secs(1);
            bench.inbox.deadline().is_none_or(|(due, _)| bench.now < due)
        });
        assert_eq!(is_in_time, is_whole);
    }
}

#[test]
fn a_will_for_a_missing_topic_is_dropped_once_a_successor_waits() {
    for version in [Version::V3, Version::V5] {
        let mut bench = Bench::new(version);
        bench.device.will = read_connect(&connect_with_will(None)).unwrap().will;
        bench.device.close();
        bench.device.publish_will(bench.now);
        for has_successor in [false, true] {
            bench.device.has_successor = has_successor;
            assert_eq!(bench.serials(), [0]);
            bench.note(0, Outcome::NoTopic);
        }
        assert_eq!(bench.device.window.messages(), 0);
        assert_eq!(bench.device.refusals[0].reason, Reason::NoTopic);
    }
}

#[test]
fn too_many_user_properties_cost_only_their_message() {
    let mut bench = Bench::new(Version::V5);
    for count in [65u16, 64] {
        let qos = QosPid::Level1(Pid::try_from(count).unwrap());
        let mut packet = v5::Publish::new(qos, TopicName::try_from("s/a").unwrap(), Bytes::new());
        let property = v5::UserProperty { name: "k".into(), value: "v".into() };
        packet.properties.user_properties = vec![property; usize::from(count)];
        bench.feed(v5::Packet::from(packet).encode().unwrap().as_ref());
    }
    assert_eq!(bench.replies(), [0x40, 3, 0, 65, 0x83]);
    assert_eq!(bench.serials(), [1]);
}

#[test]
fn the_answers_of_other_topics_pass_a_stalled_one() {
    let mut bench = Bench::new(Version::V3);
    bench.publish(1, 1, "s/a");
    bench.publish(1, 2, "o/a");
    assert_eq!([bench.serials(), bench.serials()], [[0], [1]]);
    assert!(bench.note(0, Outcome::Failed).is_empty());
    assert!(bench.note(1, Outcome::Written).is_empty());
    bench.device.answer(bench.now + STALL);
    assert_eq!(bench.replies(), [0x40, 2, 0, 2]);
    assert_eq!(bench.serials(), [0]);
}

#[test]
fn a_message_above_the_packet_limit_is_skipped_unless_it_must_be_stored() {
    let cases: [(Version, &[u8], &[u8]); 3] = [
        (Version::V5, b"\x32\x80\x10\0\x03s/a\0\x07", &[0x40, 3, 0, 7, 0x83]),
        (Version::V3, b"\x32\x80\x10\0\x03n/a\0\x07", &[0x40, 2, 0, 7]),
        (Version::V3, b"\x30\x80\x10\0\x03s/a\0\x07", &[]),
    ];
    for (version, head, reply) in cases {
        let large = [head, &[0; 2041]].concat();
        for piece in [1, 700, 9000] {
            let mut bench = Bench::new(version);
            for bytes in [&large[..], &large, &publish(version, 1, 8, "s/a")].concat().chunks(piece)
            {
                bench.feed(bytes);
            }
            assert_eq!(bench.replies(), reply.repeat(2));
            assert_eq!(bench.serials(), [2]);
        }
    }
}

#[test]
fn version_3_acknowledges_a_rejected_message_only_when_it_is_stored() {
    let large = [&b"\x32\x80\x10\0\x03s/a\0\x07"[..], &[0; 2041]].concat();
    for (packet, payload_bytes) in [(large, 2041), (publish(Version::V3, 1, 7, "elsewhere"), 1)] {
        for piece in [1, 700, 9000] {
            let mut bench = Bench::new(Version::V3);
            for bytes in packet.chunks(piece) {
                bench.feed(bytes);
            }
            let writes = bench.device.window.take_writes(&[], bench.now).unwrap();
            let stored = &writes.messages[0].message.payload;
            assert_eq!((&*writes.topic, stored.len()), (REJECTED, payload_bytes));
            assert!(bench.note(0, Outcome::Failed).is_empty());
            assert_eq!(bench.serials(), [0]);
            assert_eq!(bench.note(0, Outcome::Written), [0x40, 2, 0, 7]);
        }
    }
}

#[test]
fn a_packet_that_is_too_large_to_be_stored_ends_the_connection_unless_it_may_be_dropped() {
    for (first, name, stays) in [(0x32, b's', false), (0x32, b'n', true), (0x30, b's', true)] {
        let mut bench = Bench::new(Version::V3);
        bench.feed(&[first, 0xFF, 0xFF, 0xFF, 0x7F, 0, 3, name, b'/', b'a', 0, 7, 0]);
        assert_eq!((bench.device.is_open(), bench.replies()), (stays, Vec::new()));
    }
}

#[test]
fn rejected_messages_are_stored_at_a_bounded_rate_that_idle_time_does_not_raise() {
    let pace = Pace::default();
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let turns = [0, 0, 1, 60, 60].map(|seconds| pace.turn(REJECTED_BYTES_PER_SECOND, at(seconds)));
    assert_eq!(turns, [0, 1, 2, 60, 61].map(at));
}

#[test]
fn a_message_for_a_missing_topic_is_refused_in_version_5_and_kept_in_version_3() {
    for (version, reply, retries) in
        [(Version::V3, &[][..], 1), (Version::V5, &[0x40, 3, 0, 1, 0x90], 0)]
    {
        let mut bench = Bench::new(version);
        bench.publish(1, 1, "s/a");
        assert_eq!(bench.serials(), [0]);
        assert_eq!(bench.note(0, Outcome::NoTopic), reply);
        assert_eq!(bench.serials().len(), retries);
    }
}

#[test]
fn only_a_lasting_absence_diverts_a_message_and_never_to_be_dropped() {
    let topic = Arc::from("gone");
    let absences = Absences::default();
    let start = Instant::now();
    let has_lasted =
        [0, 4, 5, 100].map(|seconds| absences.note(&topic, start + Duration::from_secs(seconds)));
    assert_eq!(has_lasted, [false, false, true, false]);
    let routes = Routes::parse("a/#:gone,+/+:gone,+/noise:!drop,#:strays").unwrap();
    assert_eq!(routes.fallback_of("a/b", &topic), Some(&"strays".into()));
    assert_eq!(routes.fallback_of("a/noise", &topic), None);
}

#[test]
fn connack_says_that_the_session_ends_with_the_connection() {
    let packet = v5::Packet::decode(&wire::accept(Version::V5, 1000, None)).unwrap();
    let Some(v5::Packet::Connack(connack)) = packet else { panic!("{packet:?}") };
    assert_eq!(connack.properties.session_expiry_interval, Some(0));
}

fn connect_with_will(session_expiry: Option<u32>) -> Vec<u8> {
    let name = TopicName::try_from("s/state").unwrap();
    let mut will = v5::LastWill::new(mqtt_proto::QoS::Level1, name, "gone".into());
    will.properties.delay_interval = Some(30);
    will.properties.user_properties = ["site", "mqtt.client.id"]
        .map(|name| v5::UserProperty { name: name.into(), value: "x".into() })
        .into();
    let mut connect = v5::Connect::new("meter".into(), 10);
    connect.last_will = Some(will);
    connect.properties.session_expiry_interval = session_expiry;
    v5::Packet::from(connect).encode().unwrap().as_ref().to_vec()
}

fn read_connect(bytes: &[u8]) -> Option<wire::Connect> {
    let extent = wire::extent(bytes, bytes.len()).ok()??;
    wire::connect(bytes, extent).1.ok()
}

#[test]
fn a_will_waits_no_longer_than_the_session_and_only_a_normal_farewell_drops_it() {
    for (expiry, delay) in [(None, 0), (Some(5), 5), (Some(60), 30)] {
        assert_eq!(read_connect(&connect_with_will(expiry)).unwrap().will_delay.as_secs(), delay);
    }
    for (farewell, wills) in [(&[0xE0, 0][..], 0), (&[0xE0, 1, 4], 1), (&[0xFF, 0], 1)] {
        let mut bench = Bench::new(Version::V5);
        bench.device.will = read_connect(&connect_with_will(None)).unwrap().will;
        bench.feed(farewell);
        assert!(!bench.device.is_open());
        bench.device.publish_will(bench.now);
        assert_eq!(bench.writes().len(), wills, "{farewell:?}");
    }
}

#[test]
fn a_user_property_cannot_pass_for_a_header_of_the_gateway() {
    let record = read_connect(&connect_with_will(None))
        .unwrap()
        .will
        .unwrap()
        .record(&Principal::anonymous(), "meter");
    let names = Vec::from_iter(record.headers.iter().map(|(name, _)| name.as_str()));
    assert_eq!(
        names,
        ["mqtt.client.id", "mqtt.qos", "mqtt.retain", "mqtt.will", "mqtt.origin", "site"]
    );
    assert_eq!(record.headers[0].1, Some("meter".into()));
    assert_eq!((record.key, record.value), (Some("s/state".into()), Some("gone".into())));
}

fn versions() -> impl Strategy<Value = Version> {
    prop_oneof![Just(Version::V3), Just(Version::V5)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases::count(500)))]

    #[test]
    fn random_packets_cause_no_panic_and_leak_no_memory(
        version in versions(),
        first in any::<u8>(),
        body in vec(prop_oneof![0..4u8, 0..48u8, any::<u8>()], 0..40),
    ) {
        let mut bench = Bench::new(version);
        bench.feed(&[&[first, body.len() as u8], &body[..]].concat());
        bench.feed(&body);
        let budget = bench.budget.clone();
        drop(bench);
        prop_assert_eq!(budget.taken(), 0);
    }

    #[test]
    fn a_damaged_connect_causes_no_panic(changes in vec(any::<(usize, u8)>(), 1..4)) {
        let mut bytes = connect_with_will(Some(5));
        let length = bytes.len();
        for (place, byte) in changes {
            bytes[place % length] = byte;
        }
        let connect = read_connect(&bytes);
        prop_assert!(connect.is_none_or(|connect| connect.will_delay <= super::limits::MAX_WILL_DELAY));
    }

    /// Packets are split anywhere, and outcomes come in any order.
    #[test]
    fn whatever_fails_each_message_is_written_before_its_answer_and_the_newest_last(
        version in versions(),
        names in vec(0..3usize, 1..20),
        piece in 1..40usize,
        script in vec(any::<(usize, bool)>(), 0..60),
    ) {
        let mut bench = Bench::new(version);
        let packets = (1..).zip(&names).flat_map(|(id, name)| {
            publish(version, 1, id, &format!("s/{name}"))
        });
        let bytes = Vec::from_iter(packets);
        let mut pieces = bytes.chunks(piece);
        let mut script = script.into_iter();
        let mut due = Vec::new();
        let mut log = Vec::new();
        let mut attempts = 0..;
        let mut answered = 0u64;
        for _ in 0..2000 {
            bench.feed(pieces.next().unwrap_or_default());
            if answered == names.len() as u64 {
                break;
            }
            due.extend(bench.writes().into_iter().map(|write| (attempts.next(), write.serial)));
            if due.is_empty() {
                continue;
            }
            let (choice, fails) = script.next().unwrap_or_default();
            let (attempt, serial) = due.remove(choice % due.len());
            log.extend((!fails).then_some((attempt, serial)));
            let outcome = if fails { Outcome::Failed } else { Outcome::Written };
            for reply in bench.note(serial, outcome).chunks(4) {
                prop_assert_eq!(reply, [0x40, 2, 0, answered as u8 + 1]);
                prop_assert!(log.iter().any(|(_, serial)| *serial == answered));
                answered += 1;
            }
        }
        prop_assert_eq!(answered as usize, names.len());
        log.sort_unstable();
        for name in 0..3 {
            let mut serials = log.iter().map(|(_, serial)| *serial as usize);
            let last = serials.rfind(|serial| names[*serial] == name);
            prop_assert_eq!(last, names.iter().rposition(|other| *other == name));
        }
        prop_assert_eq!(bench.budget.taken(), 0);
    }
}
