//! A broker is restarted with the URL of another, empty bucket, and later with the right one.

use std::time::Duration;

use rand::rngs::StdRng;

use super::{Struck, running, seconds};
use crate::cluster::Cluster;

pub fn strike(cluster: &mut Cluster, rng: &mut StdRng) -> Option<Struck> {
    let tiers = cluster.tiers.clone()?;
    let id = running(cluster, rng)?;
    // The first bucket that a broker writes to is the right one, whichever that is.
    cluster.newest_image()?.tier_home()?;
    if tiers.ledger().misled.is_some() {
        return None;
    }
    tiers.ledger().misled = Some(id);
    restart(cluster, id);
    let what = format!("broker {id} is restarted with a wrong bucket");
    Struck::new(what, seconds(rng, 4.0..12.0), move |cluster| {
        tiers.ledger().misled = None;
        restart(cluster, id);
    })
}

fn restart(cluster: &mut Cluster, id: i32) {
    let back = cluster.now + Duration::from_millis(50);
    let broker = cluster.broker(id);
    if broker.is_up() {
        broker.kill();
        broker.restart_at = Some(back);
    }
}
