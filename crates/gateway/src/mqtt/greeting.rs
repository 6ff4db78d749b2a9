//! The start of a connection: TLS, WebSocket, CONNECT, the login, and the CONNACK that refuses.

use std::net::SocketAddr;

use millrace_host::{BoxStream, log_limited};
use millrace_model::Secret;
use tokio::io::AsyncReadExt;
use tokio::time::timeout_at;

use super::device::{Refusal, Subject};
use super::gateway::Gateway;
use super::identity::Identity;
use super::limits::{CONNECT_TIMEOUT, IDLE_READ_BYTES, MAX_CONNECT_BYTES};
use super::reason::Reason;
use super::stream::{hang_up, send};
use super::websocket;
use super::wire::{self, CONNECT, Connect, Extent, Reply, Version};
use crate::logins::{Caller, Credential, LoginError};

/// A device that has logged in, and has no CONNACK yet.
pub struct Greeted {
    pub version: Version,
    pub connect: Connect,
    pub caller: Caller,
    pub identity: Identity,
    /// What came behind the CONNECT.
    pub input: Vec<u8>,
}

/// What is known about a device before its CONNECT.
struct Arrival {
    peer: SocketAddr,
    /// The subject of its certificate.
    subject: Option<String>,
    is_proxied: bool,
}

/// Completes the handshakes and checks the login. `None` if the device is refused, late or gone.
pub async fn greet(
    gateway: &Gateway,
    mut stream: BoxStream,
    peer: SocketAddr,
) -> Option<(BoxStream, Greeted)> {
    let mut arrival = Arrival { peer, subject: None, is_proxied: false };
    if let Some(tls) = &gateway.tls {
        (stream, arrival.subject) = Box::pin(tls.encrypt_with_subject(stream)).await?;
    }
    let deadline = gateway.now() + CONNECT_TIMEOUT;
    let mut input = Vec::new();
    let mut extent = timeout_at(deadline, read_connect(&mut stream, &mut input)).await.ok()??;
    if input[0] == websocket::GET {
        let accepting = websocket::accept(stream, std::mem::take(&mut input), &gateway.origins);
        (stream, arrival.is_proxied) = timeout_at(deadline, accepting).await.ok()??;
        extent = timeout_at(deadline, read_connect(&mut stream, &mut input)).await.ok()??;
    }
    let (version, connect) = match extent {
        Ok(extent) => wire::connect(&input, extent),
        Err(reason) => (Version::V3, Err(reason)),
    };
    let reason = match connect {
        Ok(mut connect) => match log_in(gateway, &mut connect, &arrival).await {
            Ok(caller) => {
                input.drain(..extent.ok()?.bytes);
                let identity = Identity::new(&caller.principal, arrival.subject.as_deref());
                return Some((stream, Greeted { version, connect, caller, identity, input }));
            }
            // The logins count and log their own refusals.
            Err(LoginError::Refused) => Reason::BadLogin,
            Err(LoginError::Busy | LoginError::Unavailable(_)) => Reason::Unavailable,
            Err(_) => Reason::NotAuthorized,
        },
        Err(reason) => {
            gateway.note(Refusal { reason, subject: Subject::Connection }, peer, "");
            reason
        }
    };
    let mut output = Vec::new();
    Reply::RefuseConnect(reason).write(version, &mut output);
    if send(&mut stream, &output).await {
        hang_up(&mut stream).await;
    }
    None
}

async fn read_connect(
    stream: &mut BoxStream,
    input: &mut Vec<u8>,
) -> Option<Result<Extent, Reason>> {
    loop {
        input.reserve(IDLE_READ_BYTES);
        stream.read_buf(input).await.ok().filter(|bytes| *bytes > 0)?;
        if input[0] != CONNECT {
            return Some(Err(Reason::Malformed));
        }
        match wire::extent(input, MAX_CONNECT_BYTES) {
            Ok(Some(extent)) if extent.bytes <= input.len() => return Some(Ok(extent)),
            Ok(_) => {}
            Err(reason) => return Some(Err(reason)),
        }
    }
}

/// Version 5 allows a password without a name, which is taken as a token.
async fn log_in(
    gateway: &Gateway,
    connect: &mut Connect,
    Arrival { peer, subject, is_proxied }: &Arrival,
) -> Result<Caller, LoginError> {
    // Tasmota and others send a default login, which an open listener has no use for.
    let password = connect.password.take().filter(|_| gateway.logins.are_required());
    let password = password.map(|bytes| String::from_utf8(bytes.into()));
    let password = password.transpose().map_err(|_| LoginError::Refused)?.map(Secret::from);
    let credential = match (connect.user.take().filter(|user| !user.is_empty()), password) {
        (_, None) => {
            subject.as_ref().map_or(Credential::None, |subject| of_certificate(gateway, subject))
        }
        (None, Some(token)) => Credential::Token(token),
        (Some(user), Some(password)) => Credential::Password { user: user.to_string(), password },
    };
    let caller = gateway.logins.caller(credential, peer.ip(), *is_proxied)?;
    gateway.logins.session(&caller).await?;
    Ok(caller)
}

fn of_certificate(gateway: &Gateway, subject: &str) -> Credential {
    let credential = gateway.certificates.credential(subject);
    if credential.is_none() && gateway.logins.are_required() {
        log_limited!(
            info,
            "",
            ?subject,
            "an MQTT device has no password, and millrace.gateway.mqtt.certificate.logins has no \
             login for its certificate"
        );
    }
    credential.unwrap_or(Credential::None)
}
