//! What the claims in a store say of a cluster (TIER-17).

use std::collections::BTreeSet;

use millrace_model::StoreClaim;

/// How a cluster stands to a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The newest claim in the store has the cluster's token.
    Owner,
    /// The store has no claim, or only ones that the cluster's own will pass once it is written.
    Unclaimed,
    /// The store has this claim, which the cluster's metadata has never had. That metadata is a copy or has gone
    /// back, or this broker's image of it lags.
    Rival(StoreClaim),
}

/// Compares the `claims` of a listing with the cluster's `own`, which must be read after the listing.
pub fn judge(claims: &BTreeSet<StoreClaim>, own: Option<StoreClaim>) -> Standing {
    let is_rival = |claim: &&StoreClaim| {
        own.is_none_or(|own| claim.generation >= own.generation && **claim != own)
    };
    if let Some(rival) = claims.iter().rfind(is_rival) {
        return Standing::Rival(*rival);
    }
    let newest = claims.last().zip(own);
    if newest.is_some_and(|(newest, own)| newest.token == own.token) {
        Standing::Owner
    } else {
        Standing::Unclaimed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(generation: u64, token: u64) -> StoreClaim {
        StoreClaim { generation, token }
    }

    fn check(claims: &[StoreClaim], own: Option<StoreClaim>, expected: Standing) {
        assert_eq!(judge(&claims.iter().copied().collect(), own), expected, "{claims:?} {own:?}");
    }

    #[test]
    fn a_cluster_owns_the_store_while_the_newest_claim_has_its_token() {
        let own = Some(claim(5, 7));
        check(&[claim(4, 1), claim(5, 7)], own, Standing::Owner);
        check(&[claim(4, 7)], own, Standing::Owner);
        check(&[claim(4, 1)], own, Standing::Unclaimed);
        check(&[], own, Standing::Unclaimed);
        check(&[], None, Standing::Unclaimed);
    }

    #[test]
    fn a_claim_that_the_metadata_has_never_had_is_a_rivals() {
        let own = Some(claim(5, 7));
        check(&[claim(5, 7), claim(6, 7)], own, Standing::Rival(claim(6, 7)));
        check(&[claim(5, 1), claim(5, 7)], own, Standing::Rival(claim(5, 1)));
        check(&[claim(1, 1)], None, Standing::Rival(claim(1, 1)));
    }
}
