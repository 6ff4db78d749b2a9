//! Adds up what each broker reports about topics, topic policies and users.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use millrace_client::{ClientError, ClusterClient};
use millrace_model::{BrokerId, Timestamp, set_of};
use millrace_protocol::messages::describe_usage_request::DescribeUsageRequest;
use millrace_protocol::messages::describe_usage_response::DescribeUsageResponse;
use serde_json::{Value, json};

/// A broker that has not answered by then is left out.
const BROKER_TIMEOUT: Duration = Duration::from_secs(8);

/// A name, and its two numbers of bytes.
pub type Row = (String, [i64; 2]);

/// What the cluster holds, and what its users have written and read. The largest rows come first.
pub struct Usage {
    /// The local bytes of all replicas, and the tiered bytes, of each topic that is not empty.
    pub topics: Vec<Row>,
    /// The same sums for the topics of each policy.
    pub policies: Vec<Row>,
    /// The written and the read bytes of each user.
    pub users: Vec<Row>,
    /// The earliest and the latest start of a broker. Each broker counts its users' bytes from its start.
    pub counted_since: [Timestamp; 2],
    /// Why the sums are too low, in words; empty if they are complete.
    pub gaps: Vec<String>,
}

impl Usage {
    /// Asks all brokers at once. Fails only if none answers.
    pub async fn read(cluster: &ClusterClient) -> Result<Usage, ClientError> {
        Box::pin(cluster.refresh(Some(&[]), false)).await?;
        let ids = Vec::from_iter(cluster.nodes().iter().map(|node| node.id));
        let results = join_all(ids.iter().map(|id| Box::pin(ask(cluster, *id)))).await;
        let mut answers = Vec::new();
        let mut errors = Vec::new();
        for (id, result) in ids.iter().zip(results) {
            match result {
                Ok(answer) => answers.push(answer),
                Err(error) => errors.push((id, error)),
            }
        }
        if answers.is_empty()
            && let Some((_, error)) = errors.pop()
        {
            return Err(error);
        }
        let mut usage = Usage::sum(&answers);
        let hosts = set_of(answers.iter().flat_map(|answer| &answer.brokers).copied());
        let down = hosts.into_iter().filter(|id| !ids.contains(&BrokerId(*id)));
        usage.gaps.extend(down.map(|id| format!("broker {id} is down")));
        let failed =
            errors.iter().map(|(id, error)| format!("broker {id} did not answer ({error})"));
        usage.gaps.extend(failed);
        Ok(usage)
    }

    fn sum(answers: &[DescribeUsageResponse]) -> Usage {
        let topics = answers.iter().flat_map(|answer| &answer.topics);
        let policies = answers.iter().flat_map(|answer| &answer.policies);
        let users = answers.iter().flat_map(|answer| &answer.users);
        let starts = || answers.iter().map(|answer| answer.counted_since_ms);
        let omits = answers.iter().any(|answer| answer.omitted_topics > 0);
        Usage {
            topics: rows(&mut topics.map(|one| (&*one.name, [one.local_bytes, one.tiered_bytes]))),
            policies: rows(
                &mut policies.map(|one| (&*one.name, [one.local_bytes, one.tiered_bytes])),
            ),
            users: rows(&mut users.map(|one| (&*one.name, [one.written_bytes, one.read_bytes]))),
            counted_since: [starts().min(), starts().max()].map(|ms| Timestamp(ms.unwrap_or(0))),
            gaps: Vec::from_iter(
                omits.then(|| "a broker lists only its million largest topics".to_owned()),
            ),
        }
    }
}

/// A row of [`Usage::topics`] or [`Usage::policies`].
pub fn size_document((name, [local, tiered]): &Row) -> Value {
    json!({"name": name, "local_bytes": local, "tiered_bytes": tiered})
}

/// A row of [`Usage::users`].
pub fn user_document((name, [written, read]): &Row) -> Value {
    json!({"name": name, "written_bytes": written, "read_bytes": read})
}

async fn ask(cluster: &ClusterClient, id: BrokerId) -> Result<DescribeUsageResponse, ClientError> {
    let request = DescribeUsageRequest::default();
    let answer = tokio::time::timeout(BROKER_TIMEOUT, cluster.call_node(id, &request)).await;
    let limit_ms = BROKER_TIMEOUT.as_millis();
    let late = |_| ClientError::Timeout { limit_ms, doing: "asking for the usage".to_owned() };
    let mut answer = answer.map_err(late)??;
    ClientError::check(answer.error_code, answer.error_message.take())?;
    Ok(answer)
}

fn rows(parts: &mut dyn Iterator<Item = (&str, [i64; 2])>) -> Vec<Row> {
    let mut sums = BTreeMap::<&str, [i64; 2]>::new();
    for (name, [first, second]) in parts {
        let sum = sums.entry(name).or_default();
        *sum = [sum[0] + first, sum[1] + second];
    }
    let mut rows = Vec::from_iter(sums.into_iter().map(|(name, sum)| (name.to_owned(), sum)));
    rows.sort_by_key(|(_, [first, second])| Reverse(first + second));
    rows
}
