//! The login of a new connection. It holds one frame at a time and reads no byte beyond it, since
//! either Kafka's protocol or HTTP/2 may follow.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::{BoxStream, Reservation};
use millrace_model::limits::SMALL_LOGIN_FRAME_BYTES;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Authenticator;
use crate::listener::login::conversation::{LoggedIn, Login, Outcome};
use millrace_data_path::net::connection::CloseReason;

/// Answers frames until the client has logged in. The caller sets the time limit.
///
/// # Errors
/// If the login failed, which has been reported, or the connection broke.
pub async fn run(
    listener: &Arc<Authenticator>,
    stream: &mut BoxStream,
    address: SocketAddr,
) -> Result<LoggedIn, CloseReason> {
    let mut login = Login::new(listener.clone(), address, None);
    loop {
        let length = stream.read_u32().await.map_err(CloseReason::of_read)? as usize;
        if length > listener.policy().max_frame_bytes {
            login.fail(
                None,
                &format_args!(
                    "a frame of {length} bytes exceeds sasl.server.max.receive.size; check the \
                 client's security.protocol"
                ),
            );
            return Err(CloseReason::Unauthenticated);
        }
        let mut reservation = Reservation::empty(&listener.memory);
        if length > SMALL_LOGIN_FRAME_BYTES {
            if length > listener.memory.free() {
                login.fail(None, &"too many other logins are sending large frames");
                return Err(CloseReason::NoMemory);
            }
            reservation.grow_to(length);
        }
        let frame = read_exactly(stream, length).await.map_err(CloseReason::of_read)?;
        let (answer, outcome) = login.answer(frame).await;
        send(stream, &answer).await?;
        match outcome {
            Outcome::Continues => {}
            Outcome::Succeeded(logged_in) => return Ok(logged_in),
            Outcome::Failed => return Err(CloseReason::Unauthenticated),
        }
    }
}

/// Reads `length` bytes. Memory grows with the bytes that arrive.
pub async fn read_exactly(stream: &mut BoxStream, length: usize) -> io::Result<Bytes> {
    let mut bytes = Vec::new();
    stream.take(length as u64).read_to_end(&mut bytes).await?;
    if bytes.len() < length { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(bytes.into()) }
}

pub(crate) async fn send(stream: &mut BoxStream, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}
