//! Order, barriers and ends of a connection, with a service that does what its request says.

use std::sync::Mutex;

use bytes::{Bytes, BytesMut};
use millrace_host::Network;
use millrace_host::network::RealNetwork;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

use super::*;

mod turns;

/// More than sockets take while the client reads nothing.
const LONG_ANSWER_BYTES: usize = 64 << 20;

/// A request begins with a letter: `p` overlaps and waits to be released, `f` is a fetch that does so, `b` is a barrier, `n` has no
/// answer, `c` closes, `l` has a long answer, `m` one of 300 kB, anything else is malformed. Notes what it was told to
/// begin.
struct Letters {
    begun: Arc<Mutex<Vec<u8>>>,
    gates: VecDeque<oneshot::Receiver<()>>,
}

impl RequestService for Letters {
    fn begin(&mut self, frame: BytesMut) -> Result<DispatchedRequest, RequestError> {
        let letter = frame[0];
        let begun = self.begun.clone();
        let reply = vec![Bytes::from_static(b"<").into(), frame.freeze().slice(..1).into()];
        match letter {
            b'p' | b'f' => {
                begun.lock().unwrap().push(letter);
                let gate = self.gates.pop_front();
                Ok(DispatchedRequest::Pipelined(Box::pin(async move {
                    if let Some(gate) = gate {
                        let _ = gate.await;
                    }
                    Ok(Reply::Segments(reply))
                })))
            }
            b'b' => Ok(DispatchedRequest::Barrier(Box::pin(async move {
                begun.lock().unwrap().push(letter);
                Ok(Reply::Segments(reply))
            }))),
            b'l' => Ok(DispatchedRequest::Pipelined(Box::pin(async {
                Ok(Reply::Segments(vec![Bytes::from(vec![0; LONG_ANSWER_BYTES]).into()]))
            }))),
            b'm' => Ok(DispatchedRequest::Pipelined(Box::pin(async {
                Ok(Reply::Segments(vec![Bytes::from(vec![0; 300_000]).into()]))
            }))),
            b'n' => Ok(DispatchedRequest::Pipelined(Box::pin(async { Ok(Reply::Nothing) }))),
            b'c' => Ok(DispatchedRequest::Pipelined(Box::pin(async { Ok(Reply::Close) }))),
            _ => Err(RequestError::Malformed("no letter".to_owned())),
        }
    }

    fn is_latest_a_fetch(&self) -> bool {
        self.begun.lock().unwrap().last() == Some(&b'f')
    }
}

fn limits(max_idle: Duration) -> ConnectionLimits {
    ConnectionLimits {
        max_frame_bytes: 100 << 20,
        max_idle: Some(max_idle),
        clock: millrace_host::Clock::real(),
        own_bytes: millrace_model::limits::OWN_BYTES,
        memory: Budget::new(1 << 30),
        records_memory: Budget::new(1 << 20),
        waiting_memory: Budget::new(1 << 20),
        answer_files: HeldFiles::new(10),
        evicted: CancellationToken::new(),
        reading: Arc::default(),
        busy_queue: BusyQueue::new(1),
        tasks: Tasks::on(tokio::runtime::Handle::current()),
    }
}

struct Client {
    stream: BoxStream,
    begun: Arc<Mutex<Vec<u8>>>,
    server: tokio::task::JoinHandle<CloseReason>,
    stopping: CancellationToken,
    handle: ConnectionHandle,
}

impl Client {
    async fn connect(gates: Vec<oneshot::Receiver<()>>, max_idle: Duration) -> Client {
        let mut listener = RealNetwork.listen("127.0.0.1", 0).await.unwrap();
        let port = listener.local_address().unwrap().port();
        let stream = RealNetwork.connect("127.0.0.1", port).await.unwrap();
        let accepted = listener.accept().await.unwrap();
        let begun = Arc::new(Mutex::new(Vec::new()));
        let service = Letters { begun: begun.clone(), gates: gates.into() };
        let limits = limits(max_idle);
        let stopping = CancellationToken::new();
        let handle = ConnectionHandle::new(1);
        let serving =
            serve(accepted, b"", Box::new(service), handle.clone(), limits, stopping.clone());
        let server = tokio::spawn(async { serving.await.reason });
        Client { stream, begun, server, stopping, handle }
    }

    async fn send(&mut self, letters: &str) {
        for letter in letters.bytes() {
            self.stream.write_all(&[0, 0, 0, 1, letter]).await.unwrap();
        }
    }

    async fn expect(&mut self, answers: &str) {
        let mut received = vec![0; answers.len()];
        self.stream.read_exact(&mut received).await.unwrap();
        assert_eq!(String::from_utf8(received).unwrap(), answers);
    }

    fn begun(&self) -> String {
        String::from_utf8(self.begun.lock().unwrap().clone()).unwrap()
    }

    async fn until_begun(&self, letters: &str) {
        while self.begun() != letters {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

const LONG: Duration = Duration::from_secs(600);

#[tokio::test]
async fn overlapping_requests_begin_at_once_and_are_answered_in_order() {
    let (first, first_gate) = oneshot::channel();
    let (second, second_gate) = oneshot::channel();
    let mut client = Client::connect(vec![first_gate, second_gate], LONG).await;
    client.send("ppp").await;
    client.until_begun("ppp").await;
    second.send(()).unwrap();
    first.send(()).unwrap();
    client.expect("<p<p<p").await;
}

#[tokio::test]
async fn a_barrier_waits_for_what_came_before_it() {
    let (first, first_gate) = oneshot::channel();
    let mut client = Client::connect(vec![first_gate], LONG).await;
    client.send("pbp").await;
    client.until_begun("p").await;
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(client.begun(), "p");
    first.send(()).unwrap();
    client.expect("<p<b<p").await;
    assert_eq!(client.begun(), "pbp");
}

#[tokio::test]
async fn a_flood_of_requests_is_bounded_and_answered() {
    let (first, first_gate) = oneshot::channel();
    let mut client = Client::connect(vec![first_gate], LONG).await;
    client.send(&"p".repeat(3 * MAX_REQUESTS_IN_FLIGHT)).await;
    client.until_begun(&"p".repeat(MAX_REQUESTS_IN_FLIGHT)).await;
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(client.begun().len(), MAX_REQUESTS_IN_FLIGHT);
    first.send(()).unwrap();
    client.expect(&"<p".repeat(3 * MAX_REQUESTS_IN_FLIGHT)).await;
}

#[tokio::test]
async fn large_requests_wait_in_the_socket_and_an_oversized_one_runs_alone() {
    let (first, first_gate) = oneshot::channel();
    let client = Client::connect(vec![first_gate], LONG).await;
    let (mut answers, mut requests) = tokio::io::split(client.stream);
    let half = MAX_REQUEST_BYTES_OF_A_CONNECTION / 2;
    let sending = tokio::spawn(async move {
        for bytes in [half, half, half, 3 * half] {
            requests.write_u32(bytes.try_into().unwrap()).await.unwrap();
            requests.write_all(&vec![b'p'; bytes]).await.unwrap();
        }
    });
    let begun = || client.begun.lock().unwrap().len();
    while begun() < 2 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    // Gives the server time to read too much. The test also passes if that takes longer.
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(begun(), 2);
    first.send(()).unwrap();
    let mut received = [0; 8];
    answers.read_exact(&mut received).await.unwrap();
    assert_eq!(&received, b"<p<p<p<p");
    sending.await.unwrap();
}

#[tokio::test]
async fn a_client_that_leaves_within_a_large_request_behind_a_fetch_is_noticed() {
    let (_never, gate) = oneshot::channel();
    let mut client = Client::connect(vec![gate], LONG).await;
    client.send("f").await;
    let length = 2 * MAX_REQUEST_BYTES_OF_A_CONNECTION;
    client.stream.write_u32(length.try_into().unwrap()).await.unwrap();
    drop(client.stream);
    let ended = tokio::time::timeout(Duration::from_secs(20), client.server).await;
    assert!(matches!(ended.expect("the connection ends").unwrap(), CloseReason::ByClient));
}

#[tokio::test]
async fn unanswered_requests_and_their_failure() {
    let mut client = Client::connect(Vec::new(), LONG).await;
    client.send("npc").await;
    client.expect("<p").await;
    assert!(matches!(client.server.await.unwrap(), CloseReason::Unanswerable));
}

#[tokio::test]
async fn what_is_no_request_ends_the_connection() {
    let mut client = Client::connect(Vec::new(), LONG).await;
    client.send("x").await;
    assert!(matches!(client.server.await.unwrap(), CloseReason::Request(_)));

    let mut client = Client::connect(Vec::new(), LONG).await;
    client.stream.write_all(&i32::MAX.to_be_bytes()).await.unwrap();
    assert!(matches!(client.server.await.unwrap(), CloseReason::Frames(_)));
}

#[tokio::test]
async fn requests_before_a_refused_one_are_answered() {
    let (first, first_gate) = oneshot::channel();
    let mut client = Client::connect(vec![first_gate], LONG).await;
    client.send("p").await;
    client.until_begun("p").await;
    client.stream.write_all(&i32::MAX.to_be_bytes()).await.unwrap();
    // Gives the server time to refuse the frame. The test also passes if that takes longer.
    tokio::time::sleep(Duration::from_millis(20)).await;
    first.send(()).unwrap();
    client.expect("<p").await;
    assert!(matches!(client.server.await.unwrap(), CloseReason::Frames(_)));
}

#[tokio::test]
async fn an_idle_connection_ends() {
    let mut client = Client::connect(Vec::new(), Duration::from_millis(50)).await;
    client.stream.write_all(&[0, 0]).await.unwrap();
    assert!(matches!(client.server.await.unwrap(), CloseReason::Idle));
}

#[tokio::test]
async fn a_client_that_takes_nothing_of_its_answer_is_idle() {
    let mut client = Client::connect(Vec::new(), Duration::from_millis(300)).await;
    client.send("l").await;
    let ended = tokio::time::timeout(Duration::from_secs(20), client.server).await;
    assert!(matches!(ended.expect("the connection ends").unwrap(), CloseReason::Write(_)));
}

#[tokio::test]
async fn a_stop_answers_what_was_begun() {
    let (first, first_gate) = oneshot::channel();
    let mut client = Client::connect(vec![first_gate], LONG).await;
    client.send("p").await;
    client.until_begun("p").await;
    client.stopping.cancel();
    first.send(()).unwrap();
    client.expect("<p").await;
    assert!(matches!(client.server.await.unwrap(), CloseReason::ByClient));
}

#[tokio::test]
async fn a_stop_leaves_the_fetches_behind_the_last_write_unanswered() {
    let (releases, gates): (Vec<_>, Vec<_>) = (0..3).map(|_| oneshot::channel()).unzip();
    let mut client = Client::connect(gates, LONG).await;
    client.send("fpf").await;
    client.until_begun("fpf").await;
    client.stopping.cancel();
    // The connection's task runs on this thread, and sees the stop before any answer.
    tokio::task::yield_now().await;
    drop(releases);
    let mut answers = String::new();
    client.stream.read_to_string(&mut answers).await.unwrap();
    assert_eq!(answers, "<f<p");
}

#[tokio::test]
async fn a_muted_connection_answers_what_has_begun_and_begins_nothing() {
    let (release, gate) = oneshot::channel();
    let mut client = Client::connect(vec![gate], LONG).await;
    client.send("p").await;
    client.until_begun("p").await;
    client.handle.mute_until(Instant::now() + LONG / 2);
    client.send("b").await;
    release.send(()).unwrap();
    client.expect("<p").await;
    tokio::time::pause();
    tokio::time::sleep(LONG / 4).await;
    assert_eq!(client.begun(), "p");
    tokio::time::advance(LONG / 4).await;
    tokio::time::resume();
    client.expect("<b").await;
}

#[tokio::test]
async fn a_handle_closes_its_connection_and_sees_the_client_leave() {
    let mut client = Client::connect(Vec::new(), LONG).await;
    client.send("b").await;
    client.expect("<b").await;
    assert!(!client.handle.is_closed());
    client.handle.close();
    assert!(matches!(client.server.await.unwrap(), CloseReason::ByBroker));

    let client = Client::connect(Vec::new(), LONG).await;
    drop(client.stream);
    client.server.await.unwrap();
    assert!(client.handle.is_closed());
}
