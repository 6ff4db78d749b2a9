//! Connections that misbehave before they have logged in.

use std::time::Duration;

use kafka_protocol::messages::{
    ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use millrace_testkit::{Cluster, Options, Wire, resources};

const CONNECTIONS: u64 = 1_000;

/// The default of `sasl.server.max.receive.size`.
const LARGEST_FRAME: u32 = 512 << 10;

fn start() -> Cluster {
    let users =
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="secret";"#;
    let options = Options::three()
        .nodes(1)
        .listener("SASL", "SASL_PLAINTEXT")
        .with("sasl.enabled.mechanisms", "PLAIN")
        .with("listener.name.sasl.plain.sasl.jaas.config", users);
    Cluster::start(&options)
}

fn connect(cluster: &Cluster) -> Wire {
    Wire::connect(cluster.node(1).port("SASL"), Duration::from_secs(10))
        .expect("the broker listens")
}

fn handshake(mechanism: &'static str) -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(mechanism.into())
}

fn expect_login(cluster: &Cluster) {
    let mut wire = connect(cluster);
    assert_eq!(wire.call(&handshake("PLAIN"), 1).expect("an answer").error_code, 0);
    let login = SaslAuthenticateRequest::default().with_auth_bytes("\0ann\0secret".into());
    assert_eq!(wire.call(&login, 2).expect("an answer").error_code, 0);
    assert_eq!(wire.call(&MetadataRequest::default(), 12).expect("an answer").brokers.len(), 1);
}

/// CVE-2022-34917, CVE-2026-111108, CVE-2026-111115.
#[test]
fn sizes_promised_before_a_login_cost_no_memory() {
    const TWO_BILLION: &[u8] = &[0xff, 0xff, 0xff, 0xff, 0x07];
    resources::raise_descriptor_limit(CONNECTIONS * 2);
    let cluster = start();
    expect_login(&cluster);
    let before = resources::resident_bytes(cluster.node(1).pid());
    let promise = |number| {
        let mut wire = connect(&cluster);
        let bytes = match number % 4 {
            0 => Ok([&LARGEST_FRAME.to_be_bytes()[..], &[0, 18, 0, 3]].concat()),
            1 => Ok((LARGEST_FRAME + 1).to_be_bytes().to_vec()),
            // Tagged fields, and topics.
            2 => wire.frame::<ApiVersionsRequest>(3, &[b"\x02a\x021", TWO_BILLION].concat()),
            _ => wire.frame::<MetadataRequest>(12, TWO_BILLION),
        };
        wire.send_bytes(&bytes.expect("the header can be encoded")).expect("the broker reads");
        wire
    };
    let mut wires: Vec<Wire> = (0..CONNECTIONS).map(promise).collect();
    // Only the first of each four has promised what it may still send.
    for wire in wires.chunks_mut(4).flat_map(|four| &mut four[1..]) {
        wire.closed_by_peer().expect("the broker closes the connection");
    }
    expect_login(&cluster);
    let each =
        resources::resident_bytes(cluster.node(1).pid()).saturating_sub(before) / CONNECTIONS;
    assert!(each < 32 << 10, "each connection costs {each} bytes");
}

#[test]
fn a_login_by_an_unknown_mechanism_is_told_the_enabled_ones() {
    const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
    let cluster = start();
    for mechanism in ["SCRAM-SHA-1", "plain", "", "MILLRACE-NODE"] {
        let mut wire = connect(&cluster);
        let answer = wire.call(&handshake(mechanism), 1).expect("an answer");
        assert_eq!(answer.error_code, UNSUPPORTED_SASL_MECHANISM, "{mechanism}");
        assert_eq!(answer.mechanisms, [handshake("PLAIN").mechanism]);
        wire.closed_by_peer().expect("the broker closes the connection");
    }
    expect_login(&cluster);
}
