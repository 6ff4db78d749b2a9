//! The order of a login, its failures and limits, and re-authentication.

use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_model::limits::MAX_LOGIN_BYTES_IN_FLIGHT;
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;

use super::client::begin;
use super::*;

async fn node(more: &str) -> SecuredNode {
    SecuredNode::start("SASL_PLAINTEXT", &format!("{PASSWORDS}{more}")).await
}

#[tokio::test]
async fn a_login_keeps_kafkas_order() {
    let node = node("").await;
    let versions = ApiVersionsRequest::default();
    assert!(!node.connect().await.is_served().await);
    assert_eq!(node.connect().await.token("\0bob\0bob-secret").await.unwrap_err(), "closed");

    let mut client = node.connect().await;
    assert!(client.ask(0, &versions).await.is_some());
    assert!(client.ask(0, &versions).await.is_none());

    for mechanism in ["SCRAM-SHA-512", "MILLRACE-NODE", "OTHER"] {
        let mut client = node.connect().await;
        assert_eq!(client.handshake(1, mechanism).await, (33, "PLAIN,SCRAM-SHA-256".to_owned()));
        assert_eq!(client.until_closed().await, b"");
    }
    let mut client = node.connect().await;
    client.handshake(1, "PLAIN").await;
    assert!(!client.is_served().await);

    let mut client = node.connect().await;
    let too_new = client.exchange(b"\0\x12\0\x63\0\0\0\0\xff\xff\0").await.unwrap();
    assert_eq!(too_new[4..6], [0, 35]);
    assert!(client.ask(0, &versions).await.is_some());
    assert_eq!(client.log_in(&scram("alice", "alice-secret")).await, Ok(0));
    assert_eq!(client.handshake(1, "PLAIN").await.0, 34);
    assert!(client.token("").await.unwrap_err().starts_with("34 "));
    assert!(client.is_served().await);
}

#[tokio::test]
async fn old_clients_send_bare_tokens() {
    let node = node("").await;
    for credential in [plain("bob"), scram("alice", "alice-secret")] {
        let mut client = node.connect().await;
        client.handshake(0, credential.mechanism().name()).await;
        let (mut login, mut token) = begin(&credential);
        while let Some(next) = login.step(&client.exchange(&token).await.unwrap()).unwrap() {
            token = next;
        }
        assert!(client.is_served().await);
    }
    let mut client = node.connect().await;
    client.handshake(0, "PLAIN").await;
    assert_eq!(client.exchange(b"\0bob\0wrong").await, None);
}

#[tokio::test]
async fn a_failure_is_delayed_and_does_not_show_which_users_exist() {
    let node = node("connection.failed.authentication.delay.ms=50").await;
    let of_plain = "58 Authentication failed: Invalid username or password";
    let of_scram = "58 Authentication failed during authentication due to invalid credentials \
                    with SASL mechanism SCRAM-SHA-256";
    for user in ["alice", "unknown"] {
        let mut client = node.connect().await;
        client.handshake(1, "SCRAM-SHA-256").await;
        let (challenge, _) = client.token(format!("n,,n={user},r=abc")).await.unwrap();
        assert!(challenge.ends_with(b",i=4100"), "{user}: {challenge:?}");
        let plain = ClientCredential::Plain { user: user.to_owned(), password: "wrong".into() };
        for (credential, message) in [(plain, of_plain), (scram(user, "wrong"), of_scram)] {
            let mut client = node.connect().await;
            let began = Instant::now();
            assert_eq!(client.log_in(&credential).await.unwrap_err(), message);
            assert!(began.elapsed() >= Duration::from_millis(50));
            assert!(!client.is_served().await);
        }
    }
}

#[tokio::test]
async fn cve_2017_12610_another_authorization_id_is_refused() {
    let node = node("").await;
    for (id, is_taken) in [("alice", true), ("bob", false)] {
        let plain = ("PLAIN", format!("{id}\0alice\0alice-secret"));
        for (mechanism, token) in [plain, ("SCRAM-SHA-256", format!("n,a={id},n=alice,r=abc"))] {
            let mut client = node.connect().await;
            client.handshake(1, mechanism).await;
            assert_eq!(client.token(token).await.is_ok(), is_taken, "{mechanism} as {id}");
        }
    }
}

#[tokio::test]
async fn cve_2024_56128_the_last_message_of_another_login_is_refused() {
    let node = node("").await;
    let (mut login, first) = begin(&scram("alice", "alice-secret"));
    let mut own = node.connect().await;
    let mut other = node.connect().await;
    own.handshake(1, "SCRAM-SHA-256").await;
    other.handshake(1, "SCRAM-SHA-256").await;
    other.token(first.clone()).await.unwrap();
    let last = login.step(&own.token(first).await.unwrap().0).unwrap().unwrap();
    assert!(other.token(last.clone()).await.unwrap_err().starts_with("58 "));
    own.token(last).await.unwrap();
}

#[tokio::test]
async fn cve_2022_34917_frames_before_the_login_are_bounded() {
    const LIMIT: u32 = 524_288;
    let node = node("").await;
    let mut client = node.connect().await;
    client.send(&(LIMIT + 1).to_be_bytes()).await;
    assert_eq!(client.until_closed().await, b"");

    let mut waiting = Vec::new();
    for _ in 0..=MAX_LOGIN_BYTES_IN_FLIGHT / LIMIT as usize {
        let mut client = node.connect().await;
        client.send(&LIMIT.to_be_bytes()).await;
        waiting.push(client);
    }
    let closing = waiting.iter_mut().map(|client| Box::pin(client.until_closed()));
    assert_eq!(futures::future::select_all(closing).await.0, b"");
    assert_eq!(node.broker.node().budgets.requests.used(), 0);
    assert!(node.log_in(&plain("bob")).await.unwrap().is_served().await);
}

#[tokio::test]
async fn cve_2026_111108_and_111115_counts_beyond_the_frame_and_silence_end_a_login() {
    let node = node("connections.max.idle.ms=300").await;
    let header = b"\0\x12\0\x03\0\0\0\0\xff\xff".as_slice();
    // The count stands for the header's tags, a string's length, and the body's tags.
    for before in [b"".as_slice(), b"\0", b"\0\x02a\x021"] {
        let frame = [header, before, b"\xff\xff\xff\xff\x07"].concat();
        assert_eq!(node.connect().await.exchange(&frame).await, None);
    }
    assert_eq!(node.connect().await.until_closed().await, b"");
}

#[tokio::test]
async fn a_session_ends_unless_the_same_principal_renews_it() {
    let node = node(
        "connections.max.reauth.ms=600000\n\
         listener.name.secure.plain.connections.max.reauth.ms=700",
    )
    .await;
    let mut renewing = node.log_in(&plain("alice")).await.unwrap();
    let mut expiring = node.log_in(&plain("alice")).await.unwrap();
    while expiring.is_served().await {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!((1..=700).contains(&renewing.log_in(&plain("alice")).await.unwrap()));
    assert_eq!(renewing.handshake(1, "PLAIN").await.0, 34, "once a second");
    assert!(renewing.is_served().await);

    let by_scram = scram("alice", "alice-secret");
    assert!(node.connect().await.log_in(&by_scram).await.unwrap() > 500_000);
    for (other, why) in [
        (plain("bob"), "58 Cannot change principals"),
        (by_scram, "58 SASL mechanism 'SCRAM-SHA-256'"),
        (plain("unknown"), "58 Authentication failed"),
    ] {
        let mut client = node.log_in(&plain("alice")).await.unwrap();
        assert!(client.log_in(&other).await.unwrap_err().starts_with(why), "{why}");
        assert!(!client.is_served().await);
    }
}

#[tokio::test]
async fn a_delegation_token_gives_a_limited_session() {
    let node = node(
        "delegation.token.secret.key=key\ninter.broker.listener.name=SECURE\n\
         sasl.mechanism.inter.broker.protocol=PLAIN",
    )
    .await;
    let request = CreateDelegationTokenRequest { max_lifetime_ms: 60_000, ..Default::default() };
    let token = node.log_in(&plain("bob")).await.unwrap().ask(2, &request).await.unwrap();
    assert_eq!((token.error_code, token.principal_name.as_str()), (0, "bob"));
    let user = token.token_id;
    let password = BASE64_STANDARD.encode(&token.hmac).into();
    let token =
        ClientCredential::Scram { hash: ScramHash::Sha256, user, password, delegation_token: true };
    let mut client = node.connect().await;
    assert!((1..=60_000).contains(&client.log_in(&token).await.unwrap()));
    assert_eq!(client.ask(2, &request).await.unwrap().error_code, 64);
    assert!(!node.log_in(&token).await.unwrap().passes_for_a_node().await);
}

#[tokio::test]
async fn on_sasl_ssl_only_the_prefixed_client_auth_counts() {
    let trust = format!("ssl.truststore.type=PEM\nssl.truststore.location={STORES}/ca.pem");
    for (prefix, is_taken) in [("", true), ("listener.name.secure.", false)] {
        let properties = format!("{PASSWORDS}{}{prefix}ssl.client.auth=required", stores("node"));
        let node = SecuredNode::start("SASL_SSL", &properties).await;
        let mut client = node.connect().await.with_tls(&trust).await;
        assert_eq!(client.ask(0, &ApiVersionsRequest::default()).await.is_some(), is_taken);
        assert!(!node.connect().await.with_tls(&stores("alice")).await.is_served().await);
        let mut client = node.connect().await.with_tls(&stores("alice")).await;
        client.log_in(&plain("bob")).await.unwrap();
        assert!(client.is_served().await);
    }
}

#[tokio::test]
async fn the_cluster_id_does_not_give_away_the_salt_of_an_unknown_user() {
    let salt_in_new_cluster = async || {
        let node = SecuredNode::start("SASL_PLAINTEXT", PASSWORDS).await;
        let mut client = node.connect().await;
        client.handshake(1, "SCRAM-SHA-256").await;
        let (challenge, _) = client.token("n,,n=eve,r=x").await.unwrap();
        str::from_utf8(&challenge).unwrap().split_once(",s=").unwrap().1.to_owned()
    };
    assert_ne!(salt_in_new_cluster().await, salt_in_new_cluster().await);
}
