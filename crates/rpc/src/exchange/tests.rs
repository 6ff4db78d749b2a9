//! An exchange between two nodes on the loopback interface.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Host, Tasks};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::*;
use crate::proto::transactions::{ExchangeRequest, ExchangeResponse};
use crate::{NodeIdentity, PeerListener, PeerServer};

const SERVER: BrokerId = BrokerId(1);
const LIMIT: Duration = Duration::from_secs(30);

/// The response to a request of this producer waits for [`Echo::release`].
const HELD: i64 = -1;

/// Returns a request's producer id as `started_ms`.
#[derive(Clone, Default)]
struct Echo {
    release: Arc<Notify>,
    stop: Arc<Notify>,
}

impl Exchange for Echo {
    type Request = ExchangeRequest;
    type Response = ExchangeResponse;

    const SERVICE: &str = "millrace.transactions.Transactions";
    const METHOD: &str = "Exchange";
    const PURPOSE: ChannelPurpose = ChannelPurpose::Transactions;
    const MAX_MESSAGE_BYTES: usize = 1024;
    const MAX_IN_FLIGHT: usize = 4;

    fn request_number(request: &mut ExchangeRequest) -> &mut u64 {
        &mut request.number
    }

    fn response_number(response: &mut ExchangeResponse) -> &mut u64 {
        &mut response.number
    }

    async fn respond(self, request: ExchangeRequest) -> ExchangeResponse {
        if request.producer_id == HELD {
            self.release.notified().await;
        }
        ExchangeResponse { started_ms: request.producer_id, ..ExchangeResponse::default() }
    }

    fn stopped(&self) -> BoxFuture<'static, ()> {
        let stop = self.stop.clone();
        Box::pin(async move { stop.notified().await })
    }
}

/// Accepts a call only after it has read a request.
#[derive(Clone)]
struct LateService;

impl StreamingService for LateService {
    const SERVICE: &str = Echo::SERVICE;
    const MAX_MESSAGE_BYTES: usize = Echo::MAX_MESSAGE_BYTES;

    async fn answer(self, mut call: IncomingCall) -> Result<OutgoingMessages, Status> {
        let number = call.messages.next::<ExchangeRequest>().await?.unwrap().number;
        let response = ExchangeResponse { number, ..ExchangeResponse::default() };
        Ok(Box::pin(stream::iter([encode_message(&response)])))
    }
}

/// Serves `routes` on one connection, and returns a client of that server.
async fn client_of(routes: Routes) -> ExchangeClient<Echo> {
    let tasks = Tasks::on(tokio::runtime::Handle::current());
    let host = Host::real(tasks.clone(), tasks.clone());
    let identity = |node| NodeIdentity {
        cluster_id: "c".into(),
        node,
        directory: Default::default(),
        incarnation: Default::default(),
    };
    let mut listener = host.network.listen("127.0.0.1", 0).await.unwrap();
    let port = listener.local_address().unwrap().port();
    let server = PeerServer::new(identity(SERVER), routes);
    host.tasks.spawn(async move { server.serve(listener.accept().await.unwrap(), &tasks).await });
    let channels = PeerChannels::new(identity(BrokerId(2)), host);
    channels.set_address(SERVER, PeerListener::Broker, "127.0.0.1", port);
    ExchangeClient::new(channels)
}

/// The number and the echo of the response.
async fn send(client: &ExchangeClient<Echo>, producer_id: i64) -> Option<(u64, i64)> {
    let request = ExchangeRequest { producer_id, ..ExchangeRequest::default() };
    let response = client.send(SERVER, request, |stream| drop(tokio::spawn(stream)));
    let response = timeout(LIMIT, response).await.unwrap()?;
    Some((response.number, response.started_ms))
}

#[tokio::test]
async fn a_request_leaves_before_the_call_is_accepted() {
    let client = client_of(streaming_routes(LateService)).await;
    assert_eq!(send(&client, 7).await, Some((1, 0)));
}

#[tokio::test]
async fn a_response_that_overtakes_another_reaches_its_own_caller() {
    let echo = Echo::default();
    let client = client_of(exchange_routes(echo.clone())).await;
    let overtaking = async {
        assert_eq!(send(&client, 7).await, Some((2, 7)));
        echo.release.notify_one();
    };
    let (held, ()) = futures::future::join(send(&client, HELD), overtaking).await;
    assert_eq!(held, Some((1, HELD)));
}

#[tokio::test]
async fn the_end_of_a_stream_fails_its_requests_and_the_next_request_opens_another() {
    let echo = Echo::default();
    let client = client_of(exchange_routes(echo.clone())).await;
    let stopping = async {
        assert_eq!(send(&client, 7).await, Some((2, 7)));
        echo.stop.notify_one();
    };
    let (held, ()) = futures::future::join(send(&client, HELD), stopping).await;
    assert_eq!(held, None);
    assert_eq!(send(&client, 8).await, Some((1, 8)));
}
