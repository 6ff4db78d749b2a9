//! Connections with one request at a time, which the network may deliver late.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use millrace_client::ClientError;
use millrace_host::network::BoxStream;
use millrace_model::ErrorCode;
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::{decode_response_header, start_request};
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::{Decode, Message, Reader};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use crate::book::transactions::Place;
use crate::cluster::{CLIENT_PORT, broker_name};
use crate::workload::Client;

/// `request.timeout.ms`: the client then closes the connection and tries again.
pub const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// `retry.backoff.ms`.
pub const BACKOFF: Duration = Duration::from_millis(25);
/// How long a client tries one request.
const PATIENCE: Duration = Duration::from_millis(1500);

/// The outcome of a request.
pub type TxnResponse<T = ()> = Result<T, ErrorCode>;

/// What becomes of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Delivery {
    /// The request is sent at once.
    #[default]
    Prompt,
    /// The request is held up on its connection. The client sends it again on a new one.
    Twice,
    /// The request is held up on its connection. The client gives it up.
    Abandoned,
}

/// The connections of one client, one for each partition.
pub struct Wire {
    client: Client,
    name: &'static str,
    streams: BTreeMap<Place, BoxStream>,
    late: Vec<(BoxStream, Bytes)>,
}

/// To which partition's leader a request goes, in which version, and how.
pub type Route = (Place, i16, Delivery);

impl Wire {
    /// `name` is the client id.
    pub fn new(client: &Client, name: &'static str) -> Wire {
        Wire { client: client.clone(), name, streams: BTreeMap::new(), late: Vec::new() }
    }

    /// Asks the leader of a partition until `code` finds no error that a retry may mend. Only a
    /// request on a connection that has been used can be held up.
    pub async fn ask<R: for<'a> Decode<'a>>(
        &mut self,
        (place, version, delivery): Route,
        request: &impl Message,
        code: fn(&R) -> i16,
    ) -> TxnResponse<R> {
        if delivery != Delivery::Prompt
            && let Some(stream) = self.streams.remove(&place)
        {
            self.late.push((stream, self.frame(version, request)));
            if delivery == Delivery::Abandoned {
                return Err(ErrorCode::RequestTimedOut);
            }
        }
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            let leader = self.client.book.open().transactions.leaders[&place].broker;
            if let Some(response) = self.ask_once(place, leader, version, request).await {
                match ErrorCode::from_code(code(&response)).expect("brokers send known codes") {
                    ErrorCode::None => return Ok(response),
                    error if is_retriable(error) => self.close(place),
                    error => return Err(error),
                }
            }
            sleep(BACKOFF).await;
        }
        Err(ErrorCode::RequestTimedOut)
    }

    /// Asks on the partition's connection; a new one goes to `broker`. `None` if it fails.
    pub async fn ask_once<R: for<'a> Decode<'a>>(
        &mut self,
        place: Place,
        broker: i32,
        version: i16,
        request: &impl Message,
    ) -> Option<R> {
        let frame = self.frame(version, request);
        let answer =
            timeout(REQUEST_TIMEOUT, self.exchange(place, broker, frame)).await.ok()?.ok()?;
        let mut reader = Reader::of_frame(&answer);
        decode_response_header(&mut reader, key_of::<R>(), version)
            .expect("an answer has a header");
        Some(R::decode(&mut reader, version).expect("an answer can be decoded"))
    }

    /// Closes the connection for a partition.
    pub fn close(&mut self, place: Place) {
        self.streams.remove(&place);
    }

    /// The requests that were held up arrive. The ends of their connections arrive later still.
    pub fn deliver_late_requests(&mut self) {
        for (mut stream, frame) in self.late.drain(..) {
            self.client.host.tasks.spawn(async move {
                if stream.write_all(&frame).await.is_ok() {
                    let _ = timeout(PATIENCE, stream.read_i32()).await;
                }
            });
        }
    }

    fn frame<M: Message>(&self, version: i16, request: &M) -> Bytes {
        let mut writer =
            start_request(key_of::<M>(), version, 0, Some(self.name)).expect("it is short");
        request.encode(&mut writer, version).expect("the request fits its version");
        writer.into_bytes()
    }

    async fn exchange(&mut self, place: Place, broker: i32, frame: Bytes) -> io::Result<Bytes> {
        let mut stream = match self.streams.remove(&place) {
            Some(stream) => stream,
            None => self.connect(broker).await?,
        };
        let answer = round_trip(&mut stream, &frame).await?;
        self.streams.insert(place, stream);
        Ok(answer)
    }

    /// Opens a connection as Java's client, which this one imitates.
    async fn connect(&mut self, broker: i32) -> io::Result<BoxStream> {
        let hello = ApiVersionsRequest {
            client_software_name: "apache-kafka-java".into(),
            client_software_version: "3.9".into(),
            ..Default::default()
        };
        let hello = self.frame(3, &hello);
        let mut stream =
            self.client.host.network.connect(&broker_name(broker), CLIENT_PORT).await?;
        round_trip(&mut stream, &hello).await?;
        Ok(stream)
    }
}

async fn round_trip(stream: &mut BoxStream, frame: &[u8]) -> io::Result<Bytes> {
    stream.write_all(frame).await?;
    let mut answer = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut answer).await?;
    Ok(answer.into())
}

/// Whether clients send a request again after this error.
pub fn is_retriable(error: ErrorCode) -> bool {
    error == ErrorCode::ConcurrentTransactions
        || ClientError::check(error.code(), None).is_err_and(|error| error.is_retriable())
}

fn key_of<M: Message>() -> ApiKey {
    ApiKey::try_from(M::API_KEY).expect("the message belongs to an API")
}
