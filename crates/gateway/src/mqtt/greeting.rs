//! The start of a connection: CONNECT, the login, and the CONNACK that refuses.

use std::net::SocketAddr;

use millrace_host::BoxStream;
use millrace_model::Secret;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::device::Refusal;
use super::gateway::Gateway;
use super::limits::{CONNECT_TIMEOUT, IDLE_READ_BYTES, LINGER, MAX_CONNECT_BYTES, REPLY_TIMEOUT};
use super::reason::Reason;
use super::wire::{self, CONNECT, Connect, Extent, Reply, Version};
use crate::logins::{Caller, Credential, LoginError};

/// A device that has logged in, and has no CONNACK yet.
pub struct Greeted {
    pub version: Version,
    pub connect: Connect,
    pub caller: Caller,
    /// What came behind the CONNECT.
    pub input: Vec<u8>,
}

/// Reads the CONNECT and checks its login. `None` if the device is refused, late or gone.
pub async fn greet(gateway: &Gateway, stream: &mut BoxStream, peer: SocketAddr) -> Option<Greeted> {
    let mut input = Vec::new();
    let extent = timeout(CONNECT_TIMEOUT, read_connect(stream, &mut input)).await.ok()??;
    let (version, connect) = match extent {
        Ok(extent) => wire::connect(&input, extent),
        Err(reason) => (Version::V3, Err(reason)),
    };
    let connect = connect.and_then(|connect| match &connect.will {
        Some(will) if gateway.routes.topic_of(&will.name).is_none() => Err(Reason::NoRoute),
        _ => Ok(connect),
    });
    let reason = match connect {
        Ok(mut connect) => match log_in(gateway, &mut connect, peer).await {
            Ok(caller) => {
                input.drain(..extent.ok()?.bytes);
                return Some(Greeted { version, connect, caller, input });
            }
            // The logins count and log their own refusals.
            Err(LoginError::Refused) => Reason::BadLogin,
            Err(LoginError::Busy | LoginError::Unavailable(_)) => Reason::Unavailable,
            Err(_) => Reason::NotAuthorized,
        },
        Err(reason) => {
            gateway.note(Refusal { reason, name: None }, peer, "");
            reason
        }
    };
    let mut output = Vec::new();
    Reply::RefuseConnect(reason).write(version, &mut output);
    if send(stream, &output).await {
        hang_up(stream).await;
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
    peer: SocketAddr,
) -> Result<Caller, LoginError> {
    let password = connect.password.take().map(|bytes| String::from_utf8(bytes.into()));
    let password = password.transpose().map_err(|_| LoginError::Refused)?.map(Secret::from);
    let credential = match (connect.user.take().filter(|user| !user.is_empty()), password) {
        (_, None) => Credential::None,
        (None, Some(token)) => Credential::Token(token),
        (Some(user), Some(password)) => Credential::Password { user: user.to_string(), password },
    };
    let caller = gateway.logins.caller(credential, peer.ip(), false)?;
    gateway.logins.session(&caller).await?;
    Ok(caller)
}

/// Returns whether the device took the bytes in time.
pub async fn send(stream: &mut BoxStream, bytes: &[u8]) -> bool {
    let write = async {
        stream.write_all(bytes).await?;
        stream.flush().await
    };
    matches!(timeout(REPLY_TIMEOUT, write).await, Ok(Ok(())))
}

/// Ends the connection. Closing a socket with unread bytes resets it, and the device could miss the last
/// reply; so its bytes are read and dropped for a moment.
pub async fn hang_up(stream: &mut BoxStream) {
    let linger = async {
        stream.shutdown().await?;
        tokio::io::copy(stream, &mut tokio::io::sink()).await
    };
    drop(timeout(LINGER, linger).await);
}
