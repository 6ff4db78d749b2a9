//! Which of the objects below a partition's prefix can be deleted (TIER-11).

use std::collections::BTreeSet;

use millrace_model::{LeaderEpoch, ObjectName, Planted};

use crate::names::Object;

/// What a listing has shown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Objects that no manifest will ever name.
    pub garbage: Vec<Object>,
    /// Objects of the current leadership that a running change may still commit. A newer manifest
    /// turns the rest of them into garbage.
    pub undecided: Vec<Object>,
    /// Objects that the manifest names, and the listing lacks.
    pub missing: Vec<Object>,
}

/// Compares a listing with the `named` objects of the committed `manifest`. The manifest and the
/// `leader_epoch` must come from one image, which may be old.
pub fn judge(
    listed: &BTreeSet<Object>,
    named: &BTreeSet<Object>,
    manifest: Option<ObjectName>,
    leader_epoch: LeaderEpoch,
) -> Findings {
    let mut findings =
        Findings { missing: named.difference(listed).copied().collect(), ..Findings::default() };
    for object @ (name, _) in listed.difference(named) {
        let mut is_passed = Some(*name) < manifest || name.epoch < leader_epoch;
        if Planted::SweepsNewer.is_here() {
            is_passed = true;
        }
        if Planted::GarbageKept.is_here() {
            is_passed = false;
        }
        if is_passed {
            findings.garbage.push(*object);
        } else if name.epoch == leader_epoch {
            findings.undecided.push(*object);
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::ObjectKind;

    fn parts(names: &[(i32, u64)]) -> Vec<Object> {
        let name = |&(epoch, number)| ObjectName { epoch: LeaderEpoch(epoch), number };
        names.iter().map(name).map(|name| (name, ObjectKind::Part)).collect()
    }

    #[test]
    fn only_objects_that_no_later_manifest_can_name_are_garbage() {
        let listed = BTreeSet::from_iter(parts(&[(1, 1), (1, 2), (2, 4), (2, 9), (3, 1), (4, 1)]));
        let named = BTreeSet::from_iter(parts(&[(1, 1), (1, 3)]));
        let manifest = Some(ObjectName { epoch: LeaderEpoch(2), number: 5 });
        let same = judge(&listed, &named, manifest, LeaderEpoch(2));
        assert_eq!(same.garbage, parts(&[(1, 2), (2, 4)]));
        assert_eq!((same.undecided, same.missing), (parts(&[(2, 9)]), parts(&[(1, 3)])));
        let later = judge(&listed, &named, manifest, LeaderEpoch(3));
        assert_eq!(later.garbage, parts(&[(1, 2), (2, 4), (2, 9)]));
        assert_eq!(later.undecided, parts(&[(3, 1)]));
        assert!(judge(&listed, &BTreeSet::new(), None, LeaderEpoch(1)).garbage.is_empty());
    }
}
