//! The order in which topics are saved.
//!
//! A position must not be ahead of the records that it counts, and a schema must not be behind the
//! records that use it. A compacted log cannot be cut at an earlier moment, since compaction may
//! have removed the value that was the newest then. So each stage is copied to its end before the
//! ends of the next one are read.

use clap::Args;

use crate::manifest::Topic;
use crate::selection::Pattern;

/// The options that name the topics with a stage of their own.
#[derive(Args, Debug)]
pub struct Stages {
    /// Topics with connector offsets, which are saved first; may be repeated [default: compacted
    /// topics with "offset" in their name, and *.checkpoints.internal]
    #[arg(long, value_name = "REGEX", value_parser = Pattern::parse)]
    positions_topic: Vec<Pattern>,
    /// Topics with schemas, which are saved last; may be repeated [default: _schemas]
    #[arg(long, value_name = "REGEX", value_parser = Pattern::parse)]
    schemas_topic: Vec<Pattern>,
}

/// Topics that are saved together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Positions,
    /// Compacted topics without a stage of their own. They may hold positions under a name that
    /// does not show it.
    Compacted,
    Plain,
    Schemas,
}

impl Stage {
    /// The stages in their order.
    pub const ALL: [Stage; 4] = [Stage::Positions, Stage::Compacted, Stage::Plain, Stage::Schemas];

    /// Whether a topic of the stage `own` that is not saved yet is saved in this one. A topic that
    /// was created behind its stage is saved only if a saved position may count its records.
    pub fn takes(self, own: Stage) -> bool {
        self == own || (self, own) == (Stage::Plain, Stage::Compacted)
    }
}

impl Stages {
    /// The stage of a topic.
    pub fn of(&self, name: &str, topic: &Topic) -> Stage {
        let is_named = |patterns: &[Pattern], by_default: bool| match patterns {
            [] => by_default,
            given => given.iter().any(|pattern| pattern.matches(name)),
        };
        let sounds_so =
            name.to_lowercase().contains("offset") || name.ends_with(".checkpoints.internal");
        if is_named(&self.positions_topic, topic.is_compacted() && sounds_so) {
            Stage::Positions
        } else if is_named(&self.schemas_topic, name == "_schemas") {
            Stage::Schemas
        } else if topic.is_compacted() {
            Stage::Compacted
        } else {
            Stage::Plain
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_options_choose_the_stage() {
        let check = |stages: &Stages, name: &str, policy: &str, expected| {
            let settings = [("cleanup.policy".to_owned(), policy.to_owned())].into();
            let topic = Topic { settings, ..Topic::default() };
            assert_eq!(stages.of(name, &topic), expected, "{name}");
        };
        let usual = Stages { positions_topic: Vec::new(), schemas_topic: Vec::new() };
        for name in ["connect-offsets", "mm2-offset-syncs.b.internal", "a.checkpoints.internal"] {
            check(&usual, name, "compact", Stage::Positions);
        }
        check(&usual, "carbon-offsets", "delete", Stage::Plain);
        check(&usual, "counts-changelog", "compact,delete", Stage::Compacted);
        check(&usual, "_schemas", "compact", Stage::Schemas);
        let [positions_topic, schemas_topic] =
            ["marks", "types"].map(|text| vec![Pattern::parse(text).unwrap()]);
        let given = Stages { positions_topic, schemas_topic };
        check(&given, "marks", "delete", Stage::Positions);
        check(&given, "carbon-offsets", "compact", Stage::Compacted);
        check(&given, "types", "compact", Stage::Schemas);
    }
}
