//! Some operations of a broker's disk fail with an I/O error; the disk is replaced if the broker
//! cannot start with it.

use millrace_host::disk::sim::{DiskFault, DiskOperation};
use rand::RngExt;
use rand::rngs::StdRng;

use super::Struck;
use crate::cluster::Cluster;

pub fn strike(cluster: &mut Cluster, rng: &mut StdRng) -> Option<Struck> {
    // What fails may be lost with the disk, so this is bounded as a wiped disk is.
    let id = cluster.may_lose_a_disk(rng)?;
    let operations = [DiskOperation::Read, DiskOperation::Write, DiskOperation::Sync];
    let operation = operations[rng.random_range(0..operations.len())];
    let places = ["exact", "kept", "metadata", "manifest", "millrace.replicas", ""];
    let place = places[rng.random_range(0..places.len())];
    let fault = DiskFault {
        after: rng.random_range(0..30),
        times: rng.random_range(1..4),
        ..DiskFault::permanent(operation, place)
    };
    cluster.broker(id).machine.disk.inject(fault);
    cluster.damaged(id);
    Struck::once(format!("the disk of broker {id} fails at {operation:?} of {place:?}"))
}
