//! Tells apart clusters that have the same cluster id.
//!
//! The image has a constant cluster id, and the chart derives one from the release's name. So a snapshot also stores
//! ids that each cluster draws at random: those of its topics, and those of its voters' directories.

use std::collections::BTreeSet;

use millrace_client::ClusterClient;
use millrace_client::admin::pages::has_user_records;
use millrace_command_support::failure::Failure;
use millrace_model::topic_names::GROUP_OFFSETS;
use millrace_model::{ErrorCode, TopicId, Uuid, set_of};

use crate::manifest::{LastingIds, Manifest};
use crate::retry::{cannot, retry};

/// What is known about which cluster a snapshot or a connection belongs to.
#[derive(Default)]
pub struct Identity {
    pub cluster_id: String,
    pub lasting_ids: LastingIds,
    topic_ids: BTreeSet<String>,
}

/// Whether two identities are of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kinship {
    Same,
    Different,
    /// The cluster id is the same, no topic is, and there are no lasting ids to compare.
    Unknown,
}

/// A cluster as its client sees it.
pub struct Overview {
    pub identity: Identity,
    /// The names of the topics, without the internal ones.
    pub topics: Vec<String>,
    /// How many more topics there are, which the client may not describe. `None` if it may not learn that either.
    pub hidden_topics: Option<u64>,
}

impl Overview {
    /// Asks the cluster.
    pub async fn of(cluster: &ClusterClient) -> Result<Overview, Failure> {
        let cluster_id = cluster.refresh(Some(&[]), false).await?.cluster_id.unwrap_or_default();
        let mut identity = Identity { cluster_id, ..Identity::default() };
        let mut topics = Vec::new();
        let mut pages = cluster.topic_pages("");
        while let Some(page) = pages.next_page().await? {
            for topic in page {
                let id = (!topic.topic_id.is_zero()).then(|| TopicId(topic.topic_id).to_string());
                match topic.name {
                    Some(name) if name == GROUP_OFFSETS => identity.lasting_ids.offsets_topic = id,
                    Some(name) if has_user_records(&name, topic.is_internal) => {
                        topics.push(name);
                        identity.topic_ids.extend(id);
                    }
                    _ => {}
                }
            }
        }
        let mut hidden_topics = Some(pages.hidden().ordinary);
        match retry(cluster, || cluster.describe_quorum()).await {
            Ok(quorum) => {
                let ids = quorum.voters.iter().map(|voter| voter.directory_id);
                let ids = ids.filter(|id| !id.is_zero()).map(|id| id.to_string());
                identity.lasting_ids.directories = set_of(ids);
            }
            // Brokers count hidden topics only for a client with the permission that this request needs.
            Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                hidden_topics = None;
            }
            Err(error) if error.is_temporary() => return Err(cannot("describe the quorum")(error)),
            // Kafka with ZooKeeper has no quorum.
            Err(_) => {}
        }
        Ok(Overview { identity, topics, hidden_topics })
    }
}

impl Identity {
    /// The cluster that a snapshot was taken of.
    pub fn of_snapshot(manifest: &Manifest) -> Identity {
        // Kafka before 2.8 gives all topics the zero id.
        let zero = TopicId(Uuid::ZERO).to_string();
        let ids = manifest.topics.values().map(|topic| &topic.id).filter(|id| **id != zero);
        Identity {
            cluster_id: manifest.cluster_id.clone(),
            lasting_ids: manifest.lasting_ids.clone(),
            topic_ids: set_of(ids.cloned()),
        }
    }

    /// Whether the snapshot with this identity was taken of `cluster`.
    pub fn kinship(&self, cluster: &Identity) -> Kinship {
        if self.cluster_id != cluster.cluster_id {
            return Kinship::Different;
        }
        let saved = &self.lasting_ids;
        let present = &cluster.lasting_ids;
        let has_only_cluster_id = self.topic_ids.is_empty() && saved.is_empty();
        // Directory ids count last, because an operator can choose them with `--initial-controllers`.
        let is_same = if has_only_cluster_id || !self.topic_ids.is_disjoint(&cluster.topic_ids) {
            true
        } else if saved.offsets_topic.is_some() && present.offsets_topic.is_some() {
            saved.offsets_topic == present.offsets_topic
        } else if !saved.directories.is_empty() && !present.directories.is_empty() {
            !saved.directories.is_disjoint(&present.directories)
        } else {
            return Kinship::Unknown;
        };
        if is_same { Kinship::Same } else { Kinship::Different }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is an id: `t` begins that of a topic, `d` of a directory, and `o` of the offsets topic.
    fn identity(words: &str) -> Identity {
        let ids = |kind| {
            let ids = words.split(' ').filter(move |word| word.starts_with(kind));
            ids.map(str::to_owned)
        };
        Identity {
            cluster_id: ids('c').collect(),
            lasting_ids: LastingIds {
                directories: ids('d').collect(),
                offsets_topic: ids('o').next(),
            },
            topic_ids: ids('t').collect(),
        }
    }

    #[test]
    fn a_cluster_is_known_by_any_random_id_that_it_has_kept() {
        for (saved, present, expected) in [
            ("c1 t1 d1", "c2 t1 d1", Kinship::Different),
            ("t1 d1", "t2 d2", Kinship::Different),
            ("d1", "d2", Kinship::Different),
            // Both were formatted with the same directory ids.
            ("t1 d1 o1", "t2 d1 o2", Kinship::Different),
            // All topics are deleted, or all controllers replaced, or both.
            ("t1 d1 d2", "d2 d3", Kinship::Same),
            ("t1 d1", "t1 d2", Kinship::Same),
            ("t1 d1 o1", "d2 o1", Kinship::Same),
            // Snapshots of release 0.5.0.
            ("t1 t2", "t2 d1", Kinship::Same),
            ("", "t1 d1", Kinship::Same),
            ("t1", "t2 d1 o1", Kinship::Unknown),
        ] {
            assert_eq!(identity(saved).kinship(&identity(present)), expected, "{saved}, {present}");
        }
    }
}
