//! The settings that decide whether acknowledged records can be lost, and which of their values is stricter.

use crate::Durability;

/// A setting that holds for a topic or for the whole cluster, never for one broker, because the controller elects
/// leaders by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SafetySetting {
    /// `min.insync.replicas`. A higher number is stricter.
    MinInsyncReplicas,
    /// `unclean.leader.election.enable`. `false` is stricter.
    UncleanElection,
    /// `millrace.durability`. `fsync` is stricter.
    Durability,
}

impl SafetySetting {
    /// All safety settings.
    pub const ALL: [SafetySetting; 3] =
        [Self::MinInsyncReplicas, Self::UncleanElection, Self::Durability];

    /// The safety setting with this name, if there is one.
    pub fn named(name: &str) -> Option<SafetySetting> {
        Self::ALL.into_iter().find(|setting| setting.name() == name)
    }

    /// The name, which is the same for topics and brokers.
    pub const fn name(self) -> &'static str {
        match self {
            Self::MinInsyncReplicas => "min.insync.replicas",
            Self::UncleanElection => "unclean.leader.election.enable",
            Self::Durability => "millrace.durability",
        }
    }

    /// The value that holds if none is set.
    pub fn default_value(self) -> &'static str {
        match self {
            Self::MinInsyncReplicas => "1",
            Self::UncleanElection => "false",
            Self::Durability => "fsync",
        }
    }

    /// A number that is higher for a stricter value, and equal for two spellings of one value.
    pub fn strictness(self, value: &str) -> u32 {
        let value = value.trim();
        match self {
            Self::MinInsyncReplicas => value.parse().unwrap_or(1),
            Self::UncleanElection => u32::from(!value.eq_ignore_ascii_case("true")),
            Self::Durability => u32::from(value.parse().ok() != Some(Durability::PageCache)),
        }
    }
}
