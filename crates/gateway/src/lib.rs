//! Access by HTTP and MQTT, and the port of the schema registry.
//!
//! **A gateway has no rights of its own.** It is a Kafka client with the login of its caller, so the
//! brokers' ACLs, quotas and audit log apply. Only rejected MQTT messages are written in the
//! broker's name. It reports success only for a record that all in-sync
//! replicas have. It learns about the cluster only through [`Brokers`].
//!
//! A connection passes `socket` (limits, TLS) and is served by `http` or `mqtt`. Both turn a
//! credential into a `Caller`, and get its `Session` from the pool in `logins`.

mod brokers;
mod counters;
mod frame;
mod gateways;
mod http;
mod limits;
mod logins;
mod mqtt;
mod room;
mod session;
mod settings;
mod socket;
mod values;

pub use brokers::{Answerer, AuditVerdict, Brokers};
pub use counters::Counters;
pub use gateways::{Gateways, Serving};
pub use millrace_edge::KafkaListener;
pub use room::Room;
pub use settings::{HTTP_LISTENER, MQTT_LISTENER, SCHEMAS_LISTENER, Settings};
