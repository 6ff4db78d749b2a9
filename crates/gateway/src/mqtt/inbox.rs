//! Cuts a connection's bytes into packets. A packet is gathered only when the gateway's budget has
//! memory for it, and that memory stays taken until its message is answered.

use millrace_host::pace::time_for;
use millrace_model::Principal;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::Instant;

use super::budget::{Account, Budget};
use super::device::Device;
use super::limits::{
    BUSY_READ_BYTES, IDLE_READ_BYTES, MAX_FILTERS_PER_PACKET, MAX_USER_PROPERTIES,
    MESSAGE_OVERHEAD_BYTES, PROPERTY_OVERHEAD_BYTES, QUEUED_FILTER_BYTES, SLOW_GRACE,
};
use super::reason::Reason;
use super::wire::{self, Extent, Request, Version};

/// What the next packet waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Bytes from the device.
    Bytes,
    /// Memory for so many bytes in all.
    Memory(usize),
    /// Room in the device's window.
    Room,
}

/// See the module.
pub struct Inbox {
    version: Version,
    max_packet_bytes: usize,
    /// The largest packet that is gathered to be stored as a rejected message.
    max_rejected_bytes: usize,
    input: Vec<u8>,
    /// Covers the unanswered packets and the incomplete packet.
    account: Account,
    /// When the incomplete packet got its memory.
    begun_at: Option<Instant>,
    /// The bytes that were discarded of the incomplete packet, because it is too large.
    skipped: usize,
}

impl Inbox {
    /// `input` is what came behind the CONNECT.
    pub fn new(
        version: Version,
        max_packet_bytes: usize,
        input: Vec<u8>,
        budget: &Budget,
        user: &Principal,
    ) -> Inbox {
        Inbox {
            version,
            max_packet_bytes,
            max_rejected_bytes: budget.largest_packet_bytes(),
            input,
            account: budget.open(user),
            begun_at: None,
            skipped: 0,
        }
    }

    /// Hands `device` the whole packets that it has room for, and frees the memory of answered ones.
    pub fn deliver(&mut self, device: &mut Device, now: Instant) -> Need {
        let mut start = 0;
        let mut incomplete = None;
        let need = loop {
            let input = &self.input[start..];
            let may_be_change = input.first().is_none_or(|first| wire::is_change(*first));
            if !device.has_room(may_be_change) {
                break Need::Room;
            }
            let (extent, surplus) = match self.next_extent(input, device) {
                Ok(Some(found)) => found,
                Ok(None) => break Need::Bytes,
                Err(reason) => {
                    device.refuse(reason);
                    continue;
                }
            };
            let cost = self.cost(may_be_change, extent.bytes);
            let bytes = device.bytes() + cost;
            // A whole packet of two bytes is a ping or a farewell, which must not wait for memory.
            if extent.bytes > 2 && !self.account.try_cover(bytes) {
                break Need::Memory(bytes);
            }
            if input.len() < extent.bytes {
                incomplete = Some((cost, extent.bytes));
                break Need::Bytes;
            }
            if !self.skip(start + extent.bytes, surplus) {
                incomplete = Some((cost, extent.bytes + BUSY_READ_BYTES));
                break Need::Bytes;
            }
            let input = &self.input[start..];
            let request = if extent.bytes + surplus > self.max_packet_bytes {
                wire::oversized(input, extent)
            } else {
                wire::request(self.version, input, extent)
            };
            match request {
                // The fewer bytes a change counts, the more of them share their requests to brokers.
                Ok(Request::Change(change)) => {
                    let bytes = extent.bytes + (1 + change.filters()) * QUEUED_FILTER_BYTES;
                    device.handle(Request::Change(change), bytes.min(cost), now);
                }
                Ok(request) => device.handle(request, cost, now),
                Err(reason) => device.refuse(reason),
            }
            start += extent.bytes;
            self.begun_at = None;
        };
        self.input.drain(..start);
        self.begun_at = incomplete.map(|_| self.begun_at.unwrap_or(now));
        let (reserved, packet_bytes) = incomplete.unwrap_or_default();
        self.keep(device.bytes() + reserved);
        let is_idle = device.window.oldest().is_none() && !device.is_holding();
        let read_bytes = if is_idle { IDLE_READ_BYTES } else { BUSY_READ_BYTES };
        let capacity = read_bytes.max(packet_bytes).max(self.input.len());
        self.input.shrink_to(capacity);
        self.input.reserve_exact(capacity - self.input.len());
        need
    }

    /// The part of the next packet that is gathered, and the number of bytes behind it that are skipped.
    fn next_extent(
        &self,
        input: &[u8],
        device: &Device,
    ) -> Result<Option<(Extent, usize)>, Reason> {
        let found = wire::kept_extent(self.version, input, self.max_packet_bytes)?;
        let is_cut = |(head, surplus): &(Extent, usize)| *surplus > 0 && head.bytes <= input.len();
        if let Some((head, _)) = found.filter(is_cut)
            && let Request::Oversized { message, .. } = wire::oversized(input, head)?
            && device.stores_if_rejected(&message)
        {
            return Ok(wire::extent(input, self.max_rejected_bytes)?.map(|whole| (whole, 0)));
        }
        Ok(found)
    }

    /// Discards input at `from`. Returns true when `surplus` bytes are gone, over all calls for a packet.
    fn skip(&mut self, from: usize, surplus: usize) -> bool {
        let bytes = (surplus - self.skipped).min(self.input.len() - from);
        self.input.drain(from..from + bytes);
        self.skipped += bytes;
        let is_done = self.skipped == surplus;
        if is_done {
            self.skipped = 0;
        }
        is_done
    }

    /// The most memory that a packet can take once it is decoded.
    fn cost(&self, is_change: bool, packet_bytes: usize) -> usize {
        const SHORTEST_FILTER_BYTES: usize = 3;
        const SHORTEST_PROPERTY_BYTES: usize = 5;
        if is_change {
            let filters = (packet_bytes / SHORTEST_FILTER_BYTES).min(MAX_FILTERS_PER_PACKET);
            return packet_bytes + filters * QUEUED_FILTER_BYTES;
        }
        let properties = match self.version {
            Version::V3 => 0,
            Version::V5 => (packet_bytes / SHORTEST_PROPERTY_BYTES).min(MAX_USER_PROPERTIES),
        };
        packet_bytes + MESSAGE_OVERHEAD_BYTES + properties * PROPERTY_OVERHEAD_BYTES
    }

    /// Gives back all of the budget but `bytes`.
    pub fn keep(&mut self, bytes: usize) {
        self.account.keep(bytes);
    }

    /// Frees the buffer of a connection that has ended.
    pub fn discard_input(&mut self) {
        self.input = Vec::new();
    }

    /// When the incomplete packet has taken too long, unless more of it comes.
    pub fn deadline(&self) -> Option<(Instant, Reason)> {
        let allowed = SLOW_GRACE + time_for(self.input.len() + self.skipped);
        self.begun_at.map(|since| (since + allowed, Reason::Silent))
    }

    /// Waits for what [`Inbox::deliver`] needs. Returns false if the connection is lost. Cancelling
    /// loses nothing.
    pub async fn wait(&mut self, need: Need, stream: &mut (impl AsyncRead + Unpin)) -> bool {
        match need {
            Need::Bytes => stream.read_buf(&mut self.input).await.is_ok_and(|bytes| bytes > 0),
            Need::Memory(bytes) => {
                self.account.cover(bytes).await;
                true
            }
            Need::Room => std::future::pending().await,
        }
    }

    /// Adds bytes as if they were read.
    #[cfg(test)]
    pub fn feed(&mut self, bytes: &[u8]) {
        self.input.extend(bytes);
    }
}
