//! The limits of topic policies, and the names of their rules. The names are stored, and are also the options of `millrace policies set`.

/// The beginning of the names of the covered topics.
pub const PREFIX: &str = "prefix";
/// A regular expression for the whole names of topics that are not covered.
pub const EXCLUDE: &str = "exclude";
/// A regular expression that the whole name of a topic must match.
pub const NAME_PATTERN: &str = "name-pattern";
/// The fewest replicas of a partition.
pub const MIN_REPLICAS: &str = "min-replicas";
/// The most partitions of one topic.
pub const MAX_PARTITIONS: &str = "max-partitions";
/// The most partitions of all covered topics together.
pub const MAX_TOTAL_PARTITIONS: &str = "max-total-partitions";
/// The lowest value of a setting.
pub const MIN: &str = "min";
/// The highest value of a setting.
pub const MAX: &str = "max";
/// The only value of a setting.
pub const REQUIRE: &str = "require";
/// The covered topics cannot be deleted. This rule has an empty value.
pub const PROTECT: &str = "protect";

/// The rules whose values have the form `NAME=VALUE`. A policy may have several of each.
pub const OF_SETTINGS: [&str; 3] = [MIN, MAX, REQUIRE];

/// Topic policies of a cluster: several for each of some hundred teams.
pub const MAX_POLICIES: usize = 1_000;

/// Rules of one topic policy. A topic has about 50 settings.
pub const MAX_POLICY_RULES: usize = 100;

/// Bytes of the value of a policy's rule. A pattern can list some dozen topics.
pub const MAX_POLICY_VALUE_BYTES: usize = 2_000;
