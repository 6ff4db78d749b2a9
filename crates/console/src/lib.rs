//! The web console: the pages in `web/`, and the JSON API that they call.
//!
//! **The console has no rights of its own.** It is a Kafka client with the login of the person who
//! looks, so the brokers' ACLs, quotas and audit log apply. It learns about the process that it
//! runs in only through [`Broker`].
//!
//! A request passes `listener` (limits, TLS), the layer `login` (other sites, sessions), a route in
//! `http` and a handler in `api`. `search` reads records, with the schemas of `registry`.

mod api;
mod broker;
mod check;
mod concurrency;
mod error;
mod http;
mod limits;
mod listener;
mod login;
mod params;
mod registry;
mod search;
mod settings;
mod state;
mod stores;

pub use broker::{Broker, KafkaListener, Restriction};
pub use check::{obstacles, try_port};
pub use listener::Console;
pub use millrace_client::admin::configs::ConfigKind;
pub use settings::LISTENER;
