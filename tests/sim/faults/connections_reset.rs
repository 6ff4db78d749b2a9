//! Something between two machines resets their connections; one side may not hear of it.

use millrace_rpc::SILENCE_LIMIT;
use rand::RngExt;
use rand::rngs::StdRng;

use super::{Struck, two_machines};
use crate::cluster::Cluster;

pub fn strike(cluster: &mut Cluster, rng: &mut StdRng) -> Option<Struck> {
    let (from, to) = two_machines(cluster, rng);
    let one_sided = rng.random_bool(0.5);
    let count = cluster.network.reset_connections(&from, &to, one_sided);
    if one_sided {
        cluster.resets_noticed_at = cluster.now + SILENCE_LIMIT;
    }
    let sides = if one_sided { "one side" } else { "both sides" };
    Struck::once(format!("{count} connections from {from} to {to} are reset, on {sides}"))
}
