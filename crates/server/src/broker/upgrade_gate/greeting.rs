//! How nodes learn each other's version before they start: by Kafka's ApiVersions, which every release serves
//! without a login.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use millrace_config::Config;
use millrace_host::{BoxStream, Host};
use millrace_metadata::OLDEST_LEVEL;
use millrace_metadata::feature_names::RECORDS;
use millrace_model::NodeAddress;
use millrace_model::limits::SMALL_LOGIN_FRAME_BYTES;
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::{
    decode_request_header, decode_response_header, response_frame, start_request,
};
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::api_versions_response::ApiVersionsResponse;
use millrace_protocol::{Decode, Message, Reader, report};
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use crate::api::api_versions;
use crate::listener::login::Security;
use crate::listener::login::first_login::{read_exactly, send};
use crate::listener::{ACCEPT_RETRY, BoundListener};

/// The first version of ApiVersions that has features.
const VERSION: i16 = 3;

/// The time for one greeting, with its connection and TLS handshake.
const TIME_LIMIT: Duration = Duration::from_secs(3);

/// The number of connections that a waiting controller serves at once.
const MOST_CONNECTIONS: usize = 256;

/// What a node says about its version and its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    /// The cluster has reached [`OLDEST_LEVEL`], whichever version the node runs.
    Finalized,
    /// The node runs this version or a later one.
    New,
    /// The node runs an older version, and its cluster is below [`OLDEST_LEVEL`].
    Old,
}

/// Greets the node at `place`, with the TLS settings of this node's listener `tls_of`, or without TLS.
///
/// # Errors
/// If the node does not respond, or is an old one that has not loaded its metadata yet.
pub(super) async fn ask(
    host: &Host,
    security: &Security,
    place: &NodeAddress,
    tls_of: Option<&str>,
) -> io::Result<Release> {
    host.network.look_up(&place.host).await?;
    let asking = async {
        let mut stream = host.network.connect(&place.host, place.port).await?;
        if let Some(listener) = tls_of {
            stream = security.tls.connect(listener, stream, &place.host).await?;
        }
        send(&mut stream, &request()).await?;
        read_frame(&mut stream).await
    };
    let frame = timeout(TIME_LIMIT, asking).await??;
    let mut reader = Reader::of_frame(&frame);
    let header = decode_response_header(&mut reader, ApiKey::ApiVersions, VERSION);
    let response = header.and_then(|_| ApiVersionsResponse::decode(&mut reader, VERSION));
    let release = release_of(&response.map_err(io::Error::other)?);
    release.ok_or_else(|| io::Error::other("the node has not loaded its metadata yet"))
}

fn request() -> Bytes {
    let request = ApiVersionsRequest {
        client_software_name: "millrace".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        // Only with this field does a node name its level.
        unknown_tagged_fields: report::question(),
        ..Default::default()
    };
    let writer = start_request(ApiKey::ApiVersions, VERSION, 0, None);
    let mut writer = writer.expect("there is no client id");
    request.encode(&mut writer, VERSION).expect("the request has this version");
    writer.into_bytes()
}

fn release_of(response: &ApiVersionsResponse) -> Option<Release> {
    let mut finalized = response.finalized_features.iter();
    let mut supported = response.supported_features.iter();
    if finalized.any(|level| level.name == RECORDS && level.max_version_level >= OLDEST_LEVEL) {
        Some(Release::Finalized)
    } else if supported.any(|range| range.name == RECORDS && range.min_version >= OLDEST_LEVEL) {
        Some(Release::New)
    } else {
        (!response.finalized_features.is_empty()).then_some(Release::Old)
    }
}

/// Binds this node's controller listeners, if it has any.
pub(super) async fn bind(config: &Config, host: &Host) -> Result<Vec<BoundListener>, String> {
    let mut bound = Vec::new();
    for at in config.listeners.iter().filter(|at| config.is_controller_listener(&at.name)) {
        bound.push(BoundListener::bind(host, &host.control, &at.name, &at.host, at.port).await?);
    }
    Ok(bound)
}

/// Responds to the greetings of other nodes, and closes all other connections.
pub(super) async fn respond(
    config: &Config,
    security: &Security,
    listeners: Vec<BoundListener>,
) -> Infallible {
    let accepted = listeners.into_iter().map(|listener| {
        Box::pin(stream::unfold(listener, |mut listener| async move {
            let accepted = listener.socket.accept().await;
            if accepted.is_err() {
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
            Some(((listener.name.clone(), accepted), listener))
        }))
    });
    let serving = stream::select_all(accepted).for_each_concurrent(
        MOST_CONNECTIONS,
        |(listener, accepted)| async move {
            let responding = async {
                let mut stream = accepted?;
                if config.protocol(&listener).has_tls() {
                    (stream, _) = security.tls.accept(&listener, stream).await?;
                }
                respond_once(&mut stream).await
            };
            let outcome = timeout(TIME_LIMIT, responding).await;
            tracing::debug!(?outcome, "a connection has ended before the start");
        },
    );
    serving.await;
    std::future::pending().await
}

async fn respond_once(stream: &mut BoxStream) -> io::Result<()> {
    let frame = read_frame(stream).await?;
    let header = decode_request_header(&mut Reader::of_frame(&frame)).map_err(io::Error::other)?;
    if (header.api_key, header.api_version) != (ApiKey::ApiVersions, VERSION) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let supported_features = api_versions::supported(VERSION, true);
    let response = ApiVersionsResponse { supported_features, ..Default::default() };
    let frame = response_frame(ApiKey::ApiVersions, VERSION, header.correlation_id, &response);
    send(stream, &frame.map_err(io::Error::other)?).await
}

async fn read_frame(stream: &mut BoxStream) -> io::Result<Bytes> {
    let length = stream.read_u32().await? as usize;
    if length > SMALL_LOGIN_FRAME_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    read_exactly(stream, length).await
}
