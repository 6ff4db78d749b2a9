//! Drills in which metadata records take so long that a few of them outlast a session.

use std::time::Duration;

use millrace_replication::Role;

use super::{PATIENCE, Site};
use crate::plan::Plan;
use crate::run::Figures;

/// Three controllers, and a broker that is none.
const BROKERS: usize = 4;
const PARTITIONS: usize = 8;
/// The session of these drills is one second.
const RECORD_COST: Duration = Duration::from_millis(500);
const SESSION: Duration = Duration::from_secs(1);
/// How long the reconciler stands still for one record.
const STANDSTILL: Duration = Duration::from_secs(4);
/// A crash is found at once, and the controller's successor is elected within tens of milliseconds.
const QUICK_FAILOVER: Duration = Duration::from_millis(200);

fn form(plan: Plan) -> Result<Site, String> {
    let mut site = Site::new(plan, BROKERS, PARTITIONS);
    site.cluster.has_default_times = false;
    site.form(0)?;
    Ok(site)
}

/// Kills the controller, first with records that cost nothing and then with slow ones. Neither time is
/// another broker fenced, nor a second controller elected.
pub(super) fn metadata(plan: Plan) -> Result<Figures, String> {
    let mut site = form(plan)?;
    for (cost, limit) in [(Duration::ZERO, QUICK_FAILOVER), (RECORD_COST, PATIENCE)] {
        site.cluster.brokers.iter().for_each(|broker| broker.machine.set_record_cost(cost));
        let killed = site.controller()?;
        site.excused.insert(killed);
        site.faults += 1;
        site.cluster.broker(killed).kill();
        site.until_fenced(&[killed], limit)?;
        let epoch = quorum_epoch(&site);
        site.cluster.start(killed);
        site.until_whole()?;
        site.until_acknowledged()?;
        if quorum_epoch(&site) != epoch {
            return Err("slow metadata caused an election".to_owned());
        }
    }
    let blocks = Vec::from_iter(site.cluster.brokers.iter().filter_map(|broker| {
        let host = &broker.node()?.host;
        let _clock = broker.machine.enter();
        Some([&host.control, &host.tasks, &host.metadata].map(|tasks| tasks.longest_block()))
    }));
    let is_free = |block: &Option<Duration>| *block == Some(Duration::ZERO);
    if !blocks.iter().all(|[control, data, _]| is_free(control) && is_free(data)) {
        return Err(format!("records blocked a control thread or a data thread: {blocks:?}"));
    }
    let longest = blocks.iter().filter_map(|[.., metadata]| *metadata).max().unwrap_or_default();
    if longest <= SESSION {
        return Err(format!("no work outlasted a session, so the drill shows nothing: {blocks:?}"));
    }
    site.conclude(format!("a metadata thread was blocked for {longest:?}"))
}

fn quorum_epoch(site: &Site) -> Option<i32> {
    site.cluster.nodes().iter().map(|(_, node)| node.quorum.epoch()).max()
}

/// A broker is paused and replaced. Afterwards it hears the controller and applies the new image, but its
/// reconciler stands still. Its replicas must not trust their leadership (REPL-1).
pub(super) fn reconciler(plan: Plan) -> Result<Figures, String> {
    let mut site = form(plan)?;
    let id = 4;
    site.excused.insert(id);
    site.faults += 1;
    site.cluster.broker(id).machine.set_reconciler_cost(STANDSTILL);
    site.cluster.broker(id).machine.paused = true;
    site.until_fenced(&[id], 3 * SESSION)?;
    let fenced_at = site.image.version();
    // The followers' last answers may be newer than the last heartbeat.
    site.pass(SESSION / 2)?;
    site.cluster.broker(id).machine.paused = false;
    let node = site.cluster.broker(id).node().ok_or("the paused broker has ended")?;
    site.until("the broker to apply its fence", 2 * SESSION, |_| {
        node.image().version() >= fenced_at
    })?;
    let end = site.cluster.now + STANDSTILL / 2;
    while site.cluster.now < end {
        site.step()?;
        let mut replaced = node.broker().replicas.all();
        replaced.retain(|replica| matches!(replica.state().role, Role::Leader { .. }));
        if replaced.is_empty() {
            return Err("no replica leads any more, so the drill shows nothing".to_owned());
        }
        let _clock = site.cluster.broker(id).machine.enter();
        if let Some(replica) = replaced.iter().find(|replica| !replica.is_cut_off()) {
            return Err(format!("the replaced leader of {} would take acks=1", replica.id()));
        }
    }
    drop(node);
    site.cluster.broker(id).machine.set_reconciler_cost(Duration::ZERO);
    site.until_whole()?;
    site.until_acknowledged()?;
    site.conclude(String::new())
}
