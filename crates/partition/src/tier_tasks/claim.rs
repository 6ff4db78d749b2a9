//! Renews the cluster's claim to its store, and notices a rival's (TIER-17 and TIER-18). It confirms the store to
//! the other brokers (TIER-23). It also tries the store, so that the log and `doctor` name a fault before an upload is
//! due, and lets local retention run (TIER-6).

use std::sync::Arc;

use millrace_metadata::Image;
use millrace_metadata::decide::{OwnerChange, TierChange};
use millrace_model::{StoreClaim, StoreOwner};
use millrace_objects::ObjectError;
use millrace_tier::TierError;
use millrace_tier::core::owner::{self, Standing};
use millrace_tier::limits::{LOOKS_FOR_NEWCOMERS, UNCONFIRMED_CLAIMS};

use crate::broker::LocalBroker;
use crate::tiers::Tiers;
use crate::tiers::agenda::Agenda;
use crate::tiers::confirmation::live_witnesses;
use crate::tiers::ownership::Claims;

const UNFINISHED: &str =
    "`millrace tier adopt` has not finished; run it again unless it is still running";

struct Holder {
    node: Arc<LocalBroker>,
    tiers: Arc<Tiers>,
    /// The owner in the metadata at the end of the last round.
    seen: Option<StoreOwner>,
    /// While the store is not confirmed: whether other brokers run, and the generation since which that is so.
    unconfirmed: Option<(bool, u64)>,
}

/// Works in rounds. Each broker renews a claim that it finds unchanged, so one of them does it as long as it runs.
pub(super) async fn hold(node: Arc<LocalBroker>, tiers: Arc<Tiers>) {
    let mut images = node.quorum.images();
    let seen = *tiers.ownership.at_start.get_or_init(|| node.image().store_owner());
    let mut holder = Holder { node: node.clone(), tiers: tiers.clone(), seen, unconfirmed: None };
    let mut former_home = None;
    let mut confirmation = None;
    loop {
        let before = situation(&node.image());
        let home = &before.0;
        if std::mem::replace(&mut former_home, home.clone()) != *home {
            node.store.keep_tiered_records(true);
            tiers.remote.store().health.clear();
        }
        // The store's health keeps the failures.
        let outcome = match home {
            Some(home) => holder.round(home).await,
            None => tiers.remote.store().probe().await.map(|()| false),
        };
        if matches!(outcome, Err(TierError::Store(ObjectError::WrongBucket(_)))) {
            node.store.keep_tiered_records(true);
            tiers.remote.store().forget_failed_claim();
        }
        // Each new claim is confirmed at once, because another broker may have shorter rounds.
        let next_round = node.host.clock.now() + tiers.times.renewal;
        while situation(&node.image()) == before {
            let claim = claim_in(&node.image());
            let mut next_look = next_round;
            if let (Some(home), Ok(true)) = (home, &outcome)
                && let Ok(true) = tiers.confirm(&node, home, &mut confirmation).await
            {
                let pause = tiers.times.renewal / LOOKS_FOR_NEWCOMERS;
                next_look = next_round.min(node.host.clock.now() + pause);
            }
            let changed =
                images.wait_for(|image| situation(image) != before || claim_in(image) != claim);
            match tokio::time::timeout_at(next_look, changed).await {
                Ok(Err(_)) => return,
                Err(_) if next_look == next_round => break,
                _ => {}
            }
        }
    }
}

fn claim_in(image: &Image) -> Option<StoreClaim> {
    image.store_owner().map(|owner| owner.claim)
}

/// What calls for a round at once when it changes: the home, and whether an adoption runs.
fn situation(image: &Image) -> (Option<String>, bool) {
    let is_adopting = image.store_owner().is_some_and(|owner| owner.is_adopting);
    (image.tier_home().map(str::to_owned), is_adopting)
}

impl Holder {
    /// Returns whether the store is this cluster's and has no rival, so that this broker may confirm it.
    async fn round(&mut self, home: &str) -> Result<bool, TierError> {
        let tiers = self.tiers.clone();
        let store = tiers.remote.store();
        store.check_identity(home).await?;
        let claims = self.tiers.claims(&self.node, home).await?;
        if let Standing::Rival(rival) = claims.standing {
            self.yield_to(rival).await;
            return Ok(false);
        }
        let is_adopting = claims.owner.is_some_and(|owner| owner.is_adopting);
        let is_confirmed = tiers.is_confirmed(&self.node, home).await?;
        self.node.store.keep_tiered_records(is_adopting || !is_confirmed);
        store.note_confirmation(is_confirmed, self.missing_confirmation(is_confirmed, &claims));
        store.note_ownership(is_adopting.then(|| UNFINISHED.to_owned()));
        let next = self.next_claim(&claims);
        self.seen = claims.owner;
        let unwritten = claims.owner.filter(|owner| claims.newest != Some(owner.claim));
        if unwritten.is_none() {
            store.forget_failed_claim();
        }
        if let Some(owner) = unwritten {
            // Without this, a cluster that cannot write would count past the claims of its rival.
            tiers.write_claim(home, owner.claim).await?;
        } else if let Some(claim) = next {
            let renewal_ms =
                u32::try_from(self.tiers.times.renewal.as_millis()).unwrap_or(u32::MAX);
            let renewal = TierChange::Owner(OwnerChange::Renew { claim, renewal_ms });
            self.tiers.make_claim(&self.node, home, renewal, claim).await?;
            self.seen = Some(StoreOwner { claim, renewal_ms, is_adopting: false });
        }
        Ok(true)
    }

    /// The problem to report, if the confirmation is overdue. Time counts in claims, since the other brokers write
    /// none while the cluster waits for its store.
    fn missing_confirmation(&mut self, is_confirmed: bool, claims: &Claims) -> Option<TierError> {
        let before = self.unconfirmed.take();
        let generation = claims.owner.filter(|_| !is_confirmed)?.claim.generation;
        let others_run = !live_witnesses(&self.node.image(), self.node.id).is_empty();
        let since = before.filter(|(ran, _)| *ran == others_run).map_or(generation, |(_, at)| at);
        self.unconfirmed = Some((others_run, since));
        if generation.saturating_sub(since) < UNCONFIRMED_CLAIMS {
            return None;
        }
        let url = self.tiers.remote.store().url();
        Some(if others_run {
            TierError::Store(ObjectError::WrongBucket(format!(
                "no other broker writes to {url}, so it may be a copy or a former object store; \
                 this broker uploads nothing there. Give all brokers the same object store in \
                 millrace.remote.url"
            )))
        } else {
            TierError::Local(format!(
                "no other broker runs that could confirm {url}, so this broker uploads nothing; \
                 start another broker, or unregister the brokers that were removed permanently"
            ))
        })
    }

    /// The claim that this broker should make now.
    fn next_claim(&self, claims: &Claims) -> Option<StoreClaim> {
        let draw = || self.node.host.random.u64();
        let Some(StoreOwner { claim, is_adopting, .. }) = claims.owner else {
            return Some(StoreClaim { generation: 1, token: draw() });
        };
        let generation = claim.generation.checked_add(1).filter(|_| !is_adopting)?;
        if self.tiers.ownership.is_of_this_run(claims.owner) {
            (self.seen == claims.owner).then_some(StoreClaim { generation, ..claim })
        } else {
            claims.wait.is_zero().then(|| StoreClaim { generation, token: draw() })
        }
    }

    /// Reports a rival, unless its claim was this cluster's own and had not reached this broker's image yet.
    async fn yield_to(&self, rival: StoreClaim) {
        let Some(image) = self.node.fresh_image().await else { return };
        let own = image.store_owner().map(|owner| owner.claim);
        if owner::judge(&[rival].into(), own) != Standing::Rival(rival) {
            return;
        }
        self.node.store.keep_tiered_records(true);
        // The rival's manifests may name these objects.
        *self.tiers.garbage.lock() = Agenda::default();
        let store = self.tiers.remote.store();
        store.note_ownership(Some(format!(
            "another copy of this cluster has used {} since these disks were copied from it or \
             restored, so this cluster neither uploads nor deletes; see `millrace doctor`",
            store.url()
        )));
    }
}
