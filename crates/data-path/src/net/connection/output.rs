//! Writes answers piece by piece, without joining the pieces.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::mem::{replace, take};
use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, Bytes};
use millrace_host::BoxStream;
use millrace_host::pace::{ReadingPace, Tolerance};
use millrace_model::limits::{
    MAX_SOCKET_SLICES, RECORDS_HOLD_LIMIT, SEND_TURN_BYTES, STALLED_ANSWER_BYTES,
    UNCOUNTED_ANSWER_WAIT,
};
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use super::busy_queue::Direction;
use super::pieces::ResponsePieces;
use super::records::ResponseRecords;
use super::{CloseReason, ConnectionLimits, RequestError};

/// How often the client's pace is checked while its answer holds no records in memory.
const PACE_INTERVAL: Duration = Duration::from_secs(2);

/// A piece of an answer.
pub enum ResponseSegment {
    /// Bytes that stay in memory until they are sent.
    Bytes(Bytes),
    /// Records, which stay in memory unless the client stalls.
    Records(ResponseRecords),
    /// Bytes that are made while they are sent.
    Pieces(ResponsePieces),
}

impl From<Bytes> for ResponseSegment {
    fn from(bytes: Bytes) -> ResponseSegment {
        ResponseSegment::Bytes(bytes)
    }
}

impl ResponseSegment {
    /// Bytes that have not been sent.
    pub fn len(&self) -> usize {
        match self {
            ResponseSegment::Bytes(bytes) => bytes.len(),
            ResponseSegment::Records(records) => records.len(),
            ResponseSegment::Pieces(pieces) => pieces.len(),
        }
    }

    /// Whether everything has been sent.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn advance(&mut self, written: usize) {
        match self {
            ResponseSegment::Bytes(bytes) => bytes.advance(written),
            ResponseSegment::Records(records) => records.advance(written),
            ResponseSegment::Pieces(pieces) => pieces.advance(written),
        }
    }

    fn is_cold(&self) -> bool {
        matches!(self, ResponseSegment::Records(records) if records.is_cold())
    }

    fn can_release(&self) -> bool {
        matches!(self, ResponseSegment::Records(records) if records.can_release())
    }
}

/// Writes all of `segments`, and meanwhile counts their bytes other than records as waiting.
///
/// # Errors
/// Those of [`write_segments`]; [`RequestError::NoRoom`] if the budget has no room for the bytes, and the
/// client does not take them at once.
pub async fn write_counted(
    stream: &mut BoxStream,
    segments: VecDeque<ResponseSegment>,
    pace: &mut ReadingPace,
    limits: &ConnectionLimits,
) -> Result<(), CloseReason> {
    let plain = segments.iter().filter(|segment| matches!(segment, ResponseSegment::Bytes(_)));
    let bytes: usize = plain.map(ResponseSegment::len).sum();
    let held = (bytes > limits.own_bytes).then(|| limits.waiting_memory.admit(bytes));
    if let Some(None) = held {
        // In one turn, since the work of other tasks must not count as the client's time.
        let writing = write_segments(stream, segments, pace, limits, usize::MAX);
        let writing = Box::pin(timeout(UNCOUNTED_ANSWER_WAIT, writing));
        return Ok(writing.await.map_err(|_| RequestError::NoRoom)??);
    }
    Ok(write_segments(stream, segments, pace, limits, SEND_TURN_BYTES).await?)
}

/// Writes all of `segments`, and waits for a new turn after each `turn_bytes`. If the client stalls or
/// memory is short, the memory of unsent records is released.
///
/// # Errors
/// `TimedOut` if the client takes nothing for `connections.max.idle.ms`, as in Kafka, or stalls while it
/// holds records of a tier, which cannot be released.
async fn write_segments(
    stream: &mut BoxStream,
    mut segments: VecDeque<ResponseSegment>,
    pace: &mut ReadingPace,
    limits: &ConnectionLimits,
    turn_bytes: usize,
) -> io::Result<()> {
    let max_idle = limits.max_idle.unwrap_or(Duration::MAX);
    let is_cold = segments.iter().any(ResponseSegment::is_cold);
    let hold_limit = RECORDS_HOLD_LIMIT.min(max_idle);
    let mut interval = hold_limit;
    let mut has_written = false;
    let mut unacknowledged = 0;
    let mut idle = Duration::ZERO;
    let mut left_in_turn = turn_bytes;
    let mut next_check = pin!(sleep(interval));
    loop {
        while segments.front().is_some_and(ResponseSegment::is_empty) {
            segments.pop_front();
        }
        match segments.front_mut() {
            // TLS may still hold the last bytes.
            None => return timeout(max_idle, stream.flush()).await?,
            Some(ResponseSegment::Records(records)) if records.must_load() => {
                records.load(limits).await?;
                interval = hold_limit;
                next_check.set(sleep(interval));
            }
            Some(ResponseSegment::Pieces(pieces)) => pieces.load().await?,
            Some(_) => {}
        }
        // A socket does not fill while its client reads quickly.
        if left_in_turn == 0 {
            limits.wait_for_turn(Direction::Sending).await;
            left_in_turn = turn_bytes;
        }
        let sent = tokio::select! {
            biased;
            sent = send_some(stream, &mut segments, left_in_turn, limits) => Some(sent?),
            () = &mut next_check => None,
        };
        let now = limits.clock.now();
        if let Some(sent) = sent {
            left_in_turn -= sent;
            has_written = true;
            pace.note_written(sent, now);
            note_progress(limits);
            continue;
        }
        let before = replace(&mut unacknowledged, stream.unacknowledged_bytes().unwrap_or(0));
        idle =
            if has_written || unacknowledged < before { Duration::ZERO } else { idle + interval };
        let has_stalled = pace.has_stalled(unacknowledged, Tolerance::IN_SHORTAGE, now);
        if idle >= max_idle || is_cold && has_stalled {
            return Err(io::ErrorKind::TimedOut.into());
        }
        if !take(&mut has_written) || limits.records_memory.is_short() {
            release(&mut segments, limits).await;
        }
        let holds_records = segments.iter().any(ResponseSegment::can_release);
        if !has_stalled {
            note_progress(limits);
        } else if holds_records && limits.records_memory.free() == 0 {
            return Err(io::Error::other(
                "the client has stalled, and no file can keep its records",
            ));
        }
        interval = if holds_records { hold_limit } else { PACE_INTERVAL.min(max_idle) };
        next_check.set(sleep(interval));
    }
}

/// Keeps the connection from being closed for the memory that it holds.
fn note_progress(limits: &ConnectionLimits) {
    limits.memory.note_progress();
    limits.waiting_memory.note_progress();
}

/// Sends at most `max_bytes`, and drops them from `segments`. Cancelling loses nothing.
async fn send_some(
    stream: &mut BoxStream,
    segments: &mut VecDeque<ResponseSegment>,
    max_bytes: usize,
    limits: &ConnectionLimits,
) -> io::Result<usize> {
    if let Some(ResponseSegment::Records(records)) = segments.front_mut()
        && records.is_sent_from_file()
    {
        let socket = stream.socket().ok_or(io::ErrorKind::Unsupported)?;
        return records.send_from_file(socket, max_bytes, limits).await;
    }
    let written = write_some(stream, segments, max_bytes).await?;
    advance(segments, written);
    Ok(written)
}

/// Writes what the socket takes at once: at most `max_bytes`, and up to the first records that are not in memory.
async fn write_some<'a>(
    stream: &mut BoxStream,
    segments: &'a VecDeque<ResponseSegment>,
    mut max_bytes: usize,
) -> io::Result<usize> {
    let mut slices = [IoSlice::new(&[]); MAX_SOCKET_SLICES];
    let mut count = 0;
    let mut slice_of = |bytes: &'a [u8]| {
        let taken = bytes.len().min(max_bytes);
        max_bytes -= taken;
        IoSlice::new(&bytes[..taken])
    };
    for segment in segments {
        if count == MAX_SOCKET_SLICES {
            break;
        }
        match segment {
            ResponseSegment::Bytes(bytes) => {
                slices[count] = slice_of(bytes);
                count += 1;
            }
            ResponseSegment::Pieces(pieces) => {
                slices[count] = slice_of(pieces.held());
                count += 1;
                break;
            }
            ResponseSegment::Records(records) => {
                for (slice, held) in slices[count..].iter_mut().zip(records.slices()) {
                    *slice = slice_of(held);
                    count += 1;
                }
                if !records.is_complete() {
                    break;
                }
            }
        }
    }
    match stream.write_vectored(&slices[..count]).await? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        written => Ok(written),
    }
}

fn advance(segments: &mut VecDeque<ResponseSegment>, mut written: usize) {
    while let Some(front) = segments.front_mut() {
        let taken = written.min(front.len());
        front.advance(taken);
        written -= taken;
        if !front.is_empty() {
            return;
        }
        segments.pop_front();
    }
}

/// Releases the memory of all unsent records. Only the first segment keeps a few bytes: writing these
/// shows when the client reads again.
async fn release(segments: &mut VecDeque<ResponseSegment>, limits: &ConnectionLimits) {
    for (index, segment) in segments.iter_mut().enumerate() {
        if let ResponseSegment::Records(records) = segment
            && records.can_release()
        {
            let keep = if index == 0 { STALLED_ANSWER_BYTES } else { 0 };
            records.release(keep, &limits.answer_files).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use millrace_host::network::RealNetwork;
    use millrace_host::{Budget, Clock, Network, Reservation, Tasks};
    use millrace_model::limits::OWN_BYTES;
    use tokio::io::AsyncReadExt;

    use super::super::busy_queue::BusyQueue;
    use super::super::held_files::HeldFiles;
    use super::*;

    fn limits() -> ConnectionLimits {
        ConnectionLimits {
            max_frame_bytes: 100,
            max_idle: None,
            clock: Clock::real(),
            own_bytes: OWN_BYTES,
            memory: Budget::new(1 << 20),
            records_memory: Budget::new(1 << 20),
            waiting_memory: Budget::new(1 << 20),
            answer_files: HeldFiles::new(10),
            evicted: tokio_util::sync::CancellationToken::new(),
            reading: std::sync::Arc::default(),
            busy_queue: BusyQueue::new(1),
            tasks: Tasks::simulated(Duration::ZERO),
        }
    }

    #[tokio::test]
    async fn other_tasks_run_while_a_quick_client_takes_a_long_answer() {
        let mut listener = RealNetwork.listen("127.0.0.1", 0).await.unwrap();
        let port = listener.local_address().unwrap().port();
        let mut stream = RealNetwork.connect("127.0.0.1", port).await.unwrap();
        let mut client = listener.accept().await.unwrap();
        let answer = ResponseSegment::Bytes(vec![0; 16 * SEND_TURN_BYTES].into());
        let limits = limits();
        let mut pace = ReadingPace::new(limits.clock.now());
        let mut writing =
            pin!(write_segments(&mut stream, [answer].into(), &mut pace, &limits, SEND_TURN_BYTES));
        let mut buffer = vec![0; 16 * SEND_TURN_BYTES];
        let mut received = 0;
        let mut turns = 0;
        // Each poll is a turn, and the socket is empty before it.
        while futures::poll!(&mut writing).is_pending() {
            turns += 1;
            tokio::task::yield_now().await;
            while let Some(read) = client.read(&mut buffer).now_or_never() {
                received += read.unwrap();
            }
            assert!(received <= turns * SEND_TURN_BYTES, "{received} bytes in {turns} turns");
        }
        assert!(turns >= 15);
    }

    /// After how long a client is disconnected that takes its cold records at this rate, if within five minutes.
    async fn disconnected_after(bytes_per_second: usize) -> Option<Duration> {
        let limits = limits();
        let cold_memory = Budget::new(1 << 20);
        let [reservation, share] = [&limits.records_memory, &cold_memory].map(|memory| {
            let mut reservation = Reservation::empty(memory);
            reservation.grow_to(1_000);
            reservation
        });
        // More than sockets take while the client reads nothing.
        let records = ResponseRecords::cold(vec![vec![0; 64 << 20].into()], reservation, share);
        let mut listener = RealNetwork.listen("127.0.0.1", 0).await.unwrap();
        let port = listener.local_address().unwrap().port();
        let mut stream = RealNetwork.connect("127.0.0.1", port).await.unwrap();
        let mut client = listener.accept().await.unwrap();
        tokio::time::pause();
        let began = limits.clock.now();
        let segments = [ResponseSegment::Records(records)].into();
        let mut pace = ReadingPace::new(began);
        let reading = async {
            let mut buffer = vec![0; bytes_per_second];
            for _ in 0..300 {
                sleep(Duration::from_secs(1)).await;
                client.read_exact(&mut buffer).await.unwrap();
            }
        };
        tokio::select! {
            written = write_segments(&mut stream, segments, &mut pace, &limits, SEND_TURN_BYTES) => {
                assert_eq!(written.unwrap_err().kind(), io::ErrorKind::TimedOut);
            }
            () = reading => return None,
        }
        assert_eq!((limits.records_memory.used(), cold_memory.used()), (0, 0));
        Some(limits.clock.now() - began)
    }

    #[tokio::test]
    async fn a_client_that_takes_no_cold_records_is_disconnected_and_their_memory_is_freed() {
        let waited = disconnected_after(0).await.unwrap();
        let Tolerance { lag, lead } = Tolerance::IN_SHORTAGE;
        assert!((lag..=lag + lead + PACE_INTERVAL).contains(&waited), "{waited:?}");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_client_that_takes_its_cold_records_at_64_kbit_stays() {
        assert_eq!(disconnected_after(8_000).await, None);
    }

    #[test]
    fn advancing_drops_what_was_written() {
        let texts = [&b"abc"[..], b"", b"defg"];
        let mut segments: VecDeque<ResponseSegment> =
            texts.map(|text| ResponseSegment::Bytes(Bytes::from_static(text))).into();
        advance(&mut segments, 4);
        assert_eq!(segments.iter().map(ResponseSegment::len).collect::<Vec<_>>(), [3]);
        advance(&mut segments, 3);
        assert!(segments.is_empty());
    }
}
