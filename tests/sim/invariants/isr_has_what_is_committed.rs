//! Every member of the ISR has, durably, everything below any leader's high watermark.

use millrace_model::PartitionId;
use millrace_replication::Role;
use millrace_storage::Bounds;

use super::{BrokerView, Invariant, View};
use crate::workload::tiers::UNCLEAN;

/// The check.
pub struct Check;

impl Invariant for Check {
    fn watch(&mut self, view: &View) -> Vec<String> {
        let mut findings = Vec::new();
        let Some(image) = view.newest() else {
            return findings;
        };
        for leader in &view.brokers {
            for (id, state) in &leader.replicas {
                let Role::Leader { serving: true } = state.role else {
                    continue;
                };
                let Some(partition) = image.partition(*id) else {
                    continue;
                };
                // An unclean election gives up what a deposed leader has committed.
                if state.leader_epoch < partition.leader_epoch
                    && image.topic(id.topic).is_some_and(|topic| topic.name.as_str() == UNCLEAN)
                {
                    continue;
                }
                for member in &view.brokers {
                    let registered = image.broker(millrace_model::BrokerId(member.id));
                    let is_this_process = registered.is_some_and(|registration| {
                        registration.incarnation == member.node.incarnation
                    });
                    let counts = partition.isr.iter().any(|broker| broker.get() == member.id);
                    if !counts || !is_this_process || member.damaged {
                        continue;
                    }
                    let Some(bounds) = bounds(member, *id) else {
                        continue;
                    };
                    if bounds.durable_end < state.high_watermark {
                        findings.push(format!(
                            "{id}: broker {} led in epoch {} with high watermark {}, and broker \
                             {} of the ISR has {} durably (its log ends at {})",
                            leader.id,
                            state.leader_epoch,
                            state.high_watermark,
                            member.id,
                            bounds.durable_end,
                            bounds.log_end,
                        ));
                    }
                }
            }
        }
        findings
    }
}

/// The bounds of a replica's log, if that is open or dormant.
fn bounds(broker: &BrokerView, id: PartitionId) -> Option<Bounds> {
    let replicas = &broker.node.broker().replicas;
    let Some(dormant) = replicas.dormant(id) else {
        return Some(replicas.get(id)?.open_log()?.bounds());
    };
    let log_end = dormant.log_end();
    Some(Bounds { log_start: dormant.log_start(), log_end, durable_end: log_end })
}
