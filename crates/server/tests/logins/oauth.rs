//! OAUTHBEARER with signed tokens, and where the keys come from. `tokens/make.py` makes both.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::response::Redirect;
use axum::routing::get;

use super::*;

const OLD_KEYS: &str = include_str!("tokens/old.json");
const OLD_KEYS_URL: &str =
    concat!("file://", env!("CARGO_MANIFEST_DIR"), "/tests/logins/tokens/old.json");
const NEW_KEYS: &str = include_str!("tokens/new.json");

fn token(name: &str) -> &'static str {
    let mut lines = include_str!("tokens/tokens.txt").lines();
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap()
}

async fn start(url: &str, more: &str) -> Result<SecuredNode, String> {
    let properties = format!(
        "sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.expected.issuer=issuer\n\
         listener.name.secure.sasl.oauthbearer.expected.audience=kafka\n\
         listener.name.secure.oauthbearer.sasl.oauthbearer.jwks.endpoint.url={url}\n{more}"
    );
    SecuredNode::try_start("SASL_PLAINTEXT", &properties, "").await
}

async fn takes(node: &SecuredNode, authorization_id: &str, name: &str) -> bool {
    let mut client = node.connect().await;
    client.handshake(1, "OAUTHBEARER").await;
    let message = format!("n,{authorization_id},\x01auth=Bearer {}\x01\x01", token(name));
    if client.token(message).await.is_ok_and(|(challenge, _)| !challenge.is_empty()) {
        assert!(client.token("\x01").await.unwrap_err().starts_with("58 "), "{name}");
    }
    client.is_served().await
}

#[tokio::test]
async fn cve_2026_33557_only_tokens_of_the_current_keys_are_taken() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, OLD_KEYS).unwrap();
    let url = format!("file://{}", file.path().display());
    let node = start(&url, "sasl.oauthbearer.jwks.endpoint.refresh.ms=20").await.unwrap();
    assert!(takes(&node, "a=alice", "old").await);
    assert!(!takes(&node, "a=bob", "old").await, "CVE-2017-12610");
    std::fs::write(&file, "broken").unwrap();
    for name in [
        "new",
        "other-key",
        "unsigned",
        "public-key-as-secret",
        "other-issuer",
        "other-audience",
        "expired",
    ] {
        assert!(!takes(&node, "", name).await, "{name}");
    }
    assert!(takes(&node, "", "old").await, "a broken key set leaves the old keys");
    std::fs::write(&file, NEW_KEYS).unwrap();
    while takes(&node, "", "old").await {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(takes(&node, "", "new").await);
    std::fs::write(&file, r#"{"keys": []}"#).unwrap();
    while takes(&node, "", "new").await {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let without_keys = start(&url, "").await.unwrap();
    assert!(!takes(&without_keys, "", "new").await);
}

#[tokio::test]
async fn cve_2026_110985_no_start_without_keys_audience_and_issuer() {
    let empty = tempfile::NamedTempFile::new().unwrap();
    let url = format!("file:{}", empty.path().display());
    for (url, more, words) in [
        ("", "", "set sasl.oauthbearer.jwks.endpoint.url"),
        (&url, "sasl.oauthbearer.expected.issuer=", "set sasl.oauthbearer.expected.issuer"),
        (&url, "listener.name.secure.sasl.oauthbearer.expected.audience=", "expected.audience"),
        (&url, "", "Cannot get the keys of listener.name.secure.oauthbearer."),
    ] {
        let why = start(url, more).await.err().unwrap();
        assert!(why.contains(words), "{why}");
    }
}

#[tokio::test]
async fn cve_2025_27817_fetches_of_keys_are_bounded() {
    let fetches = Arc::new(AtomicUsize::new(0));
    let counted = fetches.clone();
    let keys = move || {
        std::future::ready([OLD_KEYS, NEW_KEYS][counted.fetch_add(1, Ordering::SeqCst).min(1)])
    };
    let provider = Router::new()
        .route("/keys", get(keys))
        .route("/moved", get(async || Redirect::temporary("/keys")))
        .route("/circle", get(async || Redirect::temporary("/circle")))
        .route("/file", get(async || Redirect::temporary(OLD_KEYS_URL)))
        .route("/large", get(async || format!("{OLD_KEYS}{}", " ".repeat(1 << 20))));
    let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    tokio::spawn(axum::serve(socket, provider).into_future());

    let why = start(&format!("{url}/keys"), "").await.err().unwrap();
    assert!(why.contains("must begin with https:"), "{why}");
    let more = "millrace.oauth.allow.http=true\n\
                sasl.oauthbearer.jwks.endpoint.retry.backoff.ms=600000";
    for path in ["circle", "file", "large"] {
        let why = start(&format!("{url}/{path}"), more).await.err().unwrap();
        assert!(why.starts_with("Cannot get the keys"), "{why}");
    }
    let node = start(&format!("{url}/moved"), more).await.unwrap();
    assert!(takes(&node, "", "old").await);
    assert!(takes(&node, "", "new").await, "an unknown key is fetched");
    for _ in 0..5 {
        assert!(!takes(&node, "", "old").await);
    }
    assert_eq!(fetches.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_claim_goes_unverified_only_if_that_is_allowed_and_no_value_is_expected() {
    let url = OLD_KEYS_URL;
    let allowed = "sasl.oauthbearer.allow.unverified.issuer=true\n\
                   sasl.oauthbearer.allow.unverified.audience=true";
    for (claim, other) in [("issuer", "audience"), ("audience", "issuer")] {
        let unset = format!("listener.name.secure.sasl.oauthbearer.expected.{claim}=\n");
        assert!(start(url, &unset).await.is_err_and(|why| why.contains(claim)));
        let node = start(url, &(unset + allowed)).await.unwrap();
        assert!(takes(&node, "", &format!("other-{claim}")).await);
        assert!(!takes(&node, "", &format!("other-{other}")).await);
    }
}
