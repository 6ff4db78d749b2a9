//! What the console and the gateways share. Each has a [`Port`] with or without TLS, and is a
//! client of the cluster with the login of its caller ([`Upstream`]).
//!
//! **Nothing here holds a credential or a client certificate of its own.**

mod concurrency;
pub mod guard;
mod limits;
mod port;
mod stores;
mod upstream;

pub use concurrency::{Busy, ConcurrencyLimit};
pub use limits::BROKER_TIMEOUT;
pub use port::{Port, PortNames, PortTls};
pub use stores::{StoreSettings, Stores};
pub use upstream::{KafkaListener, Upstream, is_sasl_text, password_credential};
