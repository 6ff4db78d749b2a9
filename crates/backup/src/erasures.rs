//! Which erasures the files of a snapshot have been through.
//!
//! A snapshot shares the files of the previous one, and those keep erased records. So each topic notes its latest
//! erasure, and is saved anew when the cluster names another one.

use std::collections::BTreeMap;

use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::failure::Failure;

use crate::manifest::Manifest;
use crate::retry::{cannot, retry};

/// Stands before the id of an erasure that is not complete.
const OPEN: &str = "open:";

/// The latest erasure of each topic that has had one, by the topic's name.
pub type Erasures = BTreeMap<String, String>;

/// Asks the cluster. Kafka and releases without erasures have none.
pub async fn of_cluster(cluster: &ClusterClient) -> Result<Erasures, Failure> {
    let all = match retry(cluster, || cluster.erasures_for_reader()).await {
        Err(ClientError::NeedsMillrace { .. }) => Vec::new(),
        all => all.map_err(cannot("list the erasures"))?,
    };
    let mut latest = Erasures::new();
    for erasure in all {
        let state = if erasure.completed_at.is_some() { "" } else { OPEN };
        let mark = format!("{state}{}", erasure.id);
        latest.extend(erasure.topics.into_iter().map(|topic| (topic, mark.clone())));
    }
    Ok(latest)
}

/// Whether files that were written after the erasure `noted` may have records that the `latest` one removes.
pub fn is_outdated(noted: Option<&String>, latest: Option<&String>) -> bool {
    latest.is_some_and(|latest| noted != Some(latest) || latest.starts_with(OPEN))
}

/// A sentence for each topic of `snapshot` that has a `later` erasure.
pub fn warnings(snapshot: &Manifest, later: &Erasures) -> Vec<String> {
    let erased = snapshot.topics.iter().filter_map(|(name, topic)| {
        let latest = later.get(name).or(topic.erasure.as_ref());
        latest.filter(|_| is_outdated(topic.erasure.as_ref(), latest)).map(|latest| (name, latest))
    });
    let warning = |(name, latest): (&String, &String)| {
        let id = latest.trim_start_matches(OPEN);
        format!(
            "keys were erased from {name} after this snapshot began, last by erasure {id}. The \
             restore brings their records back; erase those keys again"
        )
    };
    erased.map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_from_after_the_latest_complete_erasure_are_used_again() {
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
