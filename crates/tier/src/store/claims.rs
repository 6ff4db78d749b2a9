//! Finds, writes and deletes the claims in a store (TIER-17, TIER-24 and TIER-25).
//!
//! A store may keep years of claims, and their names do not sort by age: `1000-` comes before `999-`. But the claims
//! of one *series* share the start of their names, so one request lists them. A *mark* names the newest series.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_host::Mutex;
use millrace_model::StoreClaim;
use millrace_objects::TakePage;

use super::{MAX_IDENTITY_BYTES, Store};
use crate::error::TierError;
use crate::health::Sort;
use crate::limits::{MAX_DELETED_CLAIMS, MAX_FOLLOWED_SERIES, MAX_REFUSED_CLAIMS};
use crate::names::{claim_name, claims_prefix, mark_key, marks_prefix, parse_claim, parse_mark};

/// The generations of a series differ only in their last two digits. It is part of the format.
const SERIES_LENGTH: u64 = 100;

/// Begins the line of a claim that says after how many milliseconds the next one comes.
const RENEWAL_LINE: &str = "renewal.ms=";

/// What a broker remembers of its searches for the newest claims.
#[derive(Default)]
pub(super) struct Search {
    /// For each `HOME`, the newest series in which a search has found a claim. Release 0.4.0 writes no marks.
    series: Mutex<BTreeMap<String, u64>>,
    /// Held while all claims are listed, so that other searches can use the result.
    listing_all: tokio::sync::Mutex<()>,
}

/// The claims with the highest generation so far. Older ones decide nothing.
#[derive(Default)]
struct Newest(BTreeSet<StoreClaim>);

impl Newest {
    fn add(&mut self, keys: &[String]) {
        for claim in keys.iter().filter_map(|key| parse_claim(key)) {
            let highest = self.0.last().map_or(0, |newest| newest.generation);
            if claim.generation > highest {
                self.0.clear();
            }
            if claim.generation >= highest {
                self.0.insert(claim);
            }
        }
    }

    fn series(&self) -> Option<u64> {
        self.0.last().copied().map(series_of)
    }
}

fn series_of(claim: StoreClaim) -> u64 {
    claim.generation / SERIES_LENGTH
}

impl Store {
    /// The claims to `home` that have the highest generation (TIER-24). The caller has checked the store's `identity`.
    pub async fn claims(&self, home: &str) -> Result<BTreeSet<StoreClaim>, TierError> {
        let mut first_page = Newest::default();
        let mut take = |keys: Vec<String>| {
            first_page.add(&keys);
            false
        };
        if self.scan(&claims_prefix(home), &mut take).await? {
            return Ok(first_page.0);
        }
        let known = self.marked_series(home).await?.max(self.remembered_series(home));
        let start = known.map(|series| series.max(first_page.series().unwrap_or(0)));
        if let Some(newest) = self.follow(home, start).await? {
            return Ok(newest.0);
        }
        let _turn = self.search.listing_all.lock().await;
        // Another search may have listed all claims meanwhile.
        if let Some(newest) = self.follow(home, self.remembered_series(home)).await? {
            return Ok(newest.0);
        }
        tracing::info!(
            home,
            "the object store has many old ownership claims and no recent marker; listing all \
             claims"
        );
        Ok(self.list_all(home).await?.0)
    }

    /// Lists all claims to `home`, so that later searches also find those that release 0.4.0 has written after a gap.
    /// It takes a request for each page of old claims.
    pub async fn review_claims(&self, home: &str) -> Result<(), TierError> {
        let _turn = self.search.listing_all.lock().await;
        self.list_all(home).await.map(drop)
    }

    /// Writes a claim that the metadata has recorded, and then its mark.
    pub async fn write_claim(
        &self,
        home: &str,
        claim: StoreClaim,
        renewal: Duration,
    ) -> Result<(), TierError> {
        let key = claims_prefix(home) + &claim_name(claim);
        let content = format!("version=1\n{RENEWAL_LINE}{}\n", renewal.as_millis());
        self.noted(Sort::WriteClaim, self.objects.put(&key, content.into()).await)?;
        self.mark(home, claim).await
    }

    /// Marks the series of the `newest` claim in the store, unless it has a mark. The first series needs none, since
    /// it fits into one page.
    pub async fn mark(&self, home: &str, newest: StoreClaim) -> Result<(), TierError> {
        let series = series_of(newest);
        if series == 0 || self.marked_series(home).await? >= Some(series) {
            return Ok(());
        }
        let written = self.objects.put(&mark_key(home, series), "version=1\n".into()).await;
        self.noted(Sort::WriteClaim, written)
    }

    /// Deletes some of the claims and marks that a `written` claim has replaced (TIER-25). Its predecessor stays, so
    /// that a listing which runs meanwhile finds at least one claim. A failure does no harm, and is not reported.
    pub async fn delete_old_claims(&self, home: &str, written: StoreClaim) {
        let generation_if_old = |key: &str| match parse_claim(key) {
            Some(StoreClaim { generation, .. }) => {
                (generation.saturating_add(1) < written.generation).then_some(generation)
            }
            None => parse_mark(key)
                .filter(|series| *series < series_of(written))
                .map(|series| series * SERIES_LENGTH),
        };
        // The oldest go first, because a retention policy releases them first.
        let mut oldest = BTreeSet::new();
        let mut take = |keys: Vec<String>| {
            for key in keys {
                oldest.extend(generation_if_old(&key).map(|generation| (generation, key)));
                if oldest.len() > MAX_DELETED_CLAIMS {
                    oldest.pop_last();
                }
            }
            oldest.is_empty()
        };
        let _ = self.objects.scan(&claims_prefix(home), &mut take).await;
        let mut refusals = 0;
        for (_, key) in oldest {
            if let Err(error) = self.objects.delete(&key).await {
                refusals += 1;
                if error.is_retriable() || refusals == MAX_REFUSED_CLAIMS {
                    break;
                }
            }
        }
    }

    /// Ends the problem of a claim that could not be written. Another broker may write all later ones, so no
    /// success would end it.
    pub fn forget_failed_claim(&self) {
        self.health.note(Sort::WriteClaim, None);
    }

    /// How soon the maker of a claim renews it; `None` if the claim is gone, or does not say.
    pub async fn renewal_of(
        &self,
        home: &str,
        claim: StoreClaim,
    ) -> Result<Option<Duration>, TierError> {
        let key = claims_prefix(home) + &claim_name(claim);
        let content = self.try_read(&key, 0..MAX_IDENTITY_BYTES).await?.unwrap_or_default();
        let text = String::from_utf8_lossy(&content);
        let millis = text.lines().find_map(|line| line.strip_prefix(RENEWAL_LINE)?.parse().ok());
        Ok(millis.map(Duration::from_millis))
    }

    /// Lists the series from `start` on, until one has no claim. `None` if `start` itself has none, or if the newest
    /// claim lies too far on.
    async fn follow(&self, home: &str, start: Option<u64>) -> Result<Option<Newest>, TierError> {
        let Some(mut next) = start else { return Ok(None) };
        let mut newest = None;
        for _ in 0..MAX_FOLLOWED_SERIES {
            // The names of some much older and much newer claims begin with these digits too.
            let found = self.newest_among(&format!("{}{next}", claims_prefix(home))).await?;
            let Some(series) = found.series().filter(|series| *series >= next) else {
                return Ok(newest);
            };
            let mut remembered = self.search.series.lock();
            let remembered = remembered.entry(home.to_owned()).or_default();
            *remembered = series.max(*remembered);
            next = series + 1;
            newest = Some(found);
        }
        Ok(None)
    }

    async fn list_all(&self, home: &str) -> Result<Newest, TierError> {
        let newest = self.newest_among(&claims_prefix(home)).await?;
        if let Some(series) = newest.series() {
            self.search.series.lock().insert(home.to_owned(), series);
        }
        Ok(newest)
    }

    /// The newest of the claims whose keys begin with `start`.
    async fn newest_among(&self, start: &str) -> Result<Newest, TierError> {
        let mut newest = Newest::default();
        let mut take = |keys: Vec<String>| {
            newest.add(&keys);
            true
        };
        self.scan(start, &mut take).await?;
        Ok(newest)
    }

    async fn marked_series(&self, home: &str) -> Result<Option<u64>, TierError> {
        let mut series = None;
        let mut take = |keys: Vec<String>| {
            series = series.max(keys.iter().filter_map(|key| parse_mark(key)).max());
            series.is_none()
        };
        self.scan(&marks_prefix(home), &mut take).await?;
        Ok(series)
    }

    /// The first series is left out, because the names of its claims have no common start.
    fn remembered_series(&self, home: &str) -> Option<u64> {
        self.search.series.lock().get(home).copied().filter(|series| *series > 0)
    }

    async fn scan(&self, start: &str, take: &mut TakePage<'_>) -> Result<bool, TierError> {
        self.noted(Sort::ListClaims, self.objects.scan(start, take).await)
    }
}
