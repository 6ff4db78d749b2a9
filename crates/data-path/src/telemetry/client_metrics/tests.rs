//! Pushes that stock clients do not send. `tests/deploy/strimzi.py` has those of the Java client.

use std::time::Duration;

use millrace_host::{Tasks, properties};
use millrace_metadata::Refusal;
use millrace_model::limits::{MAX_PUSHED_BYTES, MAX_PUSHED_BYTES_PER_CLIENT, MAX_PUSHING_CLIENTS};
use millrace_model::{Principal, Uuid};
use millrace_protocol::compression::compress;
use tokio::time::{Instant, advance};

use super::*;

const EMPTY_PAGE: &str = "# EOF\n";

fn client(user: &str) -> Client {
    Client {
        instance: Uuid([4; 16]),
        id: "shop-1".into(),
        principal: Principal::user(user),
        software: Some(Software { name: "java".into(), version: "4.3".into() }),
        address: "[::ffff:127.0.0.1]:7".parse().unwrap(),
    }
}

fn subscription(text: &str) -> Result<Subscription, Refusal> {
    Subscription::parse(&properties::parse(text.replace(';', "\n").as_bytes()).unwrap())
}

fn requested(texts: &[&str]) -> Requested {
    let all = Vec::from_iter(texts.iter().map(|text| subscription(text).unwrap()));
    Requested::by(&all, &client("a"))
}

fn field(number: u32, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(number, &content.as_ref().to_vec(), &mut bytes);
    bytes
}

/// `MetricsData` with one point. Several of them in a row are one message.
fn gauge(name: &str, attributes: &[(&str, &str)], number: f64) -> Vec<u8> {
    let mut point = Vec::new();
    prost::encoding::double::encode(4, &number, &mut point);
    for (key, value) in attributes {
        point.extend(field(7, [field(1, key), field(2, field(1, value))].concat()));
    }
    field(1, field(2, field(2, [field(1, name), field(5, field(1, point))].concat())))
}

struct Rig(ClientMetrics, Requested);

impl Rig {
    fn new(subscription: &str) -> Rig {
        let tasks = Tasks::simulated(Duration::ZERO);
        let metrics = ClientMetrics::new(Host::real(tasks.clone(), tasks), true, 1 << 20);
        Rig(metrics, requested(&[subscription]))
    }

    async fn push(
        &self,
        user: &str,
        data: Vec<u8>,
        change: fn(&mut PushTelemetryRequest),
    ) -> ErrorCode {
        let mut push = PushTelemetryRequest {
            subscription_id: self.1.id,
            metrics: data.into(),
            ..Default::default()
        };
        change(&mut push);
        self.0.push(client(user), self.1.clone(), push).await.err().unwrap_or(ErrorCode::None)
    }

    async fn page(&self) -> String {
        let page = self.0.add_to(EMPTY_PAGE.to_owned()).await;
        page.replace(&format!("client_instance_id=\"{}\",", client("").instance), "")
    }
}

#[test]
fn a_client_gets_what_its_matching_subscriptions_ask_together() {
    let cases: [(&[&str], &str, i32); 5] = [
        (&["metrics=b, a;interval.ms=900", "metrics=c,a;interval.ms=500"], "a,b,c", 500),
        (&["metrics=a", "metrics=*;match=client_id=shop-.*,client_source_port=7"], "*", 300_000),
        (&["metrics=a;interval.ms=100;match=client_id=shop"], "", 300_000),
        (&["metrics=a;match=client_software_name=java,client_software_version=3.*"], "", 300_000),
        (&["metrics=a;interval.ms=3600000;match=client_source_address=127.*"], "a", 3_600_000),
    ];
    for (texts, prefixes, interval_ms) in cases {
        let found = requested(texts);
        assert_eq!((&*found.prefixes.join(","), found.interval_ms), (prefixes, interval_ms));
        assert_eq!(found.id == requested(&[]).id, prefixes.is_empty());
    }
    let code = |text| subscription(text).err().map(|why| why.code);
    assert_eq!(code("interval.ms=99"), Some(ErrorCode::InvalidRequest));
    for text in ["match=client_id", "match=rack=a", "match=client_id=a)|(b"] {
        assert_eq!(code(text), Some(ErrorCode::InvalidConfig), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_can_neither_break_the_page_nor_speak_for_another_user() {
    let rig = Rig::new("metrics=org.");
    let forged = [("principal", "User:b"), ("__name__", "up"), ("1", "x"), ("empty", "")];
    let data = [
        gauge("org.apache.kafka.x.y", &[], 1.0),
        gauge("org.apache.kafka.x-y", &forged, 2.0),
        gauge("org.}\n", &[("a.b", "first"), ("a-b", "\"} 1\nup\\\r")], f64::MAX),
        gauge("not.requested", &[], 3.0),
    ];
    assert_eq!(rig.push("a", data.concat(), |_| ()).await, ErrorCode::None);
    assert_eq!(rig.push("b", data[0].clone(), |_| ()).await, ErrorCode::None);
    let expected = r#"# TYPE kafka_client_org___ unknown
kafka_client_org___{principal="User:a",client_id="shop-1",a_b="\"} 1\nup\\?"} 1.7976931348623157e308
# TYPE kafka_client_x_y unknown
kafka_client_x_y{principal="User:a",client_id="shop-1"} 2.0
kafka_client_x_y{principal="User:b",client_id="shop-1"} 1.0
# EOF
"#;
    assert_eq!(rig.page().await, expected.replace('?', "\u{fffd}"));
}

#[tokio::test(start_paused = true)]
async fn a_push_replaces_the_one_before_in_its_time_and_expires() {
    let rig = Rig::new("metrics=*;interval.ms=1000");
    let push = |name, change| rig.push("a", gauge(name, &[], 1.0), change);
    assert_eq!(
        push("old", |push| push.subscription_id ^= 1).await,
        ErrorCode::UnknownSubscriptionId
    );
    assert_eq!(push("old", |_| ()).await, ErrorCode::None);
    assert_eq!(push("old", |_| ()).await, ErrorCode::ThrottlingQuotaExceeded);
    advance(Duration::from_secs(1)).await;
    assert_eq!(push("old", |_| ()).await, ErrorCode::None);
    assert_eq!(push("last", |push| push.terminating = true).await, ErrorCode::None);
    advance(Duration::from_secs(58)).await;
    assert_eq!(push("old", |_| ()).await, ErrorCode::InvalidRequest);
    let page = rig.page().await;
    assert!(page.contains("kafka_client_last{") && !page.contains("old"), "{page}");
    advance(Duration::from_secs(3)).await;
    assert_eq!(rig.page().await, EMPTY_PAGE);
}

#[tokio::test(start_paused = true)]
async fn cve_2026_111073_only_requested_pushes_are_unpacked_and_within_a_limit() {
    let rig = Rig::new("metrics=*");
    let data = gauge("x", &[("a", "b")], 1.0);
    let bomb = compress(Compression::Zstd, &vec![0; MAX_UNPACKED_TELEMETRY_BYTES + 1]).unwrap();
    let zstd = |push: &mut PushTelemetryRequest| push.compression_type = 4;
    assert_eq!(Rig::new("metrics=").push("a", bomb.clone(), zstd).await, ErrorCode::None);
    assert_eq!(rig.push("a", bomb, zstd).await, ErrorCode::TelemetryTooLarge);
    assert_eq!(rig.push("b", vec![0; (1 << 20) + 1], |_| ()).await, ErrorCode::TelemetryTooLarge);
    assert_eq!(rig.push("c", data.clone(), zstd).await, ErrorCode::InvalidRecord);
    let unknown = rig.push("d", data.clone(), |push| push.compression_type = -1).await;
    assert_eq!(unknown, ErrorCode::UnsupportedCompressionType);
    for length in 1..data.len() {
        let cut = rig.push(&length.to_string(), data[..length].to_vec(), |_| ()).await;
        assert_eq!(cut, ErrorCode::InvalidRecord);
    }
    assert_eq!(rig.page().await, EMPTY_PAGE);
}

#[test]
fn series_bytes_and_clients_are_bounded() {
    let all = requested(&["metrics=*"]);
    let long = "x".repeat(1000);
    let data = (0..3000).flat_map(|number| gauge(&number.to_string(), &[("a", &long)], 1.0));
    let bytes = Series::read(&Vec::from_iter(data), &client("a"), &all).unwrap().bytes;
    assert!(bytes.abs_diff(MAX_PUSHED_BYTES_PER_CLIENT) < long.len(), "{bytes}");
    let mut latest = LatestPushes::default();
    let now = Instant::now();
    for sender in (0..MAX_PUSHING_CLIENTS).map(|number| number.to_string()) {
        latest.admit(&sender, &all, false, now).unwrap();
        let mut series = Series::default();
        series.bytes = bytes;
        latest.replace(&sender, series);
    }
    let kept = latest.all(now).iter().filter(|series| series.bytes > 0).count();
    assert_eq!(kept, MAX_PUSHED_BYTES / bytes);
    assert_eq!(latest.admit("new", &all, false, now), Err(ErrorCode::ThrottlingQuotaExceeded));
    assert_eq!(latest.admit("new", &all, false, now + Duration::from_secs(900)), Ok(()));
}
