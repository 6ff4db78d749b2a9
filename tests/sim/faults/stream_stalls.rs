//! One kind of traffic from a broker to one or both others is held up; its sessions go on.

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Struck, running, seconds};
use crate::cluster::Cluster;
use crate::stalls::Traffic::{Replication, TxnRequests, TxnResponses};

pub fn strike(cluster: &mut Cluster, rng: &mut StdRng) -> Option<Struck> {
    let from = running(cluster, rng)?;
    let traffic = [TxnRequests, TxnResponses, Replication][rng.random_range(0..3)];
    let spared = rng.random_range(1..=3);
    let receivers: Vec<i32> = (1..=3).filter(|id| ![from, spared].contains(id)).collect();
    receivers.iter().for_each(|to| cluster.stalls.hold(traffic, from, *to));
    let lasts = seconds(rng, 0.1..3.0);
    let what = format!("{traffic:?} of broker {from} to {receivers:?} held up for {lasts:?}");
    Struck::new(what, lasts, move |cluster| cluster.stalls.release(traffic))
}
