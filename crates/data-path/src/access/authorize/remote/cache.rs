//! The verdicts of the policy service. When the cache is full, the oldest answer leaves.

use std::time::Duration;

use millrace_model::BoundedCache;
use millrace_model::limits::MAX_POLICY_CACHE_BYTES;
use tokio::time::Instant;

use super::Key;
use crate::access::authorize::rule::Rule;

/// The time between two tries of a request that got no answer.
const RETRY: Duration = Duration::from_secs(1);

/// How long after its end a verdict still serves a request that began with it.
const GRACE: Duration = Duration::from_secs(30);

/// The least number of verdicts that the cache holds, since Produce and Fetch get theirs through
/// it.
const MIN_SIZE: usize = 10_000;

pub(super) struct Cache {
    life: Duration,
    verdicts: BoundedCache<Key, Cached>,
}

#[derive(Clone)]
pub(super) struct Cached {
    pub(super) rule: Rule,
    pub(super) renew_at: Instant,
    ends_at: Instant,
}

impl Cache {
    /// With a `size` of 0 every request asks the service.
    pub(super) fn new(life: Duration, size: usize) -> Cache {
        Cache {
            life: if size == 0 { Duration::ZERO } else { life },
            verdicts: BoundedCache::new(size.max(MIN_SIZE), MAX_POLICY_CACHE_BYTES),
        }
    }

    pub(super) fn living(&self, key: &Key, now: Instant) -> Option<&Cached> {
        self.verdicts.get(key).filter(|cached| now < cached.ends_at)
    }

    pub(super) fn recent(&self, key: &Key, now: Instant) -> Option<Rule> {
        let cached = self.verdicts.get(key).filter(|cached| now < cached.ends_at + GRACE)?;
        Some(cached.rule.clone())
    }

    /// Stores an answer or its absence, and returns the verdict that now holds.
    pub(super) fn store(&mut self, key: &Key, allows: Option<bool>, now: Instant) -> Rule {
        let living = self.verdicts.get_mut(key).filter(|cached| now < cached.ends_at);
        let (rule, renew_at, ends_at) = match (allows, living) {
            (Some(allows), _) => (Rule::Policy { allows }, now + self.life / 2, now + self.life),
            (None, None) => (Rule::NoAnswer, now + RETRY, now + RETRY),
            (None, Some(living)) => {
                living.renew_at = now + RETRY;
                return living.rule.clone();
            }
        };
        let bytes = name_bytes(key);
        if bytes <= MAX_POLICY_CACHE_BYTES {
            self.verdicts.insert(
                key.clone(),
                Cached { rule: rule.clone(), renew_at, ends_at },
                bytes,
            );
        }
        rule
    }
}

fn name_bytes(key: &Key) -> usize {
    key.principal.as_str().len() + key.request.name.as_deref().map_or(0, str::len)
}

#[cfg(test)]
mod tests {
    use millrace_model::{Operation, Principal, ResourceKind};

    use super::*;
    use crate::access::authorize::remote::AccessRequest;

    const LIFE: Duration = Duration::from_secs(60);

    fn key(name: &str) -> Key {
        let name = Some(name.into());
        Key {
            request: AccessRequest { operation: Operation::Read, kind: ResourceKind::Group, name },
            principal: Principal::user("alice"),
            address: [127, 0, 0, 1].into(),
            listener: "CLIENTS".into(),
        }
    }

    #[test]
    fn silence_neither_shortens_nor_extends_a_verdict() {
        let mut cache = Cache::new(LIFE, 1);
        let key = key("g");
        let start = Instant::now();
        cache.store(&key, Some(true), start);
        assert_eq!(cache.living(&key, start).unwrap().renew_at, start + LIFE / 2);
        assert!(cache.store(&key, None, start + LIFE / 2).allows());
        assert!(cache.living(&key, start + LIFE).is_none());
        assert!(!cache.store(&key, None, start + LIFE).allows());
        assert!(!cache.recent(&key, start + LIFE).unwrap().allows());
        assert!(cache.living(&key, start + LIFE + RETRY).is_none());
    }

    #[test]
    fn a_full_cache_keeps_renewed_verdicts() {
        let mut cache = Cache::new(LIFE, MIN_SIZE);
        let now = Instant::now();
        for number in (0..MIN_SIZE).chain([0, MIN_SIZE]) {
            cache.store(&key(&number.to_string()), Some(true), now);
        }
        let kept = (0..=MIN_SIZE).filter_map(|number| cache.living(&key(&number.to_string()), now));
        assert_eq!(kept.count(), MIN_SIZE);
        assert!(cache.living(&key("0"), now).is_some() && cache.living(&key("1"), now).is_none());
        cache.store(&key(&"x".repeat(MAX_POLICY_CACHE_BYTES)), Some(false), now);
        assert!(cache.verdicts.bytes() <= MAX_POLICY_CACHE_BYTES);
    }
}
