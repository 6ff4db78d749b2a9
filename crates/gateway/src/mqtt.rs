//! The MQTT gateway: devices publish by MQTT 3.1.1 or 5, and their messages become records.
//!
//! `greeting` reads the CONNECT and logs in. Then `connection` runs: `inbox` cuts packets within the
//! memory budget, `wire` decodes them, the pure `device` and its `window` decide, and `courier` hands
//! messages to the user's producer. The rules and limits are in `MQTT.md` beside the crate.

mod budget;
mod client_ids;
mod connection;
mod courier;
mod device;
mod gateway;
mod greeting;
mod inbox;
mod limits;
mod message;
mod reason;
mod routes;
#[cfg(test)]
mod tests;
mod window;
mod wire;

use std::sync::Arc;

use millrace_edge::PortTls;
use millrace_host::BoxStream;
use millrace_host::tls::Lookup;
use tokio::sync::Semaphore;

use crate::frame::Frame;
use crate::values::{given, number};
use budget::Budget;
use connection::Connection;
use gateway::Gateway;
use limits::{DEFAULT_PACKET_BYTES, MAX_DELAYED_WILLS, MAX_LONE_WRITES, MAX_PACKET_BYTES};
use routes::{ROUTES, Routes};

/// The settings that begin with `millrace.gateway.mqtt.`, but for those of the port.
pub struct Settings {
    routes: Routes,
    max_packet_bytes: usize,
}

impl Settings {
    /// The error is a sentence for the operator.
    pub fn read(lookup: Lookup<'_>) -> Result<Settings, String> {
        let name = "millrace.gateway.mqtt.max.packet.bytes";
        let max_packet_bytes = number(lookup, name, DEFAULT_PACKET_BYTES)?;
        if max_packet_bytes > MAX_PACKET_BYTES {
            return Err(format!("{name} is {max_packet_bytes}; write at most {MAX_PACKET_BYTES}."));
        }
        let routes = Routes::parse(given(lookup, ROUTES).unwrap_or_default())?;
        Ok(Settings { routes, max_packet_bytes })
    }
}

/// Serves the port for ever.
pub async fn serve(frame: Frame, settings: Settings) {
    let Frame { mut socket, tls, logins } = frame;
    let tasks = logins.host.tasks.clone();
    let budget = Budget::new(logins.room.writer_bytes, settings.max_packet_bytes);
    let gateway = Arc::new(Gateway {
        logins,
        routes: Arc::new(settings.routes),
        max_packet_bytes: settings.max_packet_bytes,
        client_ids: Arc::default(),
        budget,
        lone_writes: Semaphore::new(MAX_LONE_WRITES),
        delayed_wills: Semaphore::new(MAX_DELAYED_WILLS),
    });
    loop {
        let stream = socket.next().await;
        tasks.spawn(serve_device(gateway.clone(), tls.clone(), stream));
    }
}

/// The handshakes are boxed, so that their memory is free while the device is idle.
async fn serve_device(
    gateway: Arc<Gateway>,
    tls: Option<PortTls>,
    mut stream: BoxStream,
) -> Option<()> {
    let peer = stream.peer_address().ok()?;
    if let Some(tls) = tls {
        stream = Box::pin(tls.encrypt(stream)).await?;
    }
    let greeted = Box::pin(greeting::greet(&gateway, &mut stream, peer)).await?;
    Connection::new(gateway, peer, greeted).run(stream).await;
    Some(())
}
