//! The console's searches return each record once and in order, and decode it.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use millrace_client::{Compression, Producer, ProducerOptions, ProducerRecord};
use millrace_model::{Offset, Timestamp};
use serde_json::{Value, json};

use super::{Browser, CHANGES, client, start};
use crate::MINUTE;

const RECORDS: i64 = 600;

/// The timestamps of all records that a search finds, over all its pages.
async fn times(browser: &Browser, query: &str, mut cursor: Value) -> Vec<i64> {
    let mut times = Vec::new();
    loop {
        let more = cursor.as_str().map(|cursor| format!("&cursor={cursor}")).unwrap_or_default();
        let page = browser.get(&format!("messages?topic=t&{query}{more}")).await;
        assert_eq!(page["warnings"], json!([]));
        let items = page["items"].as_array().unwrap().iter();
        times.extend(items.map(|item| item["timestamp"].as_str().unwrap().parse::<i64>().unwrap()));
        cursor = page["cursor"].clone();
        if cursor.is_null() {
            return times;
        }
    }
}

/// The record with this timestamp. Some records are larger than a fetch, so that a backward search
/// guesses wrong.
fn record(time: i64) -> ProducerRecord {
    let padding = " ".repeat(if time % 47 == 0 { 40_000 } else { 0 });
    ProducerRecord {
        partition: Some((time % 3) as i32),
        key: Some(format!("k{}", time % 100).into()),
        value: Some(format!("Größe {time}.{padding}").into()),
        headers: vec![("trace".to_owned(), Some(format!("h{time}!").into()))],
        timestamp: Some(Timestamp(time)),
    }
}

#[tokio::test]
async fn pages_have_each_committed_record_once() {
    let (node, browser) = start(&format!(
        "{CHANGES}\nlog.retention.ms=-1\ntransaction.state.log.replication.factor=1
         transaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=1"
    ));
    browser.post("topics/create", json!({"topic": "t", "partitions": 3})).await;
    let client = client(&node);
    for (times, compression) in [(0..300, Compression::Lz4), (300..RECORDS, Compression::None)] {
        let options = ProducerOptions { compression, batch_bytes: 500, ..Default::default() };
        let producer = Producer::new(&client, options);
        for time in times {
            producer.send("t", record(time)).await.unwrap();
        }
        producer.flush().await;
    }
    let aborting =
        Producer::transactional(&client, ProducerOptions::default(), "x", MINUTE).await.unwrap();
    aborting.send_and_wait("t", record(RECORDS)).await.unwrap();
    let warnings = async || browser.get("messages?topic=t&limit=1").await["warnings"].clone();
    assert_eq!(
        warnings().await,
        json!(["An open transaction hides partition 0 from offset 200 on."])
    );
    aborting.abort_transaction().await.unwrap();
    let marker = async { while warnings().await != json!([]) {} };
    tokio::time::timeout(MINUTE, marker).await.unwrap();

    for (query, expected) in [
        ("limit=37", Vec::from_iter((0..RECORDS).rev())),
        ("limit=111&order=oldest", Vec::from_iter(0..RECORDS)),
        ("time=4", vec![4, 3, 2, 1, 0]),
        ("time=597&order=oldest", vec![597, 598, 599]),
        ("time=9999&order=oldest", vec![]),
        ("partition=1&offset=2", vec![7, 4, 1]),
        ("partition=1&offset=198&order=oldest", vec![595, 598]),
        ("key=k7&limit=1", vec![507, 407, 307, 207, 107, 7]),
        ("key=k7&limit=4&order=oldest", vec![7, 107, 207, 307, 407, 507]),
        ("key=k7&text=207&time=400", vec![207]),
        ("key=k0&limit=2", vec![500, 400, 300, 200, 100, 0]),
        ("text=GR%C3%96%C3%9FE+47.", vec![47]),
        ("text=H5!&time=9223372036854775807", vec![5]),
    ] {
        assert_eq!(times(&browser, query, Value::Null).await, expected, "{query}");
    }
    for (full, truncated) in [(false, true), (true, false)] {
        let page = browser.get(&format!("messages?topic=t&time=47&limit=1&full={full}")).await;
        assert_eq!(page["items"][0]["value"]["truncated"], truncated);
    }
    let cursor = browser.get("messages?topic=t&partition=1&limit=1").await["cursor"].take();
    client.delete_records("t", 1, Offset(197)).await.unwrap();
    assert_eq!(times(&browser, "partition=1", cursor).await, [595, 592]);
    browser.fails("messages?topic=t&cursor=old", Value::Null, "conflict").await;
}

/// A schema registry that answers seven requests. Schema 1 refers to a deleted one, and schema 3 is
/// of a subject that is not named after the topic.
fn serve_schemas() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().take(7).map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            assert!(head.iter().any(|line| line.ends_with("Basic YXBwOnBlbmNpbA==")));
            let order =
                r#"{"type":"record","name":"Order","fields":[{"name":"state","type":"State"}]}"#;
            let state = r#"{"type":"enum","name":"State","symbols":["OPEN","PAID"]}"#;
            let reference = json!({"name": "State", "subject": "a/b", "version": 2});
            let (status, body) = match head[0].split(' ').nth(1).unwrap() {
                "/schemas/ids/1?subject=t-value" => {
                    (200, json!({"schema": order, "references": [reference]}))
                }
                "/subjects/a%2Fb/versions/2?deleted=true"
                | "/schemas/ids/3"
                | "/schemas/guids/61616161-6161-6161-6161-616161616161" => {
                    (200, json!({"schema": state}))
                }
                _ => (404, json!({})),
            };
            stream.write_all(format!("HTTP/1.0 {status} -\r\n\r\n{body}").as_bytes()).unwrap();
        }
    });
    port
}

#[tokio::test]
async fn records_are_decoded_by_their_schema() {
    let (_node, browser) = start(&format!(
        "{CHANGES}\nmillrace.console.schema.registry.url=http://127.0.0.1:{}, http://127.0.0.1:{}/
         millrace.console.schema.registry.user.info=app:pencil",
        millrace_testkit::ports::free(),
        serve_schemas()
    ));
    browser.post("topics/create", json!({"topic": "t"})).await;
    let big = r#"{"id":9007199254740993}"#;
    for (encoding, value) in [
        ("base64", Some("AAAAAAEC")),
        ("base64", Some("AAAAAAIC")),
        ("text", Some(big)),
        ("text", None),
        ("base64", Some("AAAAAAMA")),
    ] {
        browser
            .post("messages/produce", json!({"topic": "t", "encoding": encoding, "value": value}))
            .await;
    }
    let headers =
        json!([{"key": "__value_schema_id", "value": format!("\u{1}{}", "a".repeat(16))}]);
    browser
        .post("messages/produce", json!({"topic": "t", "value": "\0", "headers": headers}))
        .await;
    assert_eq!(browser.column("messages?topic=t&text=paid", "offset").await, json!(["0"]));
    let values = browser.column("messages?topic=t&order=oldest", "value").await;
    assert_eq!([&values[0]["format"], &values[0]["text"]], ["avro", r#"{"state":"PAID"}"#]);
    assert!(values[1]["problem"].as_str().unwrap().contains("404"), "{values}");
    assert_eq!([&values[2]["format"], &values[2]["text"]], ["json", big]);
    assert_eq!(values.get(3), Some(&Value::Null));
    assert_eq!([&values[4]["text"], &values[5]["text"]], [r#""OPEN""#; 2]);
    assert_eq!(values[5]["schema_id"], "61616161-6161-6161-6161-616161616161");
}
