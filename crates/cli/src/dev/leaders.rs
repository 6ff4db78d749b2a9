//! Asks the brokers who leads, and waits until leadership matches the brokers that run.

use millrace_client::admin::partitions::ElectionType;
use millrace_client::{ClientError, ClusterClient, this_host};
use millrace_command_support::failure::Failure;

use super::folder::BrokerFolder;
use super::limits::{CALL_LIMIT, POLL_INTERVAL, SETTLE_LIMIT};
use super::running::Cluster;

/// What one broker knows of the cluster.
pub struct View {
    /// The brokers that are not fenced.
    brokers: Vec<i32>,
    partitions: Vec<Partition>,
}

struct Partition {
    /// Negative if the partition has no leader.
    leader: i32,
    /// The preferred leader comes first.
    replicas: Vec<i32>,
    isr: Vec<i32>,
}

/// The ids of the brokers that run.
pub fn running_ids(cluster: &Cluster) -> Vec<u16> {
    BrokerFolder::all(cluster).filter(BrokerFolder::is_running).map(|folder| folder.id).collect()
}

/// Whether enough brokers run to elect a controller.
pub fn has_majority(cluster: &Cluster) -> bool {
    running_ids(cluster).len() * 2 > cluster.nodes.into()
}

/// Waits until the replicas of all running brokers are in sync and their preferred leaders lead.
/// Returns whether that came in time, and warns if it did not.
pub async fn balance(cluster: &Cluster) -> Result<bool, Failure> {
    let client = client(cluster)?;
    let balancing = async {
        loop {
            let running = Vec::from_iter(running_ids(cluster).into_iter().map(i32::from));
            match View::ask(&client).await {
                Ok(view) if view.is_balanced(&running) => return,
                Ok(view) if view.partitions.iter().any(Partition::awaits_election) => {
                    // The next view shows what the election did.
                    let _ = client.elect_leaders(ElectionType::Preferred, None).await;
                }
                _ => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let is_balanced = tokio::time::timeout(SETTLE_LIMIT, Box::pin(balancing)).await.is_ok();
    if !is_balanced {
        eprintln!(
            "WARN: after {} s some replicas are still not in sync; `millrace doctor` says why",
            SETTLE_LIMIT.as_secs()
        );
    }
    Ok(is_balanced)
}

/// Waits until the controller has fenced broker `id`. `None` if that does not come in time.
pub async fn await_failover(cluster: &Cluster, id: u16) -> Result<Option<View>, Failure> {
    let client = client(cluster)?;
    let waiting = async {
        loop {
            match View::ask(&client).await {
                Ok(view) if !view.brokers.contains(&id.into()) => return view,
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    Ok(tokio::time::timeout(SETTLE_LIMIT, Box::pin(waiting)).await.ok())
}

fn client(cluster: &Cluster) -> Result<ClusterClient, ClientError> {
    ClusterClient::new(&this_host(), &cluster.bootstrap_servers(), "millrace-dev", CALL_LIMIT)
}

impl View {
    /// The present view of any broker. Without a majority it would be out of date, so there is none.
    pub async fn of(cluster: &Cluster) -> Option<View> {
        let client = client(cluster).ok().filter(|_| has_majority(cluster))?;
        View::ask(&client).await.ok()
    }

    async fn ask(client: &ClusterClient) -> Result<View, ClientError> {
        let answer = client.refresh(Some(&[]), false).await?;
        let mut partitions = Vec::new();
        let mut pages = client.topic_pages("");
        while let Some(page) = pages.next_page().await? {
            let listed = page.into_iter().flat_map(|topic| topic.partitions);
            partitions.extend(listed.map(|partition| Partition {
                leader: partition.leader_id,
                replicas: partition.replica_nodes,
                isr: partition.isr_nodes,
            }));
        }
        let brokers = answer.brokers.iter().map(|broker| broker.node_id).collect();
        Ok(View { brokers, partitions })
    }

    /// How many partitions broker `id` leads.
    pub fn led_by(&self, id: u16) -> usize {
        self.partitions.iter().filter(|partition| partition.leader == i32::from(id)).count()
    }

    /// How many partitions have no leader.
    pub fn leaderless(&self) -> usize {
        self.partitions.iter().filter(|partition| partition.leader < 0).count()
    }

    fn is_balanced(&self, running: &[i32]) -> bool {
        running.iter().all(|id| self.brokers.contains(id))
            && self.partitions.iter().all(|partition| partition.is_settled(running))
    }
}

impl Partition {
    fn awaits_election(&self) -> bool {
        self.replicas.first().is_some_and(|first| *first != self.leader && self.isr.contains(first))
    }

    /// Whether the running brokers can do no more for the partition.
    fn is_settled(&self, running: &[i32]) -> bool {
        if self.leader < 0 {
            // Its last leader may be among the brokers that are down.
            return !self.replicas.iter().all(|id| running.contains(id));
        }
        let mut live = self.replicas.iter().filter(|id| running.contains(id));
        live.all(|id| self.isr.contains(id)) && !self.awaits_election()
    }
}
