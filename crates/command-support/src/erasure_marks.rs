//! Tells whether keys were erased from a topic since a copy of it was made.
//!
//! A reader cannot learn which keys were erased. So a backup or a mirror records the *mark* of each topic, which
//! names the topic's latest erasure, and compares it with the mark that the cluster reports later.

use std::collections::BTreeMap;

use millrace_client::{ClientError, ClusterClient};

/// Stands before the id of an erasure that is not complete.
const OPEN: &str = "open:";

/// The mark of each topic that has had an erasure, by the topic's name.
pub type Marks = BTreeMap<String, String>;

/// The marks of the topics that the client may read. Kafka and releases without erasures have none.
pub async fn latest(cluster: &ClusterClient) -> Result<Marks, ClientError> {
    let all = match cluster.erasures_for_reader().await {
        Err(ClientError::NeedsMillrace { .. }) => Vec::new(),
        all => all?,
    };
    let mut marks = Marks::new();
    for erasure in all {
        let state = if erasure.completed_at.is_some() { "" } else { OPEN };
        let mark = format!("{state}{}", erasure.id);
        marks.extend(erasure.topics.into_iter().map(|topic| (topic, mark.clone())));
    }
    Ok(marks)
}

/// Whether the erasure of a mark is not complete.
pub fn is_open(mark: &str) -> bool {
    mark.starts_with(OPEN)
}

/// The id of a mark's erasure, as `millrace erase --status` shows it.
pub fn id_of(mark: &str) -> &str {
    mark.trim_start_matches(OPEN)
}

/// Whether a copy that was made at the mark `noted` may have records that the `latest` erasure removes.
pub fn is_outdated(noted: Option<&String>, latest: Option<&String>) -> bool {
    latest.is_some_and(|latest| noted != Some(latest) || is_open(latest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_copy_from_after_the_latest_complete_erasure_is_current() {
        for (noted, latest, expected) in [
            (None, None, false),
            (Some("a"), None, false),
            (Some("a"), Some("a"), false),
            (None, Some("a"), true),
            (Some("a"), Some("b"), true),
            (Some("open:a"), Some("a"), true),
            (Some("open:a"), Some("open:a"), true),
        ] {
            let [noted, latest] = [noted, latest].map(|mark| mark.map(str::to_owned));
            assert_eq!(
                is_outdated(noted.as_ref(), latest.as_ref()),
                expected,
                "{noted:?} {latest:?}"
            );
        }
    }
}
