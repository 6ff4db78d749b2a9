//! Requests and answers as frames on a stream.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use millrace_host::Budget;
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::{decode_response_header, start_request};
use millrace_protocol::{Decode, EncodeError, Message, Reader, Writer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::ClientError;
use crate::memory::{MEMORY_PAUSE, OWN_ANSWER_BYTES, charged_bytes};

/// Largest answer this client accepts: the largest fetch that a broker allows, plus a margin.
const MAX_RESPONSE_BYTES: usize = 256 * 1024 * 1024;

pub(super) fn encode<R: Message>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: &str,
) -> Result<Bytes, ClientError> {
    RequestBody::of(request, version, 0).framed(correlation_id, client_id)
}

/// A request of any API, in one version.
pub(super) struct RequestBody<'a> {
    pub(super) api: ApiKey,
    pub(super) version: i16,
    name: &'static str,
    /// Bytes to reserve, since a buffer that grows is copied.
    room: usize,
    request: &'a dyn EncodedRequest,
}

trait EncodedRequest {
    fn write(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError>;
}

impl<R: Message> EncodedRequest for R {
    fn write(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {
        self.encode(writer, version)
    }
}

impl RequestBody<'_> {
    pub(super) fn of<R: Message>(request: &R, version: i16, room: usize) -> RequestBody<'_> {
        RequestBody { api: api_of::<R>(), version, name: R::NAME, room, request }
    }

    pub(super) fn framed(
        &self,
        correlation_id: i32,
        client_id: &str,
    ) -> Result<Bytes, ClientError> {
        let RequestBody { api, version, name, room, request } = *self;
        let codec = |error| codec_error(name, version, &error);
        let mut writer =
            start_request(api, version, correlation_id, Some(client_id)).map_err(codec)?;
        if room > 0 {
            let header = writer.into_bytes();
            writer = Writer::framed(header.len() + room);
            writer.put(&header[size_of::<i32>()..]);
        }
        request.write(&mut writer, version).map_err(|error| match error {
            EncodeError::FieldNotInVersion { field, .. } => {
                ClientError::too_old(format!("{field} in a {name}"))
            }
            error => codec(error),
        })?;
        Ok(writer.into_bytes())
    }
}

fn codec_error(message: &str, version: i16, error: &dyn Display) -> ClientError {
    ClientError::Codec(format!("{message} version {version}: {error}"))
}

pub(super) fn decode<A: for<'a> Decode<'a>>(
    frame: &Bytes,
    api: ApiKey,
    version: i16,
) -> Result<A, ClientError> {
    let codec = |error| codec_error(A::NAME, version, &error);
    let mut reader = Reader::of_frame(frame);
    decode_response_header(&mut reader, api, version).map_err(codec)?;
    A::decode(&mut reader, version).map_err(codec)
}

pub(super) fn api_of<R: Message>() -> ApiKey {
    ApiKey::try_from(R::API_KEY).expect("a request has an API key")
}

/// Writes a frame and flushes it, since TLS buffers.
pub(super) async fn write_frame(
    stream: &mut (impl AsyncWriteExt + Unpin),
    frame: &[u8],
) -> io::Result<()> {
    stream.write_all(frame).await?;
    stream.flush().await
}

pub(super) async fn read_frame(stream: &mut (impl AsyncReadExt + Unpin)) -> io::Result<Bytes> {
    read_frame_within(stream, None).await
}

/// Reads a frame once `memory` has room for it. The frame holds that room.
pub(super) async fn read_frame_within(
    stream: &mut (impl AsyncReadExt + Unpin),
    memory: Option<&Arc<Budget>>,
) -> io::Result<Bytes> {
    let announced = stream.read_i32().await?;
    let len = usize::try_from(announced).ok().filter(|len| *len <= MAX_RESPONSE_BYTES);
    let len = len.ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidData, describe_foreign_answer(announced))
    })?;
    if let Some(memory) = memory.filter(|_| len > OWN_ANSWER_BYTES) {
        let room = loop {
            match memory.admit(len) {
                Some(room) => break room,
                None => tokio::time::sleep(MEMORY_PAUSE).await,
            }
        };
        let mut frame = Vec::with_capacity(len);
        let mut rest = stream.take(len as u64);
        while frame.len() < len {
            if rest.read_buf(&mut frame).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        return Ok(charged_bytes(frame, room));
    }
    let mut frame = BytesMut::new();
    while frame.len() < len {
        // Memory is reserved as the frame arrives, so an announced length alone costs nothing.
        frame.reserve((len - frame.len()).min(1 << 20));
        let mut limited = stream.take((len - frame.len()) as u64);
        if limited.read_buf(&mut frame).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(frame.freeze())
}

/// Guesses which kind of server sent `announced` where Kafka's protocol has a frame's length.
fn describe_foreign_answer(announced: i32) -> String {
    match announced.to_be_bytes() {
        [b'H', b'T', b'T', b'P'] => "this is an HTTP port, where metrics or a web page may be; \
                                     connect to the port of a broker's listener"
            .to_owned(),
        // A TLS record: alert or handshake, version 3.x.
        [21 | 22, 3, _, _] => "this listener expects TLS, and the connection is a plain one; set \
             security.protocol to SSL or SASL_SSL"
            .to_owned(),
        _ => format!("an answer of {announced} bytes, which is not a Kafka response"),
    }
}
