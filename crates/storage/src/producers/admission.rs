//! Decides which transactional batches and markers a leader appends (KIP-890).
//!
//! A transaction opens only after its coordinator has confirmed that the partition belongs to it.
//! Confirmations and markers may be late or repeated. So both carry the producer epoch and the start
//! time of their transaction, and this pair orders the transactions of a producer. The log has no
//! start times: a leader keeps them in memory for one leader epoch.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::{Planted, ProducerEpoch, ProducerId, Sequence, Timestamp};

use super::{PreviousBatch, ProducerState, ProducerStates};
use crate::batch::Header;
use crate::error::AppendError;

/// How long a confirmation is kept at least if no batch follows it. Usually its batch follows at
/// once.
const UNUSED_ADMISSION_SPAN: Duration = Duration::from_secs(60);

/// A coordinator's confirmation that a partition belongs to an open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The producer.
    pub producer: ProducerId,
    /// The epoch of its batches.
    pub epoch: ProducerEpoch,
    /// When the transaction began. `None` if no coordinator was asked, because
    /// `transaction.partition.verification.enable` is false.
    pub started: Option<Timestamp>,
    /// The leader epoch of the coordinator's partition.
    pub coordinator_epoch: i32,
    /// Whether the client gets a new epoch for each transaction (KIP-890, part 2).
    pub new_client: bool,
}

/// The end of a transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer.
    pub producer: ProducerId,
    /// The epoch of the control batch. Batches of older epochs are refused from then on.
    pub epoch: ProducerEpoch,
    /// The leader epoch of the coordinator's partition.
    pub coordinator_epoch: i32,
    /// True for a commit, false for an abort.
    pub commit: bool,
    /// The sender.
    pub source: MarkerSource,
}

/// The sender of a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerSource {
    /// The transaction's coordinator. It is never refused, or its transaction would hang
    /// (KAFKA-19999).
    Coordinator {
        /// When the transaction began.
        started: Timestamp,
        /// Whether the marker's epoch is above that of the transaction's batches.
        new_client: bool,
    },
    /// An operator, by WriteTxnMarkers. Older producer and coordinator epochs are refused.
    Tool,
}

/// The place of a transaction among those of its producer.
type Rank = (ProducerEpoch, Timestamp);

/// What coordinators have told this leader.
#[derive(Debug, Default)]
pub(crate) struct Admissions(BTreeMap<ProducerId, Admission>);

#[derive(Clone, Copy, Debug, Default)]
struct Admission {
    /// The transaction that is open, or may open.
    joined: Option<Joined>,
    joined_at: Timestamp,
    /// The newest marker of a coordinator.
    ended: Option<Rank>,
}

impl Joined {
    fn rank(&self) -> Option<Rank> {
        self.started.map(|started| (self.epoch, started))
    }
}

impl Admissions {
    fn of(&self, producer: ProducerId) -> Admission {
        self.0.get(&producer).copied().unwrap_or_default()
    }

    /// Whether a transaction has joined lately and has no marker yet.
    pub(crate) fn awaits_batches(&self, now: Timestamp) -> bool {
        let mut joined = self.0.values().filter(|admission| admission.joined.is_some());
        joined.any(|admission| admission.joined_at.after(UNUSED_ADMISSION_SPAN) > now)
    }

    /// Lets a transaction open, unless it has ended since its coordinator answered.
    pub(crate) fn admit(
        &mut self,
        joined: Joined,
        producers: &ProducerStates,
        now: Timestamp,
    ) -> Result<(), AppendError> {
        let known = producers.get(joined.producer);
        if let Some((known, rank)) = known.zip(joined.rank()) {
            known.check_epoch(joined.producer, joined.epoch)?;
            let mut is_after_marker = Some(rank) <= self.of(joined.producer).ended;
            if Planted::JoinedAfterMarker.is_here() {
                is_after_marker = false;
            }
            if is_after_marker {
                return Err(has_ended(joined.producer));
            }
            let mut checked = known.check_coordinator(joined.producer, joined.coordinator_epoch);
            if Planted::JoinedByOldCoordinator.is_here() {
                checked = Ok(());
            }
            checked?;
        }
        if known.and_then(ProducerState::open_epoch).is_none() {
            let admission = self.0.entry(joined.producer).or_default();
            let ranks = admission.joined.and_then(|earlier| earlier.rank()).zip(joined.rank());
            if ranks.is_some_and(|(admitted, this)| admitted > this) {
                return Err(has_ended(joined.producer));
            }
            admission.joined = Some(joined);
            admission.joined_at = now;
        }
        Ok(())
    }

    /// Checks that a transactional batch continues the open transaction, or may open one.
    pub(crate) fn check_batch(
        &self,
        header: &Header,
        producers: &ProducerStates,
        previous: PreviousBatch,
    ) -> Result<(), AppendError> {
        let id = header.producer_id;
        let epoch = header.producer_epoch;
        let known = producers.get(id);
        match known.and_then(ProducerState::open_epoch) {
            Some(open) if open == epoch => return Ok(()),
            Some(_) => return Err(AppendError::MarkerMissing),
            None => {}
        }
        if Planted::AppendsWithoutJoin.is_here() {
            return Ok(());
        }
        let admission = self.of(id);
        let Some(joined) = admission.joined.filter(|joined| joined.epoch == epoch) else {
            return Err(admission.ended.map_or(AppendError::NotJoined, |_| has_ended(id)));
        };
        let first = header.base_sequence;
        let begins_at_zero = joined.new_client && previous != PreviousBatch::Unnumbered;
        if begins_at_zero && known.is_none() && first != Sequence(0) {
            let why = format!("the first batch of producer {id} has sequence {first}, not 0");
            return Err(AppendError::OutOfOrderSequence(why));
        }
        Ok(())
    }

    /// Records a marker. False if it must not be written, because its transaction has ended.
    ///
    /// A marker is written even where no transaction is open: its epochs keep late batches and
    /// confirmations out under the next leader.
    pub(crate) fn end(
        &mut self,
        marker: &Marker,
        producers: &ProducerStates,
    ) -> Result<bool, AppendError> {
        let known = producers.get(marker.producer);
        let mut admission = self.of(marker.producer);
        let open = known.and_then(ProducerState::open_epoch);
        if Planted::NoMarkerWithoutRecords.is_here() && open.is_none() {
            return Ok(false);
        }
        if let MarkerSource::Coordinator { started, new_client } = marker.source {
            let rank = Some((marker.epoch, started));
            let mut is_repeated = rank <= admission.ended
                || rank < admission.joined.and_then(|joined| joined.rank())
                || (new_client && open == Some(marker.epoch));
            if Planted::EndOfAnyTransaction.is_here() {
                is_repeated = false;
            }
            if known.is_some_and(|known| known.epoch > marker.epoch) || is_repeated {
                return Ok(false);
            }
            admission.ended = rank;
        } else if let Some(known) = known {
            known.check_epoch(marker.producer, marker.epoch)?;
            known.check_coordinator(marker.producer, marker.coordinator_epoch)?;
        }
        self.0.insert(marker.producer, Admission { joined: None, ..admission });
        Ok(true)
    }

    /// Forgets the producers that the log has forgotten, or that never wrote.
    pub(crate) fn expire(&mut self, producers: &ProducerStates, now: Timestamp) {
        self.0.retain(|id, admission| {
            producers.by_id.contains_key(id)
                || admission.joined_at.after(UNUSED_ADMISSION_SPAN) > now
        });
    }

    /// When [`Admissions::expire`] forgets the next admission, if no producer is forgotten.
    pub(crate) fn next_expiry(&self, producers: &ProducerStates) -> Option<Timestamp> {
        let unused = self.0.iter().filter(|(id, _)| !producers.by_id.contains_key(id));
        unused.map(|(_, admission)| admission.joined_at.after(UNUSED_ADMISSION_SPAN)).min()
    }
}

impl ProducerStates {
    /// Whether a batch of this epoch would open a transaction. One of an older epoch is refused.
    pub(crate) fn would_open(&self, producer: ProducerId, epoch: ProducerEpoch) -> bool {
        let known = self.by_id.get(&producer);
        known.is_none_or(|known| known.epoch <= epoch && known.open_epoch() != Some(epoch))
    }
}

impl ProducerState {
    /// The epoch of the open transaction.
    fn open_epoch(&self) -> Option<ProducerEpoch> {
        self.transaction_start.map(|_| self.epoch)
    }

    fn check_epoch(&self, id: ProducerId, epoch: ProducerEpoch) -> Result<(), AppendError> {
        if epoch >= self.epoch {
            return Ok(());
        }
        let why = format!("epoch {epoch} of producer {id} is older than {}", self.epoch);
        Err(AppendError::InvalidProducerEpoch(why))
    }

    fn check_coordinator(&self, id: ProducerId, epoch: i32) -> Result<(), AppendError> {
        let newest = self.coordinator_epoch;
        if epoch >= newest {
            return Ok(());
        }
        let why = format!("coordinator epoch {epoch} of producer {id} is older than {newest}");
        Err(AppendError::CoordinatorFenced(why))
    }
}

fn has_ended(producer: ProducerId) -> AppendError {
    AppendError::InvalidTxnState(format!("the transaction of producer {producer} has ended"))
}
