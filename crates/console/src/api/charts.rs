//! The charts of the cluster, a broker, a topic or a group. The history holds everything, so the brokers are
//! asked, with the person's login, what the person may describe.

use std::collections::BTreeSet;

use millrace_client::ClusterClient;
use millrace_model::{BrokerId, ErrorCode, Operation, set_of};
use millrace_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use serde_json::Value;
use tokio::time::timeout;

use super::groups::positions;
use super::{Call, cluster};
use crate::error::{Kind, Result};
use crate::history::series::{Subject, Visible};
use crate::limits::OPTIONAL_CALL_TIMEOUT;
use crate::params::invalid;

/// The last hour of the field `broker`, `topic` or `group`, or else of the cluster.
pub async fn describe(Call { state, client, params, .. }: Call) -> Result<Value> {
    let broker = params.optional_number("broker")?.map(BrokerId);
    let subject = match (params.optional_text("topic")?, params.optional_text("group")?) {
        (None, None) => broker.map_or(Subject::Cluster, Subject::Broker),
        _ if broker.is_some() => return Err(invalid("broker", "must be given alone")),
        (Some(_), None) => Subject::Topic(params.text("topic")?),
        (None, Some(_)) => Subject::Group(params.text("group")?),
        (Some(_), Some(_)) => return Err(invalid("group", "cannot be given with topic")),
    };
    let has_cluster = cluster::rights(&client).await? & Operation::Describe.bit() != 0;
    let (groups, topics) = state.history.lock().names(subject);
    let (groups, topics) = match subject {
        Subject::Cluster | Subject::Broker(_) if !has_cluster => {
            return Err(Kind::Denied
                .because("The cluster's charts require the Describe permission on the cluster."));
        }
        Subject::Broker(_) => (groups, topics),
        Subject::Cluster => {
            (checked_groups(&client, groups).await?, checked_topics(&client, topics).await?)
        }
        Subject::Topic(topic) => {
            client.fetch_topic(topic, false).await?;
            let groups = if has_cluster {
                checked_groups(&client, groups).await?
            } else {
                listed_groups(&client, groups).await
            };
            (groups, topics)
        }
        Subject::Group(group) => {
            // A coordinator refuses a group, and leaves out topics, that the person may not describe.
            let mut commits = positions(&client, group, false).await?;
            if commits.is_empty() {
                commits = positions(&client, group, true).await.unwrap_or_default();
            }
            if !commits.is_empty() {
                state.history.lock().watch(group);
            }
            (groups, commits.into_keys().map(|(topic, _)| topic).collect())
        }
    };
    let clock = &state.host.clock;
    Ok(state.history.lock().show(
        subject,
        &Visible { groups, topics, has_cluster },
        clock.now(),
        clock.wall(),
    ))
}

/// Those of `groups` that the person may describe. Any broker can tell, also if a coordinator is down.
async fn checked_groups(
    client: &ClusterClient,
    groups: BTreeSet<String>,
) -> Result<BTreeSet<String>> {
    if groups.is_empty() {
        return Ok(groups);
    }
    let coordinator_keys = Vec::from_iter(groups);
    let request = FindCoordinatorRequest { coordinator_keys, ..Default::default() };
    let allowed = [ErrorCode::None, ErrorCode::CoordinatorNotAvailable].map(ErrorCode::code);
    let found = client.call(&request).await?.coordinators.into_iter();
    Ok(found.filter(|group| allowed.contains(&group.error_code)).map(|group| group.key).collect())
}

/// Those of `groups` that the brokers list for a person without Describe on the cluster. Most are
/// not that person's, and a list puts no denial in the audit log. None if a broker is silent.
async fn listed_groups(client: &ClusterClient, groups: BTreeSet<String>) -> BTreeSet<String> {
    if groups.is_empty() {
        return groups;
    }
    let own_client = client.with_own_connections();
    let listed = timeout(OPTIONAL_CALL_TIMEOUT, own_client.list_groups(&[], &[])).await;
    let listed = listed.ok().and_then(|listed| listed.ok()).unwrap_or_default();
    set_of(listed.into_iter().map(|group| group.id).filter(|id| groups.contains(id)))
}

/// Those of `topics` that the person may describe.
async fn checked_topics(
    client: &ClusterClient,
    topics: BTreeSet<String>,
) -> Result<BTreeSet<String>> {
    let names = Vec::from_iter(topics.iter().map(String::as_str));
    let allowed = [ErrorCode::None, ErrorCode::UnknownTopicOrPartition].map(ErrorCode::code);
    let found = client.refresh(Some(&names), false).await?.topics.into_iter();
    let found = found.filter(|topic| allowed.contains(&topic.error_code));
    Ok(found.filter_map(|topic| topic.name).collect())
}
