//! The states of a classic group (Kafka class `ClassicGroupState`).

/// The state of a classic group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ClassicGroupState {
    /// No members.
    #[default]
    Empty,
    /// Waits for members to join; an empty group waits for more of them at first.
    PreparingRebalance { initial: Option<InitialDelay> },
    /// All members have joined; waits for the leader's assignment.
    CompletingRebalance,
    /// Members can fetch their assignment.
    Stable,
}

/// The initial wait of an empty group for more members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InitialDelay {
    /// Length of the current wait.
    pub delay_ms: i32,
    /// How much the wait may still be extended.
    pub remaining_ms: i32,
    /// Whether a member has joined during the current wait, so that it is extended.
    pub extended: bool,
}

impl ClassicGroupState {
    /// The name that tools show.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance { .. } => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }

    /// Whether the members form a generation: the join phase is over and the group is not empty.
    pub fn has_generation(self) -> bool {
        matches!(self, Self::CompletingRebalance | Self::Stable)
    }

    pub fn is_preparing(self) -> bool {
        matches!(self, Self::PreparingRebalance { .. })
    }

    /// Whether this state may follow `before`: the table of legal changes.
    pub fn can_follow(self, before: ClassicGroupState) -> bool {
        match self {
            Self::Empty | Self::CompletingRebalance => before.is_preparing(),
            Self::PreparingRebalance { .. } => !before.is_preparing(),
            Self::Stable => before == Self::CompletingRebalance,
        }
    }
}
