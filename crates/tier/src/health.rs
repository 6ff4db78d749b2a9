//! What is wrong with the store and its objects, for `doctor` and the metrics.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::Duration;

use millrace_host::{Clock, Mutex, log_limited};
use millrace_model::{ObjectName, PartitionId, TierId};
use tokio::time::Instant;

use crate::error::TierError;
use crate::limits::MAX_UNREADABLE;
use crate::manifest::Manifest;
use crate::names::{Object, TierRef};

/// What a broker asks of a store. One sort may work while another fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sort {
    Identity,
    Read,
    Write,
    List,
    Delete,
    Unseal,
    ListClaims,
    WriteClaim,
    Owner,
    Confirmation,
}

/// A failure that no later request has shown to be over.
#[derive(Clone, Debug)]
pub struct Problem {
    /// The latest error.
    pub error: TierError,
    /// When the first error came.
    pub since: Instant,
    /// When the latest error came.
    pub at: Instant,
}

/// An object that is missing or damaged.
#[derive(Clone, Debug)]
pub struct Unreadable {
    /// The object's partition.
    pub id: PartitionId,
    /// The object's tier.
    pub tier: TierId,
    /// The newest manifest that is known to name the object.
    pub manifest: Option<ObjectName>,
    /// What is wrong with the object.
    pub problem: Problem,
    /// The block or piece that has failed; `None` for the whole object.
    piece: Option<usize>,
}

/// The problems that this broker has met.
pub struct Health {
    clock: Clock,
    of_store: Mutex<BTreeMap<Sort, Problem>>,
    of_objects: Mutex<BTreeMap<(PartitionId, Object), Unreadable>>,
}

impl Health {
    pub(crate) fn new(clock: Clock) -> Health {
        Health { clock, of_store: Mutex::default(), of_objects: Mutex::default() }
    }

    /// The problems of the store as a whole. Work that fails is repeated, so a problem that has not
    /// come again within `memory` is over.
    pub fn problems(&self, memory: Duration) -> Vec<Problem> {
        let now = self.clock.now();
        let mut problems = self.of_store.lock();
        problems.retain(|_, problem| now - problem.at <= memory);
        problems.values().cloned().collect()
    }

    /// Forgets the problems of a store that the cluster has given up.
    pub fn clear(&self) {
        self.of_store.lock().clear();
    }

    /// The missing and damaged objects. It forgets those for which `still_counts` is false.
    pub fn unreadable(&self, still_counts: &dyn Fn(&Unreadable) -> bool) -> Vec<Unreadable> {
        let mut objects = self.of_objects.lock();
        objects.retain(|_, object| still_counts(object));
        objects.values().cloned().collect()
    }

    /// Notes what became of reading an object that the manifest of `tier` names.
    pub fn note_object(&self, tier: &TierRef, object: Object, error: Option<&TierError>) {
        self.note_piece(tier, object, None, error);
    }

    /// The same for one block or piece. Only the piece that was damaged shows that it is mended.
    pub(crate) fn note_piece(
        &self,
        tier: &TierRef,
        object: Object,
        piece: Option<usize>,
        error: Option<&TierError>,
    ) {
        let key = (tier.id, object);
        let mut objects = self.of_objects.lock();
        let known = objects.get(&key);
        let Some(error) = error else {
            if known.is_some_and(|known| known.piece.is_none() || known.piece == piece) {
                objects.remove(&key);
            }
            return;
        };
        if error.is_of_object() && (objects.len() < MAX_UNREADABLE || known.is_some()) {
            let at = self.clock.now();
            let since = known.map_or(at, |known| known.problem.since);
            let unreadable = Unreadable {
                id: tier.id,
                tier: tier.pointer.id,
                manifest: tier.pointer.manifest,
                problem: Problem { error: error.clone(), since, at },
                piece: piece.filter(|_| matches!(error, TierError::Damaged(_))),
            };
            objects.insert(key, unreadable);
        }
    }

    /// Forgets the missing objects of a partition that a listing has shown.
    pub fn note_listed(&self, id: PartitionId, is_listed: &dyn Fn(&Object) -> bool) {
        self.of_objects.lock().retain(|(partition, object), known| {
            let is_missing = matches!(known.problem.error, TierError::Missing(_));
            !(*partition == id && is_missing && is_listed(object))
        });
    }

    /// Forgets the objects of a partition that a newer, committed manifest does not name.
    pub(crate) fn note_manifest(&self, id: PartitionId, manifest: &Manifest) {
        let mut named = None;
        self.of_objects.lock().retain(|(partition, object), known| {
            if *partition != id || known.manifest >= Some(manifest.id) {
                return true;
            }
            known.manifest = Some(manifest.id);
            named.get_or_insert_with(|| manifest.objects()).contains(object)
        });
    }

    /// Notes what became of a request.
    pub(crate) fn note(&self, sort: Sort, error: Option<&TierError>) {
        let mut problems = self.of_store.lock();
        let Some(error) = error else { return drop(problems.remove(&sort)) };
        let at = self.clock.now();
        let since = problems.get(&sort).map_or(at, |known| known.since);
        problems.insert(sort, Problem { error: error.clone(), since, at });
        drop(problems);
        let kind =
            if let TierError::Store(error) = error { Some(discriminant(error)) } else { None };
        let effect = match sort {
            Sort::Delete => "cannot delete an object of a tier; trying again later",
            _ => {
                "cannot use the object store of tiered topics; records stay on the local disk until they are uploaded"
            }
        };
        log_limited!(warn, format!("{sort:?} {kind:?}"), %error, "{effect}");
    }
}
