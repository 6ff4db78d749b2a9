//! Finds another broker's confirmation that it uses the same store as this broker (TIER-23).

use std::collections::BTreeSet;

use millrace_metadata::Image;
use millrace_model::{BrokerId, Planted};
use millrace_tier::TierError;
use millrace_tier::core::confirmation::Confirmation;
use millrace_tier::limits::CONFIRMATION_PAUSE;
use tokio::time::Instant;

use super::Tiers;
use crate::broker::LocalBroker;

/// The last search for a confirmation.
#[derive(Clone, Default)]
pub(crate) struct Search {
    began: Option<Instant>,
    /// The confirmation that held, and its writer.
    found: Option<(BrokerId, Confirmation)>,
}

/// The running brokers that can confirm the store of `broker`.
pub(crate) fn live_witnesses(image: &Image, broker: BrokerId) -> Vec<BrokerId> {
    image.witnesses_of(broker).filter(|other| !other.fenced).map(|other| other.id).collect()
}

impl Tiers {
    /// Whether this broker's store is confirmed, or needs no confirmation. While no other broker runs, the last
    /// result holds.
    pub(crate) async fn is_confirmed(
        &self,
        node: &LocalBroker,
        home: &str,
    ) -> Result<bool, TierError> {
        let image = node.image();
        if image.witnesses_of(node.id).next().is_none() {
            return Ok(true);
        }
        if [Planted::StoreNotConfirmed, Planted::WrongBucket].into_iter().any(Planted::is_here) {
            return Ok(true);
        }
        let live = live_witnesses(&image, node.id);
        let Search { began, found } = self.confirmation.lock().clone();
        if live.is_empty() || found.as_ref().is_some_and(|(writer, one)| holds(node, *writer, one))
        {
            return Ok(found.is_some());
        }
        // Each partition that waits for an upload asks again and again.
        let now = self.clock.now();
        if began.is_some_and(|began| now < began + CONFIRMATION_PAUSE) {
            return Ok(false);
        }
        self.confirmation.lock().began = Some(now);
        for writer in live {
            let read = self.remote.store().confirmation_of(home, writer).await?;
            if let Some(one) = read.filter(|one| holds(node, writer, one)) {
                self.confirmation.lock().found = Some((writer, one));
                return Ok(true);
            }
        }
        self.confirmation.lock().found = None;
        Ok(false)
    }

    /// Writes this broker's confirmation, if another broker needs it and it differs from the one that was `written`
    /// last. Returns whether it lacks a running broker. The caller has checked the store's `identity`, and found no rival.
    pub(crate) async fn confirm(
        &self,
        node: &LocalBroker,
        home: &str,
        written: &mut Option<Confirmation>,
    ) -> Result<bool, TierError> {
        let image = node.image();
        // A clone that has made no claim yet must not replace the confirmations of the original.
        let owner = image.store_owner().filter(|owner| self.ownership.is_of_this_run(Some(*owner)));
        let own = image.broker(node.id).filter(|_| image.witnesses_of(node.id).next().is_some());
        let Some((owner, own)) = owner.zip(own) else { return Ok(false) };
        let store = self.remote.store();
        let mut seen = BTreeSet::new();
        let mut lacks_broker = false;
        for other in image.witnesses_of(node.id) {
            let run = other.incarnation;
            if written.as_ref().is_some_and(|last| last.seen.contains(&run)) {
                seen.insert(run);
            } else if !other.fenced {
                let found = store.confirmation_of(home, other.id).await?;
                seen.extend(found.map(|one| one.incarnation).filter(|found| *found == run));
                lacks_broker |= !seen.contains(&run);
            }
        }
        let confirmation = Confirmation { incarnation: own.incarnation, claim: owner.claim, seen };
        if written.as_ref() != Some(&confirmation) {
            store.write_confirmation(home, node.id, &confirmation).await?;
            *written = Some(confirmation);
        }
        Ok(lacks_broker)
    }
}

fn holds(node: &LocalBroker, writer: BrokerId, confirmation: &Confirmation) -> bool {
    let image = node.image();
    let (Some(writer), Some(reader), Some(owner)) =
        (image.broker(writer), image.broker(node.id), image.store_owner())
    else {
        return false;
    };
    confirmation.holds(writer.incarnation, reader.incarnation, owner.claim)
}
