//! Single requests of clients, each on a connection of its own.

use std::sync::Arc;
use std::time::Duration;

use millrace_client::{ClientError, ClusterClient};
use millrace_host::{Host, Mutex};
use millrace_model::ErrorCode;
use serde_json::{Value, json};

use super::ledger::{FOUND, GOES_ON, Ledger, NO_INVALID, NO_VALID_REFUSED};
use crate::churn::batches::{self, Record};
use crate::clones;
use crate::cluster::{CLIENT_PORT, broker_name};
use crate::trace::event;

/// The topic with validation.
pub const ORDERS: &str = "orders";
/// The subject of its values.
pub const OF_ORDERS: &str = "orders-value";

/// How long a client waits for one answer.
const ANSWER: Duration = Duration::from_millis(2_500);
/// How long a broker may wait with a batch. Many faults last longer.
const PRODUCE_TIMEOUT: Duration = Duration::from_millis(300);

/// The machine of the clients.
#[derive(Clone)]
pub struct Clients {
    pub host: Host,
    pub ledger: Arc<Mutex<Ledger>>,
}

/// An enum with so many symbols. `serial` makes it differ from all others.
pub fn schema(serial: u32, symbols: u32) -> String {
    let symbols = Vec::from_iter((0..symbols).map(|number| format!("S{number}")));
    json!({"type": "enum", "name": "E", "doc": serial.to_string(), "symbols": symbols}).to_string()
}

impl Clients {
    pub fn of(&self, broker: i32) -> ClusterClient {
        let address = format!("{}:{CLIENT_PORT}", broker_name(broker));
        ClusterClient::new(&self.host, &address, "client", ANSWER).expect("the address is valid")
    }

    /// The status and the body of the answer; `None` if the registry is not available.
    pub async fn call(
        &self,
        broker: i32,
        method: &str,
        path: &str,
        body: Value,
    ) -> Option<(u16, Value)> {
        let answer =
            self.of(broker).call_registry(method, path, body.to_string().as_bytes()).await.ok()?;
        let json: Value = serde_json::from_slice(&answer.body).expect("an answer is JSON");
        event!(
            "broker {broker} answers {method} {path}: {} {} {}",
            answer.status,
            json["id"],
            json["message"]
        );
        (answer.status < 500).then_some((answer.status, json))
    }

    /// Returns the id, if the schema is acknowledged.
    pub async fn register(&self, broker: i32, subject: &str, schema: String) -> Option<i64> {
        let path = format!("/subjects/{subject}/versions");
        let (status, answer) = self.call(broker, "POST", &path, json!({"schema": schema})).await?;
        let mut ledger = self.ledger.lock();
        ledger.require([200, 409].contains(&status), GOES_ON, &answer);
        ledger.count(if status == 200 { "registrations" } else { "incompatible schemas" });
        (status == 200).then(|| {
            ledger.note(&json!({"id": answer["id"], "subject": subject, "schema": schema}))
        })
    }

    /// Reads an id, which need not exist.
    pub async fn read(&self, broker: i32, id: i64) -> Option<()> {
        let was_known = self.ledger.lock().texts.contains_key(&id);
        let (status, answer) =
            self.call(broker, "GET", &format!("/schemas/ids/{id}"), Value::Null).await?;
        let mut ledger = self.ledger.lock();
        ledger.require(
            status == 200 || !was_known,
            FOUND,
            format_args!("broker {broker} says {answer}"),
        );
        ledger.count(if status == 200 { "reads" } else { "misses" });
        if status == 200 {
            ledger.note(&answer);
        }
        Some(())
    }

    /// A batch of one record. `producer` is an id and a sequence.
    pub fn batch(&self, key: &str, value: Vec<u8>, producer: Option<(i64, i32)>) -> Vec<u8> {
        let record = Record { key: Some(key.into()), value: Some(value), serial: None };
        batches::encode(&[record], self.host.clock.wall().get(), producer)
    }

    pub async fn produce(&self, topic: &str, batch: &[u8]) -> Result<i64, ClientError> {
        let leader = self.ledger.lock().leaders.get(topic).copied();
        let (id, leader) = leader
            .ok_or(ClientError::Broker { code: ErrorCode::LeaderNotAvailable, message: None })?;
        Box::pin(clones::produce(&self.of(leader), id, batch, PRODUCE_TIMEOUT)).await
    }

    /// Writes to the topic with validation. `None` if the answer says neither yes nor no.
    pub async fn order(&self, batch: &[u8], is_valid: bool) -> Option<()> {
        let outcome = self.produce(ORDERS, batch).await;
        event!("a batch that is valid: {is_valid}, gets {outcome:?}");
        let mut ledger = self.ledger.lock();
        match outcome {
            Ok(offset) => {
                ledger.require(is_valid, NO_INVALID, format_args!("offset {offset} has one"));
                ledger.count("taken batches");
            }
            Err(error) if error.code() == Some(ErrorCode::InvalidRecord) => {
                ledger.require(!is_valid, NO_VALID_REFUSED, error);
                ledger.count("refused batches");
            }
            Err(_) => return None,
        }
        Some(())
    }
}
