//! `millrace queue list`: a line for each share group.

use futures::future::join_all;
use millrace_client::ClusterClient;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_model::set_of;
use serde_json::json;

use super::{GROUPS_AT_ONCE, Queue, REDRIVE_SUFFIX, keys, shown};

pub(super) async fn list(bootstrap: &Bootstrap, output: Output) -> Result<(), Failure> {
    let cluster = bootstrap.cluster("queue")?;
    let groups = cluster.list_groups(&[], &[]).await?;
    let ids = set_of(groups.iter().filter(|group| group.is_share()).map(|group| &*group.id));
    let is_of_redrive =
        |id: &str| id.strip_suffix(REDRIVE_SUFFIX).is_some_and(|queue| ids.contains(queue));
    let names = Vec::from_iter(ids.iter().copied().filter(|id| !is_of_redrive(id)));
    let mut table = Table::new(&["QUEUE", "WORKERS", "UNFINISHED", "DEAD-LETTERS"]);
    let mut documents = Vec::new();
    for names in names.chunks(GROUPS_AT_ONCE) {
        for found in join_all(names.iter().map(|name| Box::pin(read(&cluster, name)))).await {
            let (queue, letters) = match found {
                Ok(found) => found,
                Err(why) => {
                    failure::defer(why, || {});
                    continue;
                }
            };
            let letter_topic = queue.setting(keys::DEAD_LETTER_TOPIC);
            let letter_cell = letter_topic.map_or_else(|| "-".to_owned(), |_| shown(letters));
            let workers = queue.workers.to_string();
            table.row([queue.name.clone(), workers, shown(queue.lag()), letter_cell]);
            documents.push(json!({
                "queue": queue.name,
                "workers": queue.workers,
                "lag": queue.lag(),
                "deadLetterTopic": letter_topic,
                "deadLetters": letters,
            }));
        }
    }
    table.spaced(&[]).lines().for_each(|line| output.line(line.trim_end()));
    output.json(&documents.into());
    Ok(())
}

async fn read(cluster: &ClusterClient, name: &str) -> Result<(Queue, Option<i64>), Failure> {
    let mut queue = Queue::read(cluster.clone(), name, true).await?;
    queue.add_unseen_partitions().await;
    let letters = queue.count_dead_letters().await;
    Ok((queue, letters))
}
