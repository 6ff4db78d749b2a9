//! The MQTT gateway: the messages of devices become records, and records reach subscribed devices.
//!
//! `greeting` reads the CONNECT and logs in. Then `connection` runs: `inbox` cuts packets within the
//! memory budget, `wire` decodes them, the pure `device` and its `window` decide, and `courier` hands
//! messages to the user's producer. It also writes the `copies` of retained messages, and the `rejected` ones.
//!
//! In the other direction, one `feed` reads each topic. Its `audience` puts each `publication` into the
//! `mailbox` of each connection that wants it, whose `subscriber` checks the `rights` and puts it into the `outbox`.
//! `history` loads the `retained` messages beside the feed.
//! The rules and limits are in `docs/reference/mqtt.md`, and the design of the built-in topics in `MQTT.md`.

mod absences;
mod allowance;
mod audience;
mod budget;
mod certificates;
mod client_ids;
mod connection;
mod copies;
mod courier;
mod device;
mod feed;
mod filter;
mod gateway;
mod greeting;
mod history;
mod hub;
mod identity;
mod inbox;
mod job;
mod lane;
mod lenders;
mod limits;
mod mailbox;
mod message;
mod outbox;
mod page;
mod place;
mod publication;
mod reason;
mod rejected;
mod retained;
mod rights;
mod routes;
mod routing;
mod stream;
mod subscriber;
mod survey;
#[cfg(test)]
mod tests;
mod websocket;
mod window;
mod wire;
mod writing;

use std::sync::Arc;

use futures::{FutureExt, StreamExt};
use millrace_edge::Port;
use millrace_host::BoxStream;
use millrace_host::tls::Lookup;
use millrace_model::mqtt_routes::ROUTES;
use tokio::sync::Semaphore;

use crate::frame::Frame;
use crate::values::{given, number};
use absences::Absences;
use budget::Budget;
use certificates::Certificates;
use client_ids::ClientIds;
use connection::Connection;
use copies::Copies;
use gateway::Gateway;
use hub::Hub;
use limits::{DEFAULT_PACKET_BYTES, MAX_DELAYED_WILLS, MAX_LONE_WRITES, MAX_PACKET_BYTES};
use rejected::Pace;
use rights::Rights;
use routes::Routes;
use websocket::Origins;

const RETAINED_TOPICS: &str = "millrace.gateway.mqtt.retained.topics";

/// The settings that begin with `millrace.gateway.mqtt.`, but for those of the port.
pub struct Settings {
    routes: Routes,
    retained_topics: Vec<Arc<str>>,
    certificates: Certificates,
    origins: Origins,
    max_packet_bytes: usize,
}

impl Settings {
    /// The error is a sentence for the operator.
    pub fn read(lookup: Lookup<'_>, port: &mut Port) -> Result<Settings, String> {
        let name = "millrace.gateway.mqtt.max.packet.bytes";
        let max_packet_bytes = number(lookup, name, DEFAULT_PACKET_BYTES)?;
        if max_packet_bytes > MAX_PACKET_BYTES {
            return Err(format!("{name} is {max_packet_bytes}; write at most {MAX_PACKET_BYTES}."));
        }
        let routes = Routes::parse(given(lookup, ROUTES).unwrap_or_default())?;
        let named = given(lookup, RETAINED_TOPICS).into_iter().flat_map(|text| text.split(','));
        let retained_topics = named.map(str::trim).map(|name| {
            let routed = routes.topics().find(|topic| ***topic == *name).cloned();
            routed.ok_or_else(|| {
                format!("{RETAINED_TOPICS} has \"{name}\"; name only topics of {ROUTES}.")
            })
        });
        Ok(Settings {
            retained_topics: retained_topics.collect::<Result<_, _>>()?,
            certificates: Certificates::read(lookup, port)?,
            origins: Origins::read(lookup, port.has_tls())?,
            routes,
            max_packet_bytes,
        })
    }

    /// Refuses routes with placeholders. Only a broker can grant a device a topic without an ACL.
    pub fn check_outside_broker(&self) -> Result<(), String> {
        if self.routes.topics().any(|topic| self.routes.has_placeholders(topic)) {
            return Err(format!(
                "{ROUTES} has %u or %c, which only the gateway inside a broker can enforce; set \
                 millrace.gateway.mqtt.listener on the brokers instead."
            ));
        }
        Ok(())
    }

    /// What may be a mistake, each a sentence for the operator.
    pub fn warnings(&self) -> Vec<String> {
        self.routes.warnings()
    }
}

/// Serves the port for ever.
pub async fn serve(frame: Frame, settings: Settings) {
    let Frame { mut socket, tls, logins } = frame;
    let tasks = logins.host.tasks.clone();
    let budget = Budget::new(logins.room.writer_bytes, settings.max_packet_bytes);
    let client_ids = ClientIds::new(logins.brokers.clone());
    let own_ids = Arc::downgrade(&client_ids);
    logins.brokers.answer_gateways(Box::new(move |question| {
        own_ids.upgrade().map(|ids| ids.answer(question)).unwrap_or_default()
    }));
    let gateway = Arc::new(Gateway {
        hub: Hub::new(&logins),
        absences: Absences::default(),
        rights: Rights::default(),
        copies: Copies::new(settings.retained_topics),
        rejection_pace: Pace::default(),
        certificates: settings.certificates,
        origins: settings.origins,
        tls,
        logins,
        routing: Default::default(),
        max_packet_bytes: settings.max_packet_bytes,
        client_ids,
        budget,
        lone_writes: Semaphore::new(MAX_LONE_WRITES),
        delayed_wills: Semaphore::new(MAX_DELAYED_WILLS),
    });
    routing::install(&gateway, settings.routes);
    let mut changes = gateway.logins.brokers.mqtt_routes().fuse();
    if let Some(Some(present)) = changes.next().now_or_never() {
        routing::install_setting(&gateway, &present);
    }
    tasks.spawn(routing::follow(gateway.clone(), changes.boxed()));
    loop {
        let stream = socket.next().await;
        tasks.spawn(serve_device(gateway.clone(), stream));
    }
}

/// The handshakes are boxed, so that their memory is free while the device is idle.
async fn serve_device(gateway: Arc<Gateway>, stream: BoxStream) -> Option<()> {
    let peer = stream.peer_address().ok()?;
    let (stream, greeted) = Box::pin(greeting::greet(&gateway, stream, peer)).await?;
    Connection::new(gateway, peer, greeted).run(stream).await;
    Some(())
}
