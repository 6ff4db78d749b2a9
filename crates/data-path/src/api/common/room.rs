//! Counts what a request makes the node hold while it runs, in the budget `waiting`.

use std::time::Duration;

use millrace_host::Reservation;
use millrace_model::limits::{
    DECODED_ELEMENT_BYTES, FETCHED_PARTITION_BYTES, LEAST_ANSWER_BYTES, SHORTAGE_PAUSE,
};
use millrace_protocol::{Decode, Reader};

use crate::api::{Context, RequestError};
use crate::net::refusal::ClientRefusal;

/// The room of a fetch.
pub struct FetchRoom {
    /// Whether the fetch may wait for records. Waiting fetches leave an eighth of the budget to those that read once.
    pub may_wait: bool,
    _held: Option<Reservation>,
}

impl Context {
    /// Reads the body of a request. Its elements count until the reservation is dropped.
    ///
    /// # Errors
    /// If the bytes are not a valid request, or the budget has no room for it.
    pub fn decode_held<'a, T: Decode<'a>>(
        &self,
        body: &'a [u8],
    ) -> Result<(T, Option<Reservation>), RequestError> {
        let mut reader = Reader::new(body);
        let request = T::decode(&mut reader, self.api_version)?;
        Ok((request, self.hold(reader.request_elements() * DECODED_ELEMENT_BYTES)?))
    }

    /// Room for a fetch of so many partitions. If there is none, the refusal is reported.
    pub fn room_for_fetch(&self, partitions: usize) -> Option<FetchRoom> {
        let Ok(held) = self.hold(partitions * FETCHED_PARTITION_BYTES) else {
            let what = format_args!("a fetch of {partitions} partitions");
            self.report_refusal(&ClientRefusal::of_budget("waiting", what));
            return None;
        };
        Some(FetchRoom {
            may_wait: held.is_none() || !self.account.waiting.is_nearly_used_up(),
            _held: held,
        })
    }

    /// The most memory for an answer that is built in one go, and whose size the request does not bound.
    pub fn max_answer_bytes(&self) -> usize {
        let most = 2 * self.node.budgets.plan.waiting_bytes;
        self.account.waiting.free().min(most).max(LEAST_ANSWER_BYTES)
    }

    /// Has the connection pause in place of a wait of `wanted` for which there was no room. Returns the
    /// pause in milliseconds, which is at least 1.
    pub fn pause_for_shortage(&self, wanted: Duration) -> i32 {
        let pause = wanted.clamp(Duration::from_millis(1), SHORTAGE_PAUSE);
        self.caller.connection.mute_until(self.node.host.clock.now() + pause);
        i32::try_from(pause.as_millis()).unwrap_or(i32::MAX)
    }

    fn hold(&self, bytes: usize) -> Result<Option<Reservation>, RequestError> {
        if bytes <= self.account.own_bytes {
            return Ok(None);
        }
        self.account.waiting.admit(bytes).map(Some).ok_or(RequestError::NoRoom)
    }
}
