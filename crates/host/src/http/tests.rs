//! The client against a server that plays a script.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::Tasks;
use crate::tls::tests::node;

const YES: &str = "200 OK\r\ncontent-length: 3\r\n\r\nyes";

fn host() -> Host {
    let tasks = Tasks::on(tokio::runtime::Handle::current());
    Host::real(tasks.clone(), tasks)
}

fn moved(location: &str) -> &'static str {
    format!("301 Moved\r\nlocation: {location}\r\ncontent-length: 0\r\n\r\n").leak()
}

/// A client, and the heads of its requests. `script` has the answers of each connection; the server
/// closes a connection at the request after them.
async fn play(
    tls: Option<Tls>,
    script: Vec<Vec<&'static str>>,
) -> (HttpClient, tokio::task::JoinHandle<String>) {
    let mut listener = host().network.listen("127.0.0.1", 0).await.unwrap();
    let scheme = if tls.is_some() { "https" } else { "http" };
    let url = format!("{scheme}://{}/keys?token=hidden", listener.local_address().unwrap());
    let client = HttpClient::new(&host(), &url, tls.clone(), Duration::from_secs(30), 8).unwrap();
    let server = tokio::spawn(async move {
        let mut heads = String::new();
        for answers in script {
            let mut stream = listener.accept().await.unwrap();
            if let Some(tls) = &tls {
                let Ok(accepted) = tls.accept(stream).await else { break };
                stream = accepted.0;
            }
            let mut answers = answers.iter();
            while let Ok(byte) = stream.read_u8().await {
                heads.push(byte.into());
                if heads.ends_with("\r\n\r\n") {
                    let Some(answer) = answers.next() else { break };
                    stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).await.unwrap();
                    stream.flush().await.unwrap();
                }
            }
        }
        heads
    });
    (client, server)
}

#[tokio::test]
async fn a_connection_is_kept_and_replaced_when_the_server_closes_it() {
    for tls in [None, Some(node(""))] {
        let (client, server) = play(tls, vec![vec![YES, YES], vec![YES]]).await;
        assert_eq!(client.get().await.unwrap(), "yes");
        assert_eq!(client.get().await.unwrap(), "yes");
        assert_eq!(client.post_json("{}".into()).await.unwrap(), "yes");
        drop(client);
        let heads = server.await.unwrap();
        assert!(
            heads.starts_with("GET /keys?token=hidden HTTP/1.1\r\nhost: 127.0.0.1:"),
            "{heads}"
        );
        assert_eq!(heads.matches("\r\nuser-agent: millrace/").count(), 4, "{heads}");
        assert!(heads.ends_with("application/json\r\ncontent-length: 2\r\n\r\n{}"), "{heads}");
    }
}

#[tokio::test]
async fn refusals_and_large_or_late_answers_are_errors() {
    for (answer, expected) in [
        ("302 Found\r\ncontent-length: 0\r\n\r\n", "status 302"),
        (moved("file:///keys?hidden"), "something else than a plain http(s) URL"),
        (moved("http://a:hidden@127.0.0.1/"), "something else than a plain http(s) URL"),
        ("200 OK\r\ncontent-length: 999999999999\r\n\r\n123456789", "more than 8 bytes"),
        ("200 OK\r\ntransfer-encoding: chunked\r\n\r\n9\r\n123456789\r\n", "more than 8 bytes"),
        ("200 OK\r\ncontent-length: 3\r\n\r\ny", "no response within 50 ms"),
    ] {
        let (mut client, _server) = play(None, vec![vec![answer]]).await;
        if expected.starts_with("no response") {
            client.timeout = Duration::from_millis(50);
        }
        let why = client.get().await.unwrap_err().0;
        assert!(why.contains(expected) && !why.contains("hidden"), "{why}");
    }
}

#[tokio::test]
async fn without_a_trust_store_a_private_authority_is_refused() {
    let (trusting, _server) = play(Some(node("")), vec![vec![YES]]).await;
    let client = HttpClient::new(&host(), &trusting.url.to_string(), None, trusting.timeout, 8);
    let why = client.unwrap().get().await.unwrap_err();
    assert!(why.0.contains("CN=node is not signed by a CA"), "{why}");
    assert!(!why.is_retriable());
}

#[test]
fn only_plain_urls_are_taken() {
    let is_taken = |url: &str| url.parse().is_ok_and(|url| is_plain(&url));
    assert!(is_taken("https://a.test") && is_taken("http://[::1]:8181/v1?x"));
    for url in ["a.test", "ftp://a.test", "http://u:p@a.test", "http://a.test:99999", "http://:1"] {
        assert!(!is_taken(url), "{url}");
    }
}

#[tokio::test]
async fn a_redirect_keeps_the_headers_only_within_its_origin() {
    let (other, other_server) = play(None, vec![vec![YES]]).await;
    let script = [moved("../a/./b?c"), moved(&other.url.to_string())];
    let mut listener = host().network.listen("127.0.0.1", 0).await.unwrap();
    let url = format!("http://{}/keys/old", listener.local_address().unwrap());
    let server = tokio::spawn(async move {
        let mut heads = Vec::new();
        for answer in script {
            let mut stream = listener.accept().await.unwrap();
            heads.push(read_head(&mut stream).await);
            stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).await.unwrap();
        }
        heads
    });
    let client = HttpClient::new(&host(), &url, None, other.timeout, 8).unwrap();
    assert_eq!(client.get_with(&[("authorization", "pencil")]).await.unwrap(), "yes");
    let second = &server.await.unwrap()[1];
    assert!(second.starts_with("GET /a/b?c ") && second.contains("pencil"), "{second}");
    let third = other_server.await.unwrap();
    assert!(third.starts_with("GET /keys?") && !third.contains("pencil"), "{third}");
}

#[tokio::test]
async fn no_redirect_gives_up_tls_or_shows_a_certificate_elsewhere_or_repeats_a_post() {
    let (other, _server) = play(None, vec![vec![YES]]).await;
    let plain = other.url.to_string();
    for (location, expected) in [
        (plain.clone(), "from https to http"),
        (plain.replace("http:", "https:"), "must not get the client's certificate"),
    ] {
        let (client, _server) = play(Some(node("")), vec![vec![moved(&location)]]).await;
        let why = client.get().await.unwrap_err().0;
        assert!(why.contains(expected), "{why}");
    }
    let (client, _server) = play(None, vec![vec![moved(&plain)]]).await;
    assert_eq!(client.post_json("{}".into()).await.unwrap_err().status(), Some(301));
}

#[test]
fn only_the_reason_of_an_error_body_is_repeated() {
    let body = br#"{"error":"invalid_client","error_description":"a\nb","request":"hidden"}"#;
    assert_eq!(reason_in(body), ": invalid_client: a b");
    assert_eq!(reason_in(b"<html>hidden</html>"), "");
    let long = format!(r#"{{"message":"{}"}}"#, "a".repeat(9_999));
    assert_eq!(reason_in(long.as_bytes()).len(), MAX_REASON_CHARS);
}

async fn read_head(stream: &mut crate::BoxStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    head
}

#[tokio::test]
async fn a_proxy_gets_its_login_and_carries_tls() {
    let (mut client, server) = play(Some(node("")), vec![vec![YES]]).await;
    let mut listener = host().network.listen("127.0.0.1", 0).await.unwrap();
    let url = format!("http://app:pencil@{}", listener.local_address().unwrap());
    client.proxies = Some(Arc::new(Matcher::builder().https(url).build_lossy()));
    let port = client.url.port_u16().unwrap();
    let proxy = tokio::spawn(async move {
        let mut refused = listener.accept().await.unwrap();
        read_head(&mut refused).await;
        refused.write_all(b"HTTP/1.1 407 Log in\r\n\r\n").await.unwrap();
        let mut near = listener.accept().await.unwrap();
        let head = read_head(&mut near).await;
        let mut far = host().network.connect("127.0.0.1", port).await.unwrap();
        near.write_all(b"HTTP/1.1 200 Connected\r\n\r\n").await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut near, &mut far).await;
        head
    });
    let why = client.get().await.unwrap_err();
    assert!(why.0.contains("status 407; check HTTPS_PROXY") && !why.0.contains("pencil"), "{why}");
    assert!(!why.is_retriable());
    assert_eq!(client.get().await.unwrap(), "yes");
    drop(client);
    let head = proxy.await.unwrap();
    assert!(head.starts_with(&format!("CONNECT 127.0.0.1:{port} HTTP/1.1\r\n")), "{head}");
    assert!(head.contains("proxy-authorization: Basic YXBwOnBlbmNpbA==\r\n"), "{head}");
    assert!(!server.await.unwrap().contains("proxy-authorization"));
}

#[test]
fn the_environment_says_which_servers_lie_behind_the_proxy() {
    let is_proxied = |direct: &str, url: &str| {
        let proxies = proxy::read(&|name| match name {
            "https_proxy" => Some("proxy.test:3128".to_owned()),
            "NO_PROXY" => Some(direct.to_owned()),
            _ => None,
        });
        proxies.intercept(&url.parse().unwrap()).is_some()
    };
    assert!(is_proxied("", "https://a.test") && is_proxied("a.test", "https://ba.test"));
    for (direct, url) in [
        ("", "http://a.test"),
        ("", "https://localhost"),
        ("", "https://[::1]:8443"),
        ("b.test, a.test", "https://login.a.test"),
        ("192.0.2.0/24", "https://192.0.2.7"),
        ("*", "https://192.0.2.7"),
    ] {
        assert!(!is_proxied(direct, url), "{direct} {url}");
    }
}
