//! The console's API over HTTP, against a node of its own.

mod queues;
mod records;
mod rights;
mod streams;

use millrace_client::{ClusterClient, this_host};
use millrace_host::tls::Tls;
use millrace_testkit::ports;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{MINUTE, Node};

const OWN_PAGE: &str = "host: localhost\r\nx-millrace-console: 1\r\n";
const CHANGES: &str = "millrace.console.allow.changes=true";

/// Sends what a page of the console would.
#[derive(Clone)]
struct Browser {
    port: u16,
    tls: Option<Tls>,
    headers: String,
}

#[derive(Debug)]
struct HttpResponse {
    status: u16,
    head: String,
    body: Value,
}

impl Browser {
    fn new(port: u16) -> Browser {
        Browser { port, tls: None, headers: OWN_PAGE.to_owned() }
    }

    fn with(&self, header: &str) -> Browser {
        Browser { headers: format!("{}{header}\r\n", self.headers), ..self.clone() }
    }

    /// Sends one request. `line` is a method and a path.
    async fn send(&self, line: &str, body: &str) -> HttpResponse {
        let mut stream = this_host().network.connect("127.0.0.1", self.port).await.unwrap();
        if let Some(tls) = &self.tls {
            stream = tls.connect(stream, "127.0.0.1").await.unwrap();
        }
        let headers = &self.headers;
        let length = body.len();
        let request = format!(
            "{line} HTTP/1.1\r\n{headers}connection: close\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut bytes = Vec::new();
        // After a refusal the console does not read the body, and the connection may be reset.
        let _ = stream.read_to_end(&mut bytes).await;
        let (head, body) = str::from_utf8(&bytes).unwrap().split_once("\r\n\r\n").unwrap();
        let body = serde_json::from_str(body).unwrap_or_default();
        HttpResponse { status: head[9..12].parse().unwrap(), head: head.to_owned(), body }
    }

    /// Calls the API: with a GET if `body` is null, else with a POST.
    async fn call(&self, path: &str, body: &Value) -> HttpResponse {
        match body {
            Value::Null => self.send(&format!("GET /api/{path}"), "").await,
            body => self.send(&format!("POST /api/{path}"), &body.to_string()).await,
        }
    }

    async fn get(&self, path: &str) -> Value {
        self.post(path, Value::Null).await
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let answer = self.call(path, &body).await;
        assert_eq!(answer.status, 200, "{path}: {}", answer.body);
        answer.body
    }

    async fn fails(&self, path: &str, body: Value, error: &str) {
        let answer = self.call(path, &body).await;
        assert!(answer.status >= 400 && answer.body["error"] == error, "{path}: {answer:?}");
    }

    /// One field of each item of a list.
    async fn column(&self, path: &str, field: &str) -> Value {
        let list = self.get(path).await;
        list["items"].as_array().unwrap().iter().map(|item| item[field].clone()).collect()
    }
}

fn start(properties: &str) -> (Node, Browser) {
    let port = ports::free();
    let listener = format!("millrace.console.listener=http://127.0.0.1:{port}");
    (Node::start(&format!("{listener}\n{properties}\n")), Browser::new(port))
}

fn client(node: &Node) -> ClusterClient {
    let address = format!("127.0.0.1:{}", node.client_port);
    ClusterClient::new(&this_host(), &address, "test", MINUTE).unwrap()
}

#[tokio::test]
async fn other_sites_and_changes_are_refused() {
    // As in a container, the broker cannot reach its own advertised address.
    let advertised = format!("advertised.listeners=PLAINTEXT://127.0.0.1:{}", ports::free());
    let (node, browser) = start(&format!("{advertised}\nmillrace.console.allowed.hosts=ui.test"));
    assert_eq!(browser.column("disks?broker=1", "replicas").await, json!([0]));
    let page = browser.send("GET /", "").await;
    assert!(
        page.status == 200 && page.head.contains("content-security-policy: default-src 'none'")
    );
    assert_eq!(browser.send("GET /../Cargo.toml", "").await.status, 404);
    assert_eq!(Browser::new(node.http_port).send("GET /api/cluster", "").await.status, 404);
    for (headers, status) in [
        ("host: localhost\r\n".to_owned(), 403),
        (OWN_PAGE.replace("localhost", "other.test"), 403),
        (OWN_PAGE.replace("localhost", "localhost.other.test"), 403),
        (OWN_PAGE.replace("localhost", "UI.test:443"), 200),
        (OWN_PAGE.replace("localhost", "[::1]:80"), 200),
        (format!("{OWN_PAGE}origin: http://localhost\r\n"), 200),
        (format!("{OWN_PAGE}origin: http://localhost:81\r\n"), 403),
        (format!("{OWN_PAGE}origin: null\r\n"), 403),
        (format!("{OWN_PAGE}sec-fetch-site: same-site\r\n"), 403),
    ] {
        let other = Browser { headers, ..browser.clone() };
        assert_eq!(other.send("GET /api/topics", "").await.status, status, "{}", other.headers);
    }
    assert!(!browser.send("OPTIONS /api/topics", "").await.head.contains("access-control"));
    let changes = "topics/create topics/delete topics/partitions messages/produce groups/reset \
                   messages/resend schemas/check schemas/register schemas/delete subjects/delete \
                   subjects/set-level subjects/set-default-level \
                   groups/delete configs/alter acls/create acls/delete users/set users/delete \
                   topics/empty transactions/abort moves/start moves/cancel moves/cancel-all quotas/alter";
    for path in changes.split(' ') {
        browser.fails(path, json!({"topic": "new"}), "read_only").await;
        browser.fails(path, Value::Null, "not_found").await;
    }
    for (path, error) in [
        ("topic?topic=new", "not_found"),
        ("messages?topic=new", "not_found"),
        ("messages?topic=new&offset=1", "invalid"),
        ("topics?limit=501", "invalid"),
        ("topics?skip=-1", "invalid"),
        ("topics?srot=name", "invalid"),
        ("acls", "no_authorizer"),
    ] {
        browser.fails(path, Value::Null, error).await;
    }
    assert_eq!(browser.get("topics?internal=true").await["total"], 0);
    assert_eq!(browser.send("POST /api/login", "{").await.status, 400);
    assert_eq!(browser.send("POST /api/login", &" ".repeat((32 << 10) + 1)).await.status, 413);
}

#[tokio::test]
async fn topics_settings_and_groups_are_managed() {
    let (node, browser) = start(CHANGES);
    for (topic, partitions) in [("a", 2), ("b", 1), ("Ab", 3)] {
        browser.post("topics/create", json!({"topic": topic, "partitions": partitions})).await;
    }
    browser.fails("topics/create", json!({"topic": "a"}), "conflict").await;
    browser.fails("topics/create", json!({"topic": vec![0; 100_001]}), "too_large").await;
    for offset in ["0", "1", "2"] {
        let record = json!({"topic": "a", "partition": 1, "value": "x"});
        assert_eq!(browser.post("messages/produce", record).await["offset"], offset);
    }
    browser.fails("messages/produce", json!({"topic": "a", "partition": 2}), "not_found").await;
    browser.fails("messages/produce", json!({"topic": "c"}), "not_found").await;
    assert_eq!(browser.column("topics?q=a&sort=partitions", "name").await, json!(["a", "Ab"]));
    assert_eq!(
        browser.column("topics?sort=bytes&descending=true&limit=1", "name").await,
        json!(["a"])
    );
    assert_eq!(browser.column("topic?topic=a&skip=1", "end").await, json!(["3"]));
    browser.post("topics/partitions", json!({"topic": "b", "partitions": 4})).await;
    browser.post("topics/delete", json!({"topic": "Ab"})).await;
    let cluster = browser.get("cluster").await;
    assert_eq!([&cluster["partitions"], &cluster["controller"]], [6, 1]);
    assert_eq!(browser.column("disks?broker=1", "error").await, json!([null]));
    assert_eq!(browser.get("quorum").await["nodes"][0]["role"], "leader");

    let change =
        |value| json!({"kind": "topic", "name": "a", "changes": {"cleanup.policy": value}});
    browser.fails("configs/alter", change("never"), "invalid").await;
    browser.post("configs/alter", change("compact")).await;
    let setting = &browser.get("configs?kind=topic&name=a").await["items"][0];
    assert_eq!([&setting["value"], &setting["source"]], ["compact", "topic"]);

    for (group, offset) in [("ahead", i64::MAX), ("late", 1)] {
        let offsets = [(("a".to_owned(), 1), millrace_model::Offset(offset))].into();
        client(&node).commit_offsets(group, &offsets).await.unwrap();
    }
    assert_eq!(
        browser.column("group?group=ahead", "committed").await,
        json!(["9223372036854775807"])
    );
    assert_eq!(browser.column("groups?sort=lag&descending=true", "lag").await, json!(["2", "0"]));
    assert_eq!(browser.get("groups?topic=b").await["total"], 0);
    let preview = "groups/reset-preview?group=late&to";
    for (to, target) in [
        ("earliest", "0"),
        ("shift&value=1", "2"),
        ("offset&value=99", "3"),
        ("time&value=1", "0"),
        ("time&value=99999999999999", "3"),
    ] {
        assert_eq!(browser.column(&format!("{preview}={to}"), "target").await, json!([target]));
    }
    let reset =
        json!({"group": "late", "items": browser.get(&format!("{preview}=latest")).await["items"]});
    browser.post("groups/reset", reset.clone()).await;
    assert_eq!(browser.get("group?group=late").await["lag"], "0");
    browser.fails("groups/reset", reset, "conflict").await;
    browser.post("groups/delete", json!({"group": "late"})).await;
    browser.fails("group?group=late", Value::Null, "not_found").await;
}
