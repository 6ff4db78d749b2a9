//! What the controller holds against the replicas of a partition (REPL-26 to REPL-30).

use millrace_model::BrokerId;

/// The replicas of one partition whose logs may be wrong, by the kind of doubt. Each list is in the
/// order of the replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Doubts {
    /// Members of ISR or ELR whose broker has started without proof of a clean stop. Their files may
    /// be old, so they serve no client until another member has been compared with them.
    pub unverified: Vec<BrokerId>,
    /// Replicas that have reported damage and have not been in sync with another replica since. Also those
    /// whose directory is lost, until the partition has a leader (REPL-14).
    pub damaged: Vec<BrokerId>,
    /// Damaged replicas that were elected and could not serve. They are not elected again until their
    /// broker restarts.
    pub unusable: Vec<BrokerId>,
}

impl Doubts {
    /// Drops the damage of one replica. It reports again what is still damaged.
    pub(crate) fn forget_damage(&mut self, broker: BrokerId) {
        self.damaged.retain(|other| *other != broker);
        self.unusable.retain(|other| *other != broker);
    }

    /// Keeps each of `replicas` once and in that order, so that equal doubts are equal values.
    pub(crate) fn order_by(&mut self, replicas: &[BrokerId]) {
        for list in [&mut self.unverified, &mut self.damaged, &mut self.unusable] {
            if !list.is_empty() {
                *list = replicas.iter().copied().filter(|replica| list.contains(replica)).collect();
            }
        }
    }
}
