//! The follower of the topic with unclean elections is killed. When it returns, the leader is killed, so
//! the follower leads without what was written and uploaded meanwhile.

use millrace_model::PartitionId;
use rand::rngs::StdRng;

use super::{Struck, seconds};
use crate::cluster::Cluster;
use crate::workload::tiers::UNCLEAN;

pub fn strike(cluster: &mut Cluster, rng: &mut StdRng) -> Option<Struck> {
    let image = cluster.newest_image()?;
    let partition =
        image.partition(PartitionId { topic: image.topic_named(UNCLEAN)?.id, index: 0 })?;
    let leader = partition.leader?.get();
    let follower = partition.replicas.iter().map(|id| id.get()).find(|id| *id != leader)?;
    if !cluster.brokers.iter().all(|broker| broker.is_up()) {
        return None;
    }
    let lasts = seconds(rng, 2.0..6.0);
    let away = seconds(rng, 0.5..1.5);
    let back = cluster.now + lasts;
    cluster.broker(follower).kill();
    cluster.broker(follower).restart_at = Some(back);
    Struck::new(format!("broker {follower} is killed, and later {leader}"), lasts, move |cluster| {
        let back = cluster.now + away;
        let broker = cluster.broker(leader);
        if broker.is_up() {
            broker.kill();
            broker.restart_at = Some(back);
        }
    })
}
