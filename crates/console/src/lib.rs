//! The web console: the pages in `web/`, and the JSON API that they call.
//!
//! **The console has no rights of its own.** It is a Kafka client with the login of the person who
//! looks, so the brokers' ACLs, quotas and audit log apply. It learns about the process that it
//! runs in only through [`Broker`].
//!
//! The one exception is the `history` for the charts. It is gathered between the brokers, and
//! shown only as far as the brokers confirm the person's rights. `health` keeps doctor's findings.
//!
//! A request passes `listener` (limits, TLS), the layer `login` (other sites, sessions), a route in
//! `http` and a handler in `api`. `search` reads records, with the schemas of `registry`.

pub mod activity;
mod api;
mod broker;
mod check;
mod error;
mod health;
mod history;
mod http;
mod limits;
mod listener;
mod login;
mod params;
mod passes;
mod registry;
mod search;
mod settings;
mod state;

pub use broker::{Broker, DoctorLimits, Restriction};
pub use check::{obstacles, try_port};
pub use listener::Console;
pub use millrace_client::admin::configs::ConfigKind;
pub use millrace_edge::KafkaListener;
pub use settings::LISTENER;
