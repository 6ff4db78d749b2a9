//! The cluster's claim to its store (TIER-17 to TIER-20).
//!
//! A claim is recorded here before a broker writes it into the store. So each claim of this cluster that the store
//! has is in the metadata, unless the metadata is a copy or has gone back.

use std::ops::Range;

use millrace_model::{ErrorCode, StoreClaim, StoreOwner};

use super::{Draft, Refusal, refuse};
use crate::record::{Record, TierRecord};

/// What a broker asks about the ownership of the store. Each change may be repeated until it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerChange {
    /// The broker has found no claim of another cluster. This claim follows the recorded one.
    Renew {
        /// The new claim.
        claim: StoreClaim,
        /// See [`StoreOwner::renewal_ms`].
        renewal_ms: u32,
    },
    /// An operator takes the store over, with a claim above all that the store has.
    BeginAdoption {
        /// The new claim.
        claim: StoreClaim,
        /// How far the leader epochs must rise to pass those in the names of all objects.
        lacking_epochs: i32,
    },
    /// All pointers have moved in the adoption with this claim.
    EndAdoption(StoreClaim),
    /// An operator gives the store up, so that the next tier may lie in another one.
    ForgetHome,
}

impl Draft {
    /// Codes: INVALID_UPDATE_VERSION if another claim has come first; INVALID_REQUEST.
    pub(super) fn change_owner(&mut self, change: OwnerChange) -> Result<(), Refusal> {
        let known = self.image.store_owner();
        let generation = known.map_or(0, |known| known.claim.generation);
        let is_adopting = known.is_some_and(|known| known.is_adopting);
        let renewal_ms = known.map_or(0, |known| known.renewal_ms);
        let is_recorded = |claim: StoreClaim| known.is_some_and(|known| known.claim == claim);
        let owner = match change {
            OwnerChange::ForgetHome => return self.forget_home(),
            _ if self.image.tier_home().is_none() => {
                return refuse(
                    ErrorCode::InvalidRequest,
                    "The cluster has no directory in an object store.",
                );
            }
            OwnerChange::Renew { claim, .. } | OwnerChange::BeginAdoption { claim, .. }
                if is_recorded(claim) =>
            {
                return Ok(());
            }
            OwnerChange::Renew { claim, renewal_ms }
                if !is_adopting && generation.checked_add(1) == Some(claim.generation) =>
            {
                StoreOwner { claim, renewal_ms, is_adopting: false }
            }
            OwnerChange::BeginAdoption { claim, lacking_epochs }
                if claim.generation > generation =>
            {
                // The lost history has used epochs and producer ids that no object shows.
                let draw =
                    |range: Range<u64>| range.start + claim.token % (range.end - range.start);
                if !self.jump_epochs(lacking_epochs, draw) {
                    return refuse(ErrorCode::InvalidRequest, "Leader epochs cannot rise so far.");
                }
                StoreOwner { claim, renewal_ms, is_adopting: true }
            }
            OwnerChange::EndAdoption(claim) if is_recorded(claim) => {
                StoreOwner { claim, renewal_ms, is_adopting: false }
            }
            _ => return refuse(ErrorCode::InvalidUpdateVersion, "The cluster has another claim."),
        };
        if known != Some(owner) {
            self.push(Record::Tier(TierRecord::Owner(owner)));
        }
        Ok(())
    }

    fn forget_home(&mut self) -> Result<(), Refusal> {
        if self.image.tiered_topics().next().is_some() {
            return refuse(ErrorCode::InvalidRequest, "A topic still has a tier.");
        }
        if self.image.tier_home().is_some() {
            self.push(Record::Tier(TierRecord::HomeForgotten));
        }
        Ok(())
    }
}
