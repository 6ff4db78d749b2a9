//! Whether this broker may write to the store and delete from it (TIER-17, TIER-18 and TIER-23).

use std::sync::OnceLock;
use std::time::Duration;

use millrace_host::Mutex;
use millrace_metadata::decide::TierChange;
use millrace_model::{Planted, StoreClaim, StoreOwner};
use millrace_tier::TierError;
use millrace_tier::core::owner::{self, Standing};
use millrace_tier::limits::{FRESHNESS_WAIT, SILENT_RENEWALS};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Tiers;
use crate::broker::LocalBroker;

/// What this broker has seen of the claims to the store.
#[derive(Default)]
pub(crate) struct Ownership {
    /// The owner in the metadata when the broker began to serve. A copy of the cluster's disks has that one too.
    pub at_start: OnceLock<Option<StoreOwner>>,
    /// The last claim that this broker has written, with its `HOME`. The claims before it may be deleted.
    pub written: watch::Sender<Option<(String, StoreClaim)>>,
    /// The newest claim in the store, and since when each listing has shown it.
    newest: Mutex<Option<(Option<StoreClaim>, Instant)>>,
}

/// One listing of the claims.
pub(crate) struct Claims {
    pub standing: Standing,
    /// The owner in the metadata after the listing.
    pub owner: Option<StoreOwner>,
    /// The newest claim in the store.
    pub newest: Option<StoreClaim>,
    /// For how much longer no new claim may come, before another cluster counts as stopped.
    pub wait: Duration,
}

impl Ownership {
    /// Whether the cluster has made this claim while this broker ran.
    pub fn is_of_this_run(&self, owner: Option<StoreOwner>) -> bool {
        owner.is_some() && self.at_start.get().is_some_and(|first| *first != owner)
    }
}

impl Tiers {
    /// Lists the claims to `home`.
    pub(crate) async fn claims(&self, node: &LocalBroker, home: &str) -> Result<Claims, TierError> {
        let began = self.clock.now();
        let listed = self.remote.store().claims(home).await;
        let mut seen = self.ownership.newest.lock();
        let before = seen.take();
        let listed = listed?;
        let newest = listed.last().copied();
        let since = before.filter(|(claim, _)| *claim == newest);
        let since = since.map_or_else(|| self.clock.now(), |(_, since)| since);
        *seen = Some((newest, since));
        drop(seen);
        let silence = began.saturating_duration_since(since);
        let owner = node.image().store_owner();
        // The original may renew less often than this copy of it would.
        let recorded = Duration::from_millis(owner.map_or(0, |owner| owner.renewal_ms.into()));
        let wait = (self.times.renewal.max(recorded) * SILENT_RENEWALS).saturating_sub(silence);
        let standing = owner::judge(&listed, owner.map(|owner| owner.claim));
        Ok(Claims { standing, owner, newest, wait })
    }

    /// Checks that this broker may upload and delete now.
    ///
    /// # Errors
    /// [`TierError::Changed`] if it may not. The task that holds the claim tells the operator of a lasting cause.
    pub(crate) async fn check_owner(&self, node: &LocalBroker) -> Result<(), TierError> {
        if Planted::OwnerNotChecked.is_here() {
            return Ok(());
        }
        let image = node.image();
        let may_change = |owner: Option<StoreOwner>| {
            self.ownership.is_of_this_run(owner) && owner.is_some_and(|owner| !owner.is_adopting)
        };
        if !may_change(image.store_owner()) {
            return Err(TierError::Changed);
        }
        let home = image.tier_home().ok_or(TierError::Changed)?;
        if !self.is_confirmed(node, home).await? {
            return Err(TierError::Changed);
        }
        let claims = self.claims(node, home).await?;
        match claims.standing {
            Standing::Owner if may_change(claims.owner) => Ok(()),
            _ => Err(TierError::Changed),
        }
    }

    /// Has the controller record a `claim` by this `change`, and then writes it into the store.
    pub(crate) async fn make_claim(
        &self,
        node: &LocalBroker,
        home: &str,
        change: TierChange,
        claim: StoreClaim,
    ) -> Result<(), TierError> {
        if !matches!(node.quorum.change_tier(change).await, Ok(Ok(()))) {
            return Err(TierError::Changed);
        }
        // A broker takes a claim that its image lacks for a rival's.
        let mut images = node.quorum.images();
        let applied = images.wait_for(|image| {
            let generation = image.store_owner().map(|owner| owner.claim.generation);
            image.tier_home() == Some(home) && generation >= Some(claim.generation)
        });
        let _ = tokio::time::timeout(FRESHNESS_WAIT, applied).await;
        self.write_claim(home, claim).await
    }

    /// Writes a claim that the metadata has recorded.
    pub(crate) async fn write_claim(&self, home: &str, claim: StoreClaim) -> Result<(), TierError> {
        self.remote.store().write_claim(home, claim, self.times.renewal).await?;
        self.ownership.written.send_replace(Some((home.to_owned(), claim)));
        Ok(())
    }
}
