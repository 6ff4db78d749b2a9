//! A member of a streams group: one thread of an application's process.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_protocol::messages::streams_group_member_metadata_value::StreamsGroupMemberMetadataValue;
use twox_hash::XxHash3_64;

use super::tasks::{Role, Task, Tasks};

/// Approximate memory of a client tag beside its texts.
const TAG_OVERHEAD_BYTES: usize = 64;

/// What a member has told about itself. Its tags ascend by key.
pub(crate) type Profile = StreamsGroupMemberMetadataValue;

/// A member, as its two records describe it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Member {
    pub profile: Arc<Profile>,
    pub progress: Arc<Progress>,
}

/// How far a member has come on the way to its target.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Progress {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: MemberState,
    /// The tasks that the member may run.
    pub assigned: Tasks,
    /// The tasks that the member must revoke and may still run. An active task that becomes a
    /// standby is here and in `assigned`.
    pub pending_revocation: Tasks,
    /// For each active task, assigned or pending, the epoch in which the member got it.
    pub active_since: BTreeMap<Task, i32>,
}

/// A member's state (Kafka class `streams.MemberState`). The numbers are those in records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member has the target of its epoch.
    #[default]
    Stable = 1,
    /// The member must revoke tasks before it can continue.
    UnrevokedTasks = 2,
    /// The member waits for tasks that other members must release.
    UnreleasedTasks = 3,
    /// Written by a newer version.
    Unknown = 127,
}

impl Default for Member {
    fn default() -> Self {
        // The record's own defaults of these fields are empty texts.
        let profile = Profile { instance_id: None, rack_id: None, ..Profile::default() };
        Member { profile: Arc::new(profile), progress: Arc::default() }
    }
}

impl MemberState {
    pub fn from_code(code: i8) -> MemberState {
        let known = [Self::Stable, Self::UnrevokedTasks, Self::UnreleasedTasks];
        known.into_iter().find(|state| *state as i8 == code).unwrap_or(Self::Unknown)
    }
}

impl Progress {
    /// Whether the member has all of its target of this epoch.
    pub fn has_reached(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// Whether the member may run the task in any role.
    pub fn holds(&self, task: &Task) -> bool {
        self.assigned.0.contains_key(task) || self.pending_revocation.0.contains_key(task)
    }

    /// The tasks that the member may run in any role, each once.
    pub fn held(&self) -> impl Iterator<Item = &Task> {
        let pending = self.pending_revocation.0.keys();
        self.assigned.0.keys().chain(pending.filter(|task| !self.assigned.0.contains_key(*task)))
    }
}

impl Member {
    /// The value of a client tag.
    pub fn tag(&self, key: &str) -> Option<&str> {
        let tags = &self.profile.client_tags;
        let place = tags.binary_search_by(|tag| tag.key.as_str().cmp(key)).ok()?;
        Some(&tags[place].value)
    }

    /// Approximate memory of the texts that the client chose.
    pub fn text_bytes(&self) -> usize {
        let profile = &*self.profile;
        let host = profile.user_endpoint.as_ref().map(|endpoint| &endpoint.host);
        let optional = [profile.instance_id.as_ref(), profile.rack_id.as_ref(), host];
        let texts = optional.into_iter().flatten().chain([&profile.client_id, &profile.process_id]);
        let tags = profile.client_tags.iter();
        texts.map(String::len).sum::<usize>()
            + tags.map(|tag| tag.key.len() + tag.value.len() + TAG_OVERHEAD_BYTES).sum::<usize>()
    }

    /// A hash of the member's entry in the map of endpoints; 0 if it has no endpoint.
    pub fn endpoint_hash(&self) -> u64 {
        let Some(endpoint) = &self.profile.user_endpoint else { return 0 };
        let mut hash =
            XxHash3_64::oneshot_with_seed(endpoint.port.into(), endpoint.host.as_bytes());
        for (task, role) in &self.progress.assigned.0 {
            let partition = u64::from(task.partition.cast_unsigned());
            let seed = hash ^ (partition << 1 | u64::from(*role == Role::Standby));
            hash = XxHash3_64::oneshot_with_seed(seed, task.subtopology.as_bytes());
        }
        hash
    }
}
