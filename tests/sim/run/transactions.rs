//! The parts of a run that concern transactions and scenarios.

use std::sync::Arc;

use millrace_replication::Role;

use super::{ARRIVING, HEALING, READING, Run, SETTLING};
use crate::book::transactions::{Leader, TransactionBook};
use crate::invariants::View;
use crate::workload::{Stage, scenarios, transactions};

impl Run {
    /// Plays the scenario of this name.
    pub(super) fn play(&mut self, name: &str) -> Result<(), String> {
        let scenario = scenarios::all().find(|(known, ..)| *known == name);
        let scenario = scenario.ok_or_else(|| format!("{name} is no scenario"))?;
        let client = self.client();
        let stalls = self.cluster.stalls.clone();
        self.book.open().under_way += 1;
        self.cluster.clients[0].start(|host| scenarios::play(client(host), stalls, scenario));
        self.until("the scenario to end", READING, |run| run.book.open().under_way == 0)
    }

    /// Lets the open transactions end by themselves. Then each id begins anew, and all is read back.
    pub(super) fn conclude_transactions(&mut self) -> Result<(), String> {
        self.reach(Stage::ReadBack);
        self.until("producers to stop", ARRIVING, |run| run.book.open().under_way == 0)?;
        self.until("what was sent to arrive", HEALING, |run| {
            !run.cluster.network.is_retransmitting() && run.cluster.is_at_rest()
        })?;
        self.until("stalled jobs to go on", HEALING, |_| !crate::jobs::is_any_stalled())?;
        self.cluster.is_calm = true;
        self.until("all transactions to end", SETTLING, |run| {
            let view = View::of(&run.cluster);
            view.transactional_replicas().all(|(.., state)| state.last_stable == state.log_end)
        })?;
        let client = self.client();
        self.book.open().under_way += 1;
        self.cluster.clients[0].kill();
        self.cluster.clients[0].start(|host| transactions::conclude(client(host)));
        self.until("each id to commit again", READING, |run| run.book.open().under_way == 0)
    }

    /// Whether clients can find the leader of each partition.
    pub(super) fn knows_leaders(&self) -> bool {
        let view = View::of(&self.cluster);
        let book = self.book.open();
        let leaders = &book.transactions.leaders;
        transactions::topic_names().all(|name| {
            let topic = view.newest().and_then(|image| image.topic_named(name));
            topic.is_some_and(|topic| {
                (0..topic.partitions).all(|index| leaders.contains_key(&(name, index)))
            })
        })
    }
}

/// Tells clients the newest leaders.
pub(super) fn note_leaders(view: &View, book: &mut TransactionBook) {
    for (broker, place, id, state) in view.transactional_replicas() {
        let epoch = state.leader_epoch;
        if state.role == (Role::Leader { serving: true })
            && book.leaders.get(&place).is_none_or(|known| known.epoch <= epoch)
        {
            let replicas = state.replicas.clone();
            let replica = broker.node.broker().replicas.get(id);
            let replica = replica.as_ref().map(Arc::downgrade).unwrap_or_default();
            let log_end = state.log_end.get();
            book.leaders
                .insert(place, Leader { broker: broker.id, epoch, replicas, replica, log_end });
        }
    }
}
