//! What older snapshots have and the newest one lacks.
//!
//! A backup cannot tell a topic that an operator deleted from one that the cluster lost. So each
//! backup compares its snapshot with the previous one, and notes a [`Loss`] in its manifest. Later
//! manifests carry it on until the topics are back, its time is over, or the operator accepts it.
//! Until then pruning spares the fuller snapshots, and a restore does not choose by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use millrace_command_support::failure::Failure;
use millrace_model::set_of;

use crate::archive::Archive;
use crate::limits::{KEEP_LOST_DAYS, MAX_NAMED_TOPICS};
use crate::manifest::{Loss, LostTopic, Manifest, Topic};
use crate::selection::{Selection, StateKind};

const DAY_MS: i64 = 86_400_000;

impl LostTopic {
    fn is_in(&self, topic: &Topic) -> bool {
        let mut pairs = self.ends.iter().zip(&topic.partitions);
        !self.is_truncated
            && topic.id == self.id
            && topic.partitions.len() >= self.ends.len()
            && pairs.all(|(end, saved)| saved.end >= *end)
    }
}

impl Loss {
    /// What `older`, whose number is `snapshot`, has and `newer` lacks. `truncated` are the topics
    /// with a log that does not continue `older`.
    pub fn between(
        snapshot: u32,
        older: &Manifest,
        newer: &Manifest,
        truncated: &BTreeSet<String>,
    ) -> Loss {
        let mut topics = BTreeMap::new();
        for (name, topic) in &older.topics {
            let ends = topic.partitions.iter().map(|saved| saved.end).collect();
            let is_truncated = truncated.contains(name);
            let mut lost = LostTopic { id: topic.id.clone(), ends, is_truncated };
            let same = newer.topics.get(name).filter(|now| now.id == topic.id);
            if !same.is_some_and(|now| lost.is_in(now)) {
                lost.is_truncated = same.is_some();
                topics.insert(name.clone(), lost);
            }
        }
        let parts = StateKind::ALL.into_iter().filter(|part| older.has(*part) && !newer.has(*part));
        let is_lasting = topics.len() * 2 > older.topics.len();
        Loss { snapshot, since_ms: newer.began_ms, is_lasting, topics, parts: parts.collect() }
    }

    /// Whether these options leave out something that is lost.
    pub fn is_caused_by(&self, selection: &Selection) -> bool {
        self.topics.keys().any(|name| !selection.has_topic(name))
            || self.parts.iter().any(|part| !selection.has(*part))
    }

    /// Whether nothing is lost.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.parts.is_empty()
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topics = self.topics.iter().take(MAX_NAMED_TOPICS).map(|(name, lost)| {
            let what = if lost.is_truncated { "records of topic" } else { "topic" };
            format!("{what} {name}")
        });
        let mut lost = Vec::from_iter(topics);
        if let more @ 1.. = self.topics.len() - lost.len() {
            lost.push(format!("{more} more topic(s)"));
        }
        lost.extend(self.parts.iter().map(|part| format!("the {}", part.name())));
        write!(f, "{} of snapshot {}", lost.join(", "), self.snapshot)
    }
}

/// Drops from `losses` what `newest` has again, what is older than `days`, and the losses whose
/// snapshots are not among `snapshots` any more.
pub fn settle(losses: &mut Vec<Loss>, newest: &Manifest, snapshots: &[u32], days: u32) {
    losses.retain_mut(|loss| {
        loss.topics
            .retain(|name, lost| !newest.topics.get(name).is_some_and(|topic| lost.is_in(topic)));
        loss.parts.retain(|part| !newest.has(*part));
        let is_over = newest.began_ms.saturating_sub(loss.since_ms) >= i64::from(days) * DAY_MS;
        !loss.is_empty() && (loss.is_lasting || !is_over) && snapshots.contains(&loss.snapshot)
    });
}

/// The losses that stand with the snapshot `number`, oldest first. Earlier versions noted none in
/// a manifest, so their snapshots are compared now. `snapshots` are all numbers of the archive.
pub async fn standing(
    archive: &Archive,
    snapshots: &[u32],
    number: u32,
    manifest: &Manifest,
) -> Result<Vec<Loss>, Failure> {
    if let Some(noted) = &manifest.losses {
        return Ok(noted
            .iter()
            .filter(|loss| snapshots.contains(&loss.snapshot))
            .cloned()
            .collect());
    }
    let mut losses = Vec::new();
    let mut newer = None;
    for &snapshot in snapshots.iter().rev().filter(|snapshot| **snapshot < number) {
        let Ok(mut older) = archive.manifest_or_damage(snapshot).await? else { continue };
        let next = newer.as_ref().unwrap_or(manifest);
        losses.push(Loss::between(snapshot, &older, next, &BTreeSet::new()));
        if let Some(noted) = older.losses.take() {
            losses.extend(noted);
            break;
        }
        newer = Some(older);
    }
    losses.sort_by_key(|loss| loss.snapshot);
    settle(&mut losses, manifest, snapshots, KEEP_LOST_DAYS);
    Ok(losses)
}

/// The snapshots that `--keep` spares: the newest `count`, and for each loss the `count` that were
/// the newest before it. `snapshots` rise.
pub fn kept(snapshots: &[u32], count: usize, losses: &[Loss]) -> BTreeSet<u32> {
    let lasts = losses.iter().map(|loss| loss.snapshot).chain([u32::MAX]);
    let up_to = |last| snapshots.iter().rev().filter(move |number| **number <= last).take(count);
    set_of(lasts.flat_map(up_to).copied())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Partition, Quota};

    /// Each word is a topic: a letter for its name, a letter for its id, and its end.
    fn manifest(day: i64, topics: &str) -> Manifest {
        let topics = topics.split_whitespace().map(|word| {
            let saved = Partition { end: word[2..].parse().unwrap(), ..Partition::default() };
            let id = word[1..2].to_owned();
            (word[..1].to_owned(), Topic { id, partitions: vec![saved], ..Topic::default() })
        });
        Manifest { began_ms: day * DAY_MS, topics: topics.collect(), ..Manifest::default() }
    }

    /// Backs up once a day with `--keep 2 --keep-lost-days 3`.
    fn check(days: &[&str], expected: &[u32]) {
        let mut snapshots = vec![];
        let mut losses = vec![];
        let mut previous = Manifest::default();
        for (topics, number) in days.iter().zip(1..) {
            let new = manifest(number.into(), topics);
            losses.push(Loss::between(number - 1, &previous, &new, &BTreeSet::new()));
            settle(&mut losses, &new, &snapshots, 3);
            snapshots.push(number);
            (snapshots, previous) = (Vec::from_iter(kept(&snapshots, 2, &losses)), new);
        }
        assert_eq!(snapshots, expected, "{days:?}");
    }

    #[test]
    fn fuller_snapshots_stay_until_the_loss_ends() {
        let all = "aa5 bb5 cc5";
        let less = "aa5 bb5";
        check(&[all, all, all, "aa6 bb5 cc5 dd1"], &[3, 4]);
        // One topic is deleted, made anew, or truncated.
        for poorer in [less, "aa5 bb5 cx9", "aa5 bb5 cc4"] {
            check(&[all, all, all, poorer, poorer, poorer], &[2, 3, 5, 6]);
            check(&[all, all, all, poorer, poorer, poorer, poorer], &[6, 7]);
        }
        // The cluster is emptied, and perhaps its applications create the topics again.
        for poorer in ["", "aa5", "ax9 bx9 cx9", "aa0 bb0 cc0"] {
            check(&[[all; 2].as_slice(), &[poorer; 20]].concat(), &[1, 2, 21, 22]);
        }
        check(&[all, "aa5", all, all], &[3, 4]);
        check(&[all, "aa5 bb5 cc1", all, all], &[1, 3, 4]);
        check(&[all, less, "", "", "", "", ""], &[1, 2, 6, 7]);
    }

    #[test]
    fn daily_deletions_keep_a_bounded_count() {
        let days = Vec::from_iter(('c'..='z').map(|name| format!("aa5 bb5 {name}{name}1")));
        check(&Vec::from_iter(days.iter().map(String::as_str)), &[20, 21, 22, 23, 24]);
    }

    #[test]
    fn a_loss_names_what_is_lost() {
        let mut older = manifest(0, "aa5 bb5 cc5");
        older.quotas.push(Quota { entity: BTreeMap::new(), values: BTreeMap::new() });
        let loss = Loss::between(7, &older, &manifest(1, "aa5 bb9"), &["b".to_owned()].into());
        assert_eq!(loss.to_string(), "records of topic b, topic c, the quotas of snapshot 7");
    }

    #[tokio::test]
    async fn snapshots_of_earlier_versions_are_compared() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(&crate::store::StoreArguments::at(folder.path())).unwrap();
        let days = [(0, "aa1 bb1 cc1"), (1, "aa1 bb1"), (50, "aa1 bb1"), (51, ""), (99, "")];
        for ((day, topics), number) in days.into_iter().zip(1..) {
            archive.commit(number, &manifest(day, topics)).await.unwrap();
        }
        let losses = standing(&archive, &[1, 2, 3, 4, 5], 5, &manifest(99, "")).await.unwrap();
        let named = Vec::from_iter(losses.iter().map(Loss::to_string));
        assert_eq!(named, ["topic a, topic b of snapshot 3"]);
    }
}
