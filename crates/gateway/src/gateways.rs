//! Opens the ports of the gateways that are on, and starts their tasks.

use std::sync::Arc;

use millrace_edge::{KafkaListener, Upstream};
use millrace_host::Host;

use crate::brokers::Brokers;
use crate::counters::Counters;
use crate::frame::Frame;
use crate::logins::Logins;
use crate::room::Room;
use crate::settings::{Listening, Settings};
use crate::socket::Socket;
use crate::{http, mqtt};

/// The gateways that serve.
pub struct Gateways {
    /// The HTTP gateway, if it is on.
    pub http: Option<Serving>,
    /// The MQTT gateway, if it is on.
    pub mqtt: Option<Serving>,
    /// The port of the schema registry, if it is on.
    pub schemas: Option<Serving>,
}

/// One gateway that serves.
pub struct Serving {
    /// Where it listens, with the port that the system chose.
    pub url: String,
    /// Its numbers.
    pub counters: Arc<Counters>,
}

impl Gateways {
    /// Opens the stores, which blocks, and binds the ports. Call it on the runtime of the host's
    /// `tasks`; the gateways serve until that runtime ends.
    ///
    /// # Errors
    /// A sentence for the operator, as when a port is taken or passwords would cross a network
    /// without TLS.
    pub async fn start(
        host: Host,
        mut settings: Settings,
        room: Room,
        listener: KafkaListener,
        brokers: Arc<dyn Brokers>,
    ) -> Result<Gateways, String> {
        let upstream = Arc::new(Upstream::open(&host, listener, &settings.trust)?);
        settings.fit_open_files(room.files);
        let opener = Opener { host, upstream, brokers, room };
        let mut gateways = Gateways { http: None, mqtt: None, schemas: None };
        if let Some((listening, settings)) = settings.http {
            let (frame, serving) =
                opener.open(listening, "millrace-gateway-http", http::REFUSAL).await?;
            opener.host.tasks.spawn(http::serve(frame, settings));
            gateways.http = Some(serving);
        }
        if let Some((listening, settings)) = settings.mqtt {
            let (frame, serving) = opener.open(listening, "millrace-gateway-mqtt", b"").await?;
            opener.host.tasks.spawn(mqtt::serve(frame, settings));
            gateways.mqtt = Some(serving);
        }
        if let Some((listening, settings)) = settings.schemas {
            let (frame, serving) =
                opener.open(listening, "millrace-gateway-schemas", http::REGISTRY_REFUSAL).await?;
            opener.host.tasks.spawn(http::serve_registry(frame, settings));
            gateways.schemas = Some(serving);
        }
        Ok(gateways)
    }
}

struct Opener {
    host: Host,
    upstream: Arc<Upstream>,
    brokers: Arc<dyn Brokers>,
    room: Room,
}

impl Opener {
    /// Without TLS, a connection above the limit is sent `refusal`.
    async fn open(
        &self,
        listening: Listening,
        client_id: &'static str,
        refusal: &'static [u8],
    ) -> Result<(Frame, Serving), String> {
        let Opener { host, upstream, brokers, room } = self;
        let Listening { port, max_connections } = listening;
        let tls = port.open_tls(host)?;
        let (listener, address) = port.bind(host, upstream.has_logins()).await?;
        let logins =
            Logins::start(host, upstream.clone(), brokers.clone(), room, client_id, tls.is_some());
        let counters = logins.counters.clone();
        let refusal = if tls.is_some() { b"" } else { refusal };
        let socket = Socket::new(listener, max_connections, refusal, logins.clone());
        Ok((Frame { socket, tls, logins }, Serving { url: port.url(address), counters }))
    }
}
