//! What a node tells `millrace doctor` about itself. It waits for no disk and no other node.

use millrace_model::limits::MAX_STRAYS_REPORTED;
use millrace_model::set_of;
use millrace_protocol::TaggedFields;
use millrace_protocol::report::{self, DirectoryReport, FencingReport, KeysReport, NodeReport};
use millrace_protocol::report::{
    BudgetReport, HangReport, LossReport, OpenErasureReport, SetAsideReport, SlownessReport,
    StrayReport,
};
use millrace_storage::{DirectoryHealth, Loss, Store, Stray};

use millrace_data_path::node::Node;
use millrace_data_path::node::slow_state::SlowState;
use millrace_partition::master_keys_in_use;

/// The tagged fields with all that this node reports.
pub fn fields(node: &Node) -> TaggedFields {
    let slow = SlowState::of(node);
    let mut fields = report::answer(&of_itself(node, &slow));
    let counts = node.metrics.fencings.lock().counts(node.host.clock.now());
    let fencings = counts.into_iter().map(|(id, count)| FencingReport { broker: id.get(), count });
    report::add_fencings(&mut fields, fencings.collect());
    if let Some(store) = node.broker.get().and_then(|broker| broker.partitions.store_report()) {
        report::add_tier(&mut fields, &store);
    }
    if let Some(master) = &node.host.keys {
        report::add_keys(&mut fields, &keys(node, master.fingerprints()));
    }
    let strays = node.broker.get().map(|broker| broker.store.strays(MAX_STRAYS_REPORTED));
    if let Some((count @ 1.., shown)) = strays {
        let folders = shown.iter().map(stray).collect();
        report::add_set_aside(&mut fields, &SetAsideReport { count: capped(count), folders });
    }
    if let Some(broker) = node.broker.get() {
        let losses = broker.store.losses(Some(node.acknowledged_loss()));
        report::add_losses(&mut fields, losses.iter().map(loss).collect());
        let hangs = broker.replicas.hung_followers().into_iter().map(|(id, period)| HangReport {
            broker: id.get(),
            healthy_seconds: capped(period.as_secs()),
        });
        report::add_hangs(&mut fields, hangs.collect());
    }
    let image = node.image();
    let open = image.open_erasures().iter().map(|order| OpenErasureReport {
        id: order.id.to_string(),
        ordered_ms: order.ordered_at.get(),
    });
    report::add_erasures(&mut fields, open.collect());
    if let Some(slowness) = slow.verdict.slowness {
        let evidence = SlownessReport {
            is_network: slow.has_slow_network(),
            time_us: capped(slowness.time.as_micros()),
            usual_us: capped(slowness.usual.as_micros()),
            has_recovered: slow.verdict.has_recovered,
        };
        report::add_slowness(&mut fields, &evidence);
    }
    report::add_budgets(&mut fields, budgets(node));
    fields
}

fn budgets(node: &Node) -> Vec<BudgetReport> {
    let number = |amount: usize| i64::try_from(amount).unwrap_or(i64::MAX);
    let of_memory = node.budgets.of_memory().map(|budget| (budget, false));
    let of_files = node.budgets.of_files().map(|budget| (budget, true));
    let reports =
        of_memory.into_iter().chain(of_files).map(|((name, budget), counts_files)| BudgetReport {
            name: name.to_owned(),
            counts_files,
            used: number(budget.used()),
            limit: number(budget.limit()),
        });
    reports.collect()
}

fn loss(loss: &Loss) -> LossReport {
    LossReport {
        found_ms: loss.found.get(),
        topic: loss.topic.to_string(),
        partition: loss.id.index,
        from: loss.offsets.start.get(),
        to: loss.offsets.end.get(),
        cause: loss.cause.name().to_owned(),
        unlisted: loss.unlisted,
    }
}

fn stray(stray: &Stray) -> StrayReport {
    let label = stray.label.as_ref();
    StrayReport {
        path: stray.path.display().to_string(),
        topic: stray.topic.to_string(),
        partition: stray.index,
        reason: label.map_or("", |label| label.reason.name()).to_owned(),
        from: label.map_or(0, |label| label.offsets.start.get()),
        to: label.map_or(0, |label| label.offsets.end.get()),
        expires_ms: stray.expires().map_or(-1, |expires| expires.get()),
    }
}

fn of_itself(node: &Node, slow: &SlowState) -> NodeReport {
    let store = node.broker.get().map(|broker| &broker.store);
    let damaged = node.broker.get().map(|broker| broker.damaged_replicas(&broker.store.scrubbed()));
    NodeReport {
        wall_ms: node.host.clock.wall().get(),
        lacks_controller: !node.quorum.has_controller(),
        topic_count: capped(node.image().topic_count()),
        damaged_replicas: damaged.map_or(0, capped),
        directories: store.map(|store| directories(store, slow)).unwrap_or_default(),
        certificates: node.tls.certificates(),
    }
}

fn keys(node: &Node, master: Vec<(String, i64)>) -> KeysReport {
    let (loaded, fingerprints): (Vec<_>, Vec<_>) = master.into_iter().unzip();
    let config = node.config();
    let paths = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    let of_directories = paths.filter_map(|path| node.host.disk.keys_of(path));
    let mut needed = set_of(of_directories.map(|keys| keys.master_id()));
    // This visits all tiers, so it is left out unless a rotation is under way.
    if loaded.len() > 1 {
        needed.extend(master_keys_in_use(&node.image(), &loaded));
    }
    let problem = node.lifecycle.key_problem.borrow().clone();
    KeysReport { loaded, fingerprints, needed: Vec::from_iter(needed), problem }
}

fn directories(store: &Store, slow: &SlowState) -> Vec<DirectoryReport> {
    let reports = store.directories().into_iter().map(|directory| DirectoryReport {
        path: directory.path.display().to_string(),
        failure: directory.offline().cloned(),
        is_full: directory.health == DirectoryHealth::LowSpace,
        is_slow: slow.has_slow_disk(&directory),
        sync_ms: store.median_sync_wait(directory.id).map_or(0, |wait| capped(wait.as_millis())),
    });
    reports.collect()
}

fn capped(number: impl TryInto<u32>) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}
