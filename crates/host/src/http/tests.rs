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

/// A client, and the heads of its requests. `script` has the answers of each connection; the server
/// closes a connection at the request after them.
async fn play(
    tls: Option<Tls>,
    script: Vec<Vec<&'static str>>,
) -> (HttpClient, JoinHandle<String>) {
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
        assert!(heads.ends_with("application/json\r\ncontent-length: 2\r\n\r\n{}"), "{heads}");
    }
}

#[tokio::test]
async fn redirects_and_large_or_late_answers_are_errors() {
    for (answer, expected) in [
        ("302 Found\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n", "status 302"),
        ("200 OK\r\ncontent-length: 999999999999\r\n\r\n123456789", "more than 8 bytes"),
        ("200 OK\r\ntransfer-encoding: chunked\r\n\r\n9\r\n123456789\r\n", "more than 8 bytes"),
        ("200 OK\r\ncontent-length: 3\r\n\r\ny", "no answer within 50 ms"),
    ] {
        let (mut client, _server) = play(None, vec![vec![answer]]).await;
        if expected.starts_with("no answer") {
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
    let why = client.unwrap().get().await.unwrap_err().0;
    assert!(why.contains("CN=node is not signed by an authority"), "{why}");
}

#[test]
fn only_plain_urls_are_taken() {
    let is_taken = |url: &str| url.parse().is_ok_and(|url| is_plain(&url));
    assert!(is_taken("https://a.test") && is_taken("http://[::1]:8181/v1?x"));
    for url in ["a.test", "ftp://a.test", "http://u:p@a.test", "http://a.test:99999", "http://:1"] {
        assert!(!is_taken(url), "{url}");
    }
}
