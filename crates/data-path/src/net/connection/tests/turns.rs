//! How many bytes flooding connections move between two turns of another task.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use millrace_host::network::Stream;
use millrace_model::limits::{BUSY_BYTES, SEND_TURN_BYTES};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::*;

const CLIENTS: usize = 10;

/// A client whose requests have all arrived, and that takes each answer at once.
struct Flooding {
    requests: Bytes,
    /// The bytes of all clients, in both directions.
    moved: Arc<AtomicUsize>,
}

impl AsyncRead for Flooding {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let taken = self.requests.len().min(buffer.remaining());
        buffer.put_slice(&self.requests.split_to(taken));
        self.moved.fetch_add(taken, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Flooding {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.moved.fetch_add(bytes.len(), Ordering::Relaxed);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Stream for Flooding {
    fn peer_address(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

fn request(letter: u8, bytes: usize) -> Vec<u8> {
    [&u32::try_from(bytes).unwrap().to_be_bytes()[..], &vec![letter; bytes]].concat()
}

fn plenty_of_memory() -> ConnectionLimits {
    ConnectionLimits { waiting_memory: Budget::new(1 << 40), ..limits(LONG) }
}

/// Serves clients that each send `requests`. Returns the bytes that they move in each round of the thread.
async fn bytes_of_rounds(
    requests: Vec<u8>,
    limits: ConnectionLimits,
    stopping: CancellationToken,
) -> Vec<usize> {
    let requests = Bytes::from(requests);
    let moved = Arc::new(AtomicUsize::new(0));
    let connect = |_| {
        let stream = Box::new(Flooding { requests: requests.clone(), moved: moved.clone() });
        let service = Letters { begun: Arc::default(), gates: VecDeque::new() };
        let handle = ConnectionHandle::new(1);
        tokio::spawn(serve(
            stream,
            b"",
            Box::new(service),
            handle,
            limits.clone(),
            stopping.clone(),
        ))
    };
    let connections = Vec::from_iter((0..CLIENTS).map(connect));
    let count = async move {
        let mut rounds = Vec::new();
        while !connections.iter().all(tokio::task::JoinHandle::is_finished) {
            rounds.push(moved.swap(0, Ordering::Relaxed));
            tokio::task::yield_now().await;
        }
        rounds.push(moved.load(Ordering::Relaxed));
        rounds
    };
    tokio::spawn(count).await.unwrap()
}

/// The first round does not count: no connection is known to be busy before it. The count can come before
/// one round's turn and after the next one's, and then has both.
async fn most_of_a_round(requests: Vec<u8>, limits: ConnectionLimits) -> usize {
    let sent = CLIENTS * requests.len();
    let rounds = bytes_of_rounds(requests, limits, CancellationToken::new()).await;
    assert!(rounds.iter().sum::<usize>() >= sent);
    rounds.into_iter().skip(1).max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn flooding_producers_take_turns() {
    for request_bytes in [10_000, 100_000, 4_000_000] {
        let requests = request(b'n', request_bytes).repeat(4_000_000 / request_bytes);
        let most = most_of_a_round(requests, plenty_of_memory()).await;
        // A turn ends with the read that fills it.
        assert!(most <= 2 * 2 * BUSY_BYTES, "{most} bytes in requests of {request_bytes}");
    }
}

#[tokio::test(start_paused = true)]
async fn long_answers_take_turns() {
    let most = most_of_a_round(request(b'l', 1), plenty_of_memory()).await;
    assert!(most <= 2 * SEND_TURN_BYTES, "{most} bytes");
}

#[tokio::test(start_paused = true)]
async fn answers_that_are_each_shorter_than_a_turn_add_up() {
    let most = most_of_a_round(request(b'm', 1).repeat(50), plenty_of_memory()).await;
    assert!(most <= 2 * SEND_TURN_BYTES, "{most} bytes");
}

#[tokio::test(start_paused = true)]
async fn each_thread_gives_a_turn() {
    let limits = ConnectionLimits { busy_queue: BusyQueue::new(4), ..plenty_of_memory() };
    let most = most_of_a_round(request(b'n', 4_000_000), limits).await;
    assert!((4 * BUSY_BYTES..=8 * BUSY_BYTES).contains(&most), "{most} bytes");
}

#[tokio::test(start_paused = true)]
async fn connections_do_not_queue_while_memory_is_short() {
    let limits = plenty_of_memory();
    let mut taken = Reservation::empty(&limits.memory);
    taken.grow_to(limits.memory.limit() / 4 * 3);
    let most = most_of_a_round(request(b'n', 4_000_000), limits).await;
    assert!(most >= CLIENTS * BUSY_BYTES, "{most} bytes");
}

#[tokio::test(start_paused = true)]
async fn a_stop_ends_flooding_connections_after_their_turn() {
    let stopping = CancellationToken::new();
    stopping.cancel();
    let requests = request(b'n', 100_000).repeat(40);
    let moved: usize = bytes_of_rounds(requests, plenty_of_memory(), stopping).await.iter().sum();
    assert!(moved <= CLIENTS * 2 * BUSY_BYTES, "{moved} bytes");
}
