//! Quotas on a paused clock, where throttle times are exact.

use std::time::Duration;

use bytes::Bytes;
use millrace_config::SecurityProtocol;
use millrace_metadata::Batch;
use millrace_metadata::decide::{QuotaChange, alter_quotas};
use millrace_model::Principal;
use millrace_model::limits::MAX_QUOTA_ACCOUNTS;
use millrace_protocol::api::ApiKey;
use tokio::time::advance;

use super::*;
use crate::access::session::{ListenerKind, Session};
use crate::net::connection::{DispatchedRequest, Reply};

const SECOND: Duration = Duration::from_secs(1);

struct Bench {
    quotas: Quotas,
    image: Image,
}

impl Bench {
    fn new(properties: &str) -> Bench {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@localhost:1\n\
             listeners=IN://:1,OUT://:2,CONTROLLER://:3\ncontroller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             inter.broker.listener.name=IN\n{properties}"
        );
        let (_, config) = watch::channel(Arc::new(Config::parse(&text).unwrap()));
        let metrics = Arc::new(Metrics::new(std::iter::empty()));
        Bench { quotas: Quotas::new(config, Clock::real(), metrics), image: Image::default() }
    }

    /// `entity` has words such as `user=alice`, or `user` for the default.
    fn set(mut self, entity: &str, kind: QuotaKind, value: Option<f64>) -> Bench {
        let parts = entity.split(' ').map(|part| match part.split_once('=') {
            Some((kind, name)) => (kind.into(), Some(name.into())),
            None => (part.into(), None),
        });
        let change =
            QuotaChange { entity: parts.collect(), values: vec![(kind.name().into(), value)] };
        let records = alter_quotas(&self.image, &[change], false).records;
        let based_on = self.image.version();
        self.image = self.image.apply(&Batch { based_on, records }, based_on.next()).unwrap();
        self.quotas.load(&self.image);
        self
    }

    fn connect(&self, user: &str, client_id: &str) -> Meter {
        let mut meter = Meter::default();
        self.quotas.refresh(&mut meter, &caller(user, client_id));
        meter
    }
}

fn caller(user: &str, client_id: &str) -> Caller {
    let principal = Principal::user(user);
    let address = ([127, 0, 0, 1], 1).into();
    let session =
        Session::new(principal, address, "OUT".into(), ListenerKind::Broker, SecurityProtocol::Ssl);
    Caller { client_id: Some(client_id.into()), session: Arc::new(session) }
}

#[tokio::test(start_paused = true)]
async fn the_throttle_time_follows_kafkas_formula() {
    let meter = Bench::new("").set("user", QuotaKind::Produce, Some(1000.0)).connect("u", "c");
    // The pause before a request, its size, and its throttle time.
    for (pause_ms, bytes, throttle_ms) in [
        (0, 10_000, 0),
        (0, 2_000, 2_000),
        (1_500, 1_000, 2_500),
        (9_400, 0, 2_100),
        (100, 9_600, 100),
        (0, 1 << 30, 600_000),
    ] {
        advance(Duration::from_millis(pause_ms)).await;
        assert_eq!(meter.produced(bytes), throttle_ms, "{bytes} bytes after {pause_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_obeys_gets_its_quota() {
    for (kind, bytes) in [(QuotaKind::Produce, 200), (QuotaKind::Fetch, 1 << 20)] {
        let bench = Bench::new("").set("user", kind, Some(1000.0));
        let meter = bench.connect("u", "c");
        let clock = &bench.quotas.clock;
        let bytes = meter.max_fetch_bytes().min(bytes);
        let end = clock.now() + 600 * SECOND;
        let mut total = 0;
        while clock.now() < end {
            let produced = meter.produced(bytes);
            let fetched = meter.fetched(bytes);
            total += if fetched == 0 { bytes } else { 0 };
            advance(Duration::from_millis(produced.max(fetched).max(1) as u64)).await;
        }
        assert!((900..1100).contains(&(total / 600)), "{kind:?}: {total} bytes in 600 s");
    }
}

#[tokio::test(start_paused = true)]
async fn the_entity_says_which_clients_share_a_quota() {
    // Whether the same client, another client id and another user find the quota used up.
    for (entity, expected) in [
        ("user=u", [true, true, false]),
        ("user", [true, true, false]),
        ("client-id=c", [true, false, true]),
        ("client-id", [true, false, true]),
        ("user=u client-id", [true, false, false]),
        ("user client-id", [true, false, false]),
    ] {
        let bench = Bench::new("").set(entity, QuotaKind::Produce, Some(1.0));
        bench.connect("u", "c").produced(10);
        let clients = [("u", "c"), ("u", "other"), ("other", "c")];
        assert_eq!(
            clients.map(|(user, id)| bench.connect(user, id).produced(1) > 0),
            expected,
            "{entity}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_open_connection_follows_its_quota_and_its_client_id() {
    let mut bench = Bench::new("");
    let mut meter = Meter::default();
    for (quota, client_id, throttle_ms) in [
        (Some(1.0), "c", 10_000),
        (Some(1.0), "d", 0),
        (Some(1.0), "c", 30_000),
        (Some(4.0), "c", 5_000),
        (None, "c", 0),
    ] {
        bench = bench.set("client-id=c", QuotaKind::Produce, quota);
        bench.quotas.refresh(&mut meter, &caller("u", client_id));
        assert_eq!(meter.produced(20), throttle_ms);
    }
    assert_eq!(bench.quotas.version.load(Ordering::Relaxed), 0, "requests are free again");
}

#[tokio::test(start_paused = true)]
async fn a_throttled_fetch_is_not_counted_and_a_large_batch_gets_through() {
    let meter = Bench::new("").set("user", QuotaKind::Fetch, Some(100.0)).connect("u", "c");
    assert_eq!(meter.max_fetch_bytes(), 100);
    assert_eq!([600, 600, 600, 400].map(|bytes| meter.fetched(bytes)), [0, 2000, 2000, 0]);
    advance(11 * SECOND).await;
    assert_eq!([0, 5000, 5000].map(|bytes| meter.fetched(bytes)), [0, 0, 90_000]);
}

#[tokio::test(start_paused = true)]
async fn consumers_of_large_and_small_batches_share_a_quota() {
    // The bytes of each consumer's responses. If two are due at once, the earlier one asks first.
    let cases: [&[usize]; 5] = [
        &[10_000, 300_000],
        &[100_000, 300_000],
        &[100_000, 100_000, 100_000, 300_000],
        &[10_000, 90_000],
        &[10_000, 2_000_000],
    ];
    for sizes in cases {
        let bench = Bench::new("").set("user", QuotaKind::Fetch, Some(100_000.0));
        let clock = &bench.quotas.clock;
        let end = clock.now() + 600 * SECOND;
        let meters = Vec::from_iter(sizes.iter().map(|_| bench.connect("u", "c")));
        let mut due = vec![clock.now(); sizes.len()];
        let mut received = vec![0; sizes.len()];
        while clock.now() < end {
            let next = (0..sizes.len()).min_by_key(|consumer| due[*consumer]).unwrap();
            advance(due[next] - clock.now()).await;
            let throttle_ms = meters[next].fetched(sizes[next]);
            received[next] += if throttle_ms == 0 { sizes[next] } else { 0 };
            due[next] = clock.now() + Duration::from_millis(throttle_ms.max(1) as u64);
        }
        let rates = Vec::from_iter(received.iter().map(|bytes| bytes / 600));
        assert!(rates.iter().all(|rate| *rate >= 5_000), "{sizes:?}: {rates:?}");
        assert!((70_000..110_000).contains(&rates.iter().sum::<usize>()), "{sizes:?}: {rates:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn room_is_kept_for_a_refused_fetch_until_its_client_is_gone() {
    let bench = Bench::new("").set("user", QuotaKind::Fetch, Some(100.0));
    let [small, large] = [(); 2].map(|()| bench.connect("u", "c"));
    assert_eq!([small.fetched(200), large.fetched(1000)], [0, 2000]);
    advance(12 * SECOND).await;
    assert_eq!([0, 100].map(|bytes| small.fetched(bytes)), [0, 1000]);
    advance(SECOND).await;
    assert_eq!(small.fetched(1000), 0);
}

#[tokio::test(start_paused = true)]
async fn request_time_counts_work_but_not_waiting() {
    let bench = Bench::new("").set("user", QuotaKind::Request, Some(1.0));
    let meter = bench.connect("u", "c");
    for (work_ms, throttle_ms) in [(103, 300_i32), (500, 1000)] {
        let began = bench.quotas.clock.now();
        advance(Duration::from_millis(work_ms)).await;
        let waiting = DispatchedRequest::Barrier(Box::pin(async {
            tokio::time::sleep(SECOND).await;
            Ok(Reply::Nothing)
        }));
        let DispatchedRequest::Barrier(reply) = meter.timed(began, waiting) else {
            panic!("a barrier stays one")
        };
        reply.await.unwrap();
        let body = meter.throttle_response(ApiKey::Metadata, 3, Bytes::from_static(&[0; 4]));
        assert_eq!(body[..], throttle_ms.to_be_bytes());
        assert_eq!((meter.produced(1), meter.fetched(1)), (throttle_ms, throttle_ms));
    }
}

#[tokio::test(start_paused = true)]
async fn mutations_may_overdraw_a_bucket_of_eleven_seconds() {
    let bench = Bench::new("").set("user", QuotaKind::Mutation, Some(2.0));
    for (pause_s, partitions, throttle_ms) in
        [(0, 22, 0), (0, 10, 5000), (3, 0, 2000), (99, 23, 500), (0, -1, 0)]
    {
        advance(pause_s * SECOND).await;
        let quota = bench.quotas.mutations(&caller("u", "c")).unwrap();
        let now = bench.quotas.clock.now();
        quota.charge(partitions, now);
        assert_eq!(quota.throttle_time_ms(now), throttle_ms);
    }
}

#[tokio::test(start_paused = true)]
async fn each_address_has_its_own_connection_rate() {
    let bench = Bench::new("").set("ip", QuotaKind::Connection, Some(1.0));
    let Bench { quotas, .. } = bench.set("ip=127.0.0.3", QuotaKind::Connection, Some(2.0));
    for (address, burst, held_ms) in
        [("127.0.0.1", 10, 1000), ("::1", 10, 1000), ("::ffff:127.0.0.3", 20, 500)]
    {
        let address = address.parse().unwrap();
        let began = quotas.clock.now();
        for number in 0..=burst {
            assert_eq!(quotas.admit("OUT", address).await, number < burst);
            assert!(quotas.admit("CONTROLLER", address).await);
        }
        assert_eq!((quotas.clock.now() - began).as_millis(), held_ms);
    }
}

#[tokio::test(start_paused = true)]
async fn the_connection_rate_of_a_node_spares_the_listeners_for_nodes() {
    for (prefix, listener, pause_ms) in [
        ("", "OUT", 500),
        ("", "IN", 0),
        ("", "CONTROLLER", 0),
        ("listener.name.in.", "IN", 500),
        ("listener.name.in.", "OUT", 0),
    ] {
        let Bench { quotas, .. } = Bench::new(&format!("{prefix}max.connection.creation.rate=2"));
        let began = quotas.clock.now();
        for _ in 0..21 {
            quotas.pace_accept(listener).await;
        }
        assert_eq!((quotas.clock.now() - began).as_millis(), pause_ms, "{prefix} {listener}");
    }
}

#[test]
fn accounts_beyond_the_limit_are_shared_until_idle_ones_are_dropped() {
    let start = Clock::real().now();
    let accounts = Accounts::<Rate>::new(Window { samples: 1, sample: SECOND }, start);
    let open = |number: usize, now| {
        let holder = Holder::Unnamed { user: None, client_id: Some(number.to_string()) };
        accounts.open(QuotaKind::Produce, holder, now)
    };
    let held = open(0, start);
    (1..MAX_QUOTA_ACCOUNTS).for_each(|number| drop(open(number, start)));
    let is_shared = |now| Arc::ptr_eq(&open(usize::MAX, now), &open(usize::MAX - 1, now));
    assert!(is_shared(start) && !is_shared(start + SECOND));
    assert!(Arc::ptr_eq(&held, &open(0, start + SECOND)));
}
