//! One change of one partition: ISR, ELR and leader are settled together (REPL-11, REPL-12, REPL-15, REPL-26 and REPL-30).
//!
//! A decision edits only what it is about. [`Change::settle`] derives the consequences for the ELR,
//! the leader, the epochs and a running reassignment.

use millrace_model::{BrokerId, DirectoryId, Durability, PartitionId, Planted};

use crate::config::ReplicationSettings;
use crate::image::Image;
use crate::partition::{Partition, PartitionChange, Recovery, SharedState};

/// Which leader is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Election {
    /// The current leader, or another replica if that cannot lead.
    IfNeeded,
    /// The first replica, if it can lead.
    Preferred,
    /// Any live replica: the operator accepts the loss of records.
    Unclean,
    /// This member of ISR or ELR, whose log has what the leader lacks (REPL-28).
    Claimed(BrokerId),
}

pub(super) struct Change<'a> {
    image: &'a Image,
    id: PartitionId,
    pub before: &'a Partition,
    /// The settings that hold for the partition.
    pub settings: ReplicationSettings,
    /// The wanted state. The leader is set by `settle`.
    pub next: SharedState,
    /// A broker that must not be in the ELR, because its data may be gone.
    pub distrusted: Option<BrokerId>,
    /// ISR and ELR may be outdated, so every replica with records is eligible.
    admits_all: bool,
    /// A replica that restarts empty, and its new directory.
    moved: Option<(BrokerId, DirectoryId)>,
    pub election: Election,
    /// Raises the leader epoch even if the leader stays.
    pub new_epoch: bool,
    /// The ISR has synced the log. This counts only if the ELR is empty.
    pub fsync_confirmed: bool,
    /// The decision does not concern this partition, so nothing changes.
    pub is_skipped: bool,
}

impl<'a> Change<'a> {
    /// Begins a change. `image` must already include the decision's changes to brokers.
    pub fn of(image: &'a Image, id: PartitionId) -> Change<'a> {
        let before = image.partition(id).expect("a change is of a partition that exists");
        Change {
            image,
            id,
            before,
            settings: image.settings_of(before),
            next: SharedState::clone(before),
            distrusted: None,
            admits_all: false,
            moved: None,
            election: Election::IfNeeded,
            new_epoch: false,
            fsync_confirmed: false,
            is_skipped: false,
        }
    }

    /// Takes a broker out of the ISR, unless it is the last member (REPL-12).
    pub fn without(&mut self, broker: BrokerId) {
        if self.next.isr != [broker] {
            self.next.isr.retain(|member| *member != broker);
        }
    }

    /// Whether a running replica is outside the ISR although the ISR needs it.
    pub fn lacks_needed_replica(&self) -> bool {
        self.image.lacks_needed_replica(&self.next, self.min_insync(&self.next))
    }

    /// Takes a broker out of ISR and ELR, the last member too: its data may be gone (REPL-13, REPL-14).
    pub fn distrust(&mut self, broker: BrokerId) {
        self.next.isr.retain(|member| *member != broker);
        self.distrusted = Some(broker);
    }

    /// The broker's replica is empty and lies in `directory` from now on. While no leader can
    /// fill it, the old directory stays on record, in case it comes back (REPL-14).
    pub fn begin_empty(&mut self, broker: BrokerId, directory: DirectoryId) {
        self.distrust(broker);
        self.moved = Some((broker, directory));
    }

    /// The broker has restarted. It leaves the ISR, and is unverified unless it has proved that its files
    /// are as a clean stop left them (REPL-26).
    pub fn restarted(&mut self, broker: BrokerId, is_proved: bool) {
        self.without(broker);
        if Planted::RestartTrusted.is_here() {
            return;
        }
        if !is_proved {
            self.next.doubts.unverified.push(broker);
        }
    }

    /// Any replica may have the newest records, so each is eligible and unverified (REPL-34).
    pub fn doubt_all(&mut self) {
        self.admits_all = true;
        self.next.doubts.unverified.clone_from(&self.next.replicas);
    }

    /// The broker's replica lies in `directory`.
    pub fn set_directory(&mut self, broker: BrokerId, directory: DirectoryId) {
        if let Some(place) = self.next.replicas.iter().position(|r| *r == broker) {
            self.next.directories[place] = directory;
        }
    }

    /// Derives the consequences of the edits. Returns `None` if nothing changes.
    pub fn settle(mut self) -> Option<PartitionChange> {
        if self.is_skipped {
            return None;
        }
        self.complete_reassignment();
        self.drop_slow_members();
        self.settle_elr();
        self.settle_doubts();
        self.next.leader = self.elect();
        if self.fsync_confirmed && self.next.elr.is_empty() {
            self.next.durability = Durability::Fsync;
        }
        self.settle_last_known();
        self.settle_lost_directories();
        self.difference()
    }

    /// Whether the broker's lost directory must stay on record, although it has made its replica anew (REPL-14).
    /// The empty replica would lead otherwise. Another one may have records, and the lost directory may return.
    pub fn awaits_lost_directory(&self, broker: BrokerId) -> bool {
        let before = self.before;
        if before.leader.is_some() || before.replicas.len() == 1 {
            return false;
        }
        let needs_order =
            before.isr_and_elr().next().is_none() && !self.settings.allows_unclean_election();
        self.is_known_as_empty(broker) || (needs_order && !self.image.serves(broker, before))
    }

    /// Whether the broker has come back without the directory of its replica, and no leader has filled that yet.
    fn is_known_as_empty(&self, broker: BrokerId) -> bool {
        let next = &self.next;
        next.doubts.damaged.contains(&broker)
            && !self.image.serves(broker, next)
            && !next.isr_and_elr().any(|member| member == broker)
    }

    /// REPL-14: an empty replica gets its new directory when the partition has a leader. Until then it counts as
    /// damaged. The only replica of a partition does not wait.
    fn settle_lost_directories(&mut self) {
        let is_led = self.next.leader.is_some();
        if let Some((broker, directory)) = self.moved {
            let can_wait = self.next.replicas.len() > 1;
            if can_wait && !is_led {
                self.next.doubts.damaged.push(broker);
                self.next.doubts.order_by(&self.next.replicas);
            } else if self.next.isr_and_elr().next().is_some() {
                self.set_directory(broker, directory);
                self.next.last_known_elr.retain(|last| *last != broker);
            }
        }
        if !is_led || self.before.leader.is_some() {
            return;
        }
        for empty in self.next.doubts.damaged.clone() {
            let broker = self.image.broker(empty).filter(|_| self.is_known_as_empty(empty));
            if let Some(broker) = broker {
                self.set_directory(empty, broker.default_directory());
                self.next.doubts.forget_damage(empty);
            }
        }
    }

    fn is_slow(&self, broker: BrokerId) -> bool {
        self.image.is_slow_replica(&self.next, broker)
    }

    /// REPL-38: a slow member leaves the ISR if enough healthy members remain. A claimant stays, because it may have the
    /// only complete log.
    fn drop_slow_members(&mut self) {
        if matches!(self.election, Election::Claimed(_)) {
            return;
        }
        let is_healthy = |member: BrokerId| {
            self.can_lead(member)
                && !self.is_slow(member)
                && !self.next.doubts.damaged.contains(&member)
        };
        let min_insync = self.min_insync(&self.next);
        let stays = |member: &BrokerId| {
            !self.is_slow(*member)
                || !self.image.can_spare(&self.next, min_insync, *member, is_healthy)
        };
        self.next.isr = self.next.isr.iter().copied().filter(stays).collect();
    }

    /// REPL-15: once all replicas that stay are in sync, those to be removed are removed. A replica need not be in
    /// sync if it is out of the ISR only for being slow.
    fn complete_reassignment(&mut self) {
        let next = &self.next;
        if !next.is_reassigning() {
            return;
        }
        let stays = |broker: &BrokerId| !next.removing.contains(broker);
        let replicas: Vec<_> = next.replicas.iter().copied().filter(stays).collect();
        let isr: Vec<_> = next.isr.iter().copied().filter(stays).collect();
        let is_spared = |broker: BrokerId| {
            self.can_lead(broker)
                && self.is_slow(broker)
                && !self.image.needs_replica(next, self.min_insync(next), broker)
        };
        if isr.is_empty() || !replicas.iter().all(|r| isr.contains(r) || is_spared(*r)) {
            return;
        }
        self.set_replicas(replicas);
        self.next.isr = isr;
        self.next.adding.clear();
        self.next.removing.clear();
    }

    /// Replaces the replicas; each new one goes where its broker puts new replicas.
    pub fn set_replicas(&mut self, replicas: Vec<BrokerId>) {
        let directory = |broker: &BrokerId| {
            let fresh = self.image.broker(*broker).map(|b| b.default_directory());
            self.next.directory(*broker).or(fresh).unwrap_or_default()
        };
        self.next.directories = replicas.iter().map(directory).collect();
        self.next.replicas = replicas;
    }

    fn min_insync(&self, state: &SharedState) -> usize {
        self.settings.min_insync(self.image.replicas_for_min_insync(state))
    }

    /// REPL-12: a replica that leaves the ISR stays eligible while the ISR is below the minimum. Nothing is
    /// committed meanwhile, also if the minimum changes.
    fn settle_elr(&mut self) {
        let min_insync = self.min_insync(&self.next);
        let can_commit = self.next.has_verified_isr();
        let is_admitted = |broker: &BrokerId| {
            self.admits_all
                && !self.next.adding.contains(broker)
                && !self.next.doubts.damaged.contains(broker)
        };
        let eligible = |broker: &BrokerId| {
            (self.before.is_in_isr_or_elr(*broker) || is_admitted(broker))
                && !self.next.isr.contains(broker)
                && self.distrusted != Some(*broker)
        };
        let elr: Vec<_> = self.next.replicas.iter().copied().filter(eligible).collect();
        let needed = self.next.isr.len() < min_insync || !can_commit;
        self.next.elr = if needed { elr } else { Vec::new() };
    }

    /// REPL-26: a replica is verified once it is in sync with another one, or no other member of ISR or
    /// ELR is left to compare it with. A verified ISR of `min.insync.replicas` needs no ELR.
    fn settle_doubts(&mut self) {
        let next = &mut self.next;
        let usable = next.isr_and_elr().filter(|member| !next.doubts.unusable.contains(member));
        let can_compare = usable.count() > 1;
        let SharedState { doubts, isr, elr, replicas, .. } = next;
        doubts.unverified.retain(|one| can_compare && (elr.contains(one) || *isr == [*one]));
        doubts.order_by(replicas);
        if self.next.has_verified_isr() && self.next.isr.len() >= self.min_insync(&self.next) {
            self.next.elr.clear();
            self.next.doubts.unverified.clear();
        }
    }

    /// REPL-11: picks the leader from the ISR, else from the ELR, else uncleanly. A leader from
    /// outside the ISR becomes its only member.
    fn elect(&mut self) -> Option<BrokerId> {
        if let Election::Claimed(claimant) = self.election {
            let is_in_sync = self.next.isr.contains(&claimant);
            return Some(if is_in_sync { claimant } else { self.promote(claimant) });
        }
        if self.overrules_doubted_leader() {
            return self.elect_unclean();
        }
        self.leader_from_isr().or_else(|| self.elect_from_elr()).or_else(|| self.elect_unclean())
    }

    /// Whether an unclean election is ordered for a leader that may not serve all records: one that is
    /// unverified (REPL-27), or one that is damaged and has a sound replica beside it (REPL-30).
    pub fn overrules_doubted_leader(&self) -> bool {
        let is_damaged = |broker: &BrokerId| self.next.doubts.damaged.contains(broker);
        let is_successor = |broker: &BrokerId| self.can_lead(*broker) && !is_damaged(broker);
        let is_replaceable = || {
            self.before.leader.as_ref().is_some_and(is_damaged)
                && self.next.replicas.iter().any(is_successor)
        };
        self.election == Election::Unclean
            && (self.before.has_unverified_leader() || is_replaceable())
    }

    /// REPL-26: an unverified replica leads only while another member can be compared with it, and no
    /// verified member can lead.
    fn is_electable(&self, broker: BrokerId) -> bool {
        let doubts = &self.next.doubts;
        if !doubts.unverified.contains(&broker) {
            return !doubts.unusable.contains(&broker);
        }
        let witnesses =
            || self.next.isr_and_elr().filter(|other| *other != broker && self.can_lead(*other));
        witnesses().next().is_some() && witnesses().all(|other| doubts.unverified.contains(&other))
    }

    fn leader_from_isr(&self) -> Option<BrokerId> {
        let candidates = self.candidates(&self.next.isr);
        let preferred =
            self.next.preferred_leader().filter(|_| self.election == Election::Preferred);
        let current = self.before.leader.filter(|leader| self.next.isr.contains(leader));
        let wanted = preferred.into_iter().chain(current).find(|b| candidates.contains(b));
        // A leader in controlled shutdown is no candidate, but stays until there is one.
        let stopping =
            || current.filter(|leader| self.is_alive(*leader) && self.is_electable(*leader));
        wanted.or_else(|| candidates.first().copied()).or_else(stopping)
    }

    fn elect_from_elr(&mut self) -> Option<BrokerId> {
        let leader = *self.candidates(&self.next.elr).first()?;
        Some(self.promote(leader))
    }

    /// Makes a member of the ELR the whole ISR. The former members of the ISR stay eligible.
    fn promote(&mut self, leader: BrokerId) -> BrokerId {
        let former = std::mem::replace(&mut self.next.isr, vec![leader]);
        self.next.elr.retain(|member| *member != leader);
        self.next.elr.extend(former.into_iter().filter(|member| self.distrusted != Some(*member)));
        self.settle_doubts();
        leader
    }

    fn elect_unclean(&mut self) -> Option<BrokerId> {
        let leader = self.choose_unclean()?;
        self.next.isr = vec![leader];
        self.next.elr.clear();
        self.next.recovery = Recovery::Recovering;
        self.settle_doubts();
        // Data in offline directories no longer counts, so those replicas restart in another one.
        for (replica, directory) in self.next.replicas.iter().zip(&mut self.next.directories) {
            if let Some(broker) = self.image.broker(*replica).filter(|b| !b.has_online(*directory))
            {
                *directory = broker.default_directory();
                self.next.doubts.forget_damage(*replica);
            }
        }
        Some(leader)
    }

    /// The least degraded of those `members` that can lead, in replica order. So a degraded replica
    /// does not lead while a healthy member can.
    fn candidates(&self, members: &[BrokerId]) -> Vec<BrokerId> {
        let mut candidates = self.next.replicas.clone();
        candidates.retain(|broker| members.contains(broker) && self.can_lead(*broker));
        candidates.retain(|broker| self.is_electable(*broker));
        let degradation = |broker: &BrokerId| self.image.degradation(*broker, &self.next);
        let least = candidates.iter().map(degradation).min();
        candidates.retain(|broker| Some(degradation(broker)) == least);
        candidates
    }

    /// If no replica is in sync or eligible, the last leader may lead again (KIP-966, balanced
    /// recovery); any other replica only where that is allowed or ordered. An unverified member of ISR or
    /// ELR comes before the others. A damaged replica leads only by an order (REPL-30), and an empty one comes last.
    fn choose_unclean(&self) -> Option<BrokerId> {
        let next = &self.next;
        let can = |broker: &BrokerId| self.can_lead(*broker);
        let trusted = |broker: &BrokerId| can(broker) && self.distrusted != Some(*broker);
        let last = self.before.last_known_elr.iter().copied().find(trusted);
        let returning = last.filter(|_| next.isr.is_empty() && next.elr.is_empty());
        let ordered = self.election == Election::Unclean;
        if !ordered && !self.settings.allows_unclean_election() {
            return returning;
        }
        let in_order = || next.isr_and_elr().chain(last).chain(next.replicas.iter().copied());
        let is_sound = |broker: &BrokerId| can(broker) && !next.doubts.damaged.contains(broker);
        let found = in_order().find(is_sound).or(returning);
        let is_empty =
            |broker: &BrokerId| self.image.is_active(*broker) && !self.image.serves(*broker, next);
        if !ordered {
            let is_new = |broker: &BrokerId| is_empty(broker) && self.is_known_as_empty(*broker);
            return found.or_else(|| in_order().find(is_new));
        }
        found.or_else(|| in_order().find(can)).or_else(|| in_order().find(is_empty))
    }

    /// Whether the broker is active, and its replica is online and usable.
    pub fn can_lead(&self, broker: BrokerId) -> bool {
        self.image.is_active(broker)
            && self.image.serves(broker, &self.next)
            && !self.next.doubts.unusable.contains(&broker)
    }

    fn is_alive(&self, broker: BrokerId) -> bool {
        let registered = self.image.broker(broker);
        registered.is_some_and(|b| !b.fenced) && self.image.serves(broker, &self.next)
    }

    fn settle_last_known(&mut self) {
        if self.next.leader.is_some() {
            self.next.last_known_elr.clear();
        } else if self.next.isr.is_empty() && !self.before.isr.is_empty() {
            let last = self.before.leader.or_else(|| self.before.isr.first().copied());
            self.next.last_known_elr = last.into_iter().collect();
        } else if self.next.isr_and_elr().next().is_none()
            && self.next.last_known_elr.iter().all(|last| self.is_known_as_empty(*last))
        {
            // The last leader is empty, so the last eligible replica may take its place.
            let last = self.distrusted.filter(|broker| self.before.elr.contains(broker));
            self.next.last_known_elr.extend(last);
        }
    }

    fn difference(self) -> Option<PartitionChange> {
        let before = self.before;
        let next = self.next;
        let lost_replica = before.replicas.iter().any(|r| !next.replicas.contains(r));
        let reelected = next.leader.is_some() && (self.new_epoch || lost_replica);
        let mut change = PartitionChange::between(self.id, before, &next);
        if next.leader != before.leader || reelected {
            change.leader = Some(next.leader);
            change.leader_epoch = before.leader_epoch.next();
        }
        (change != PartitionChange::of(self.id, before)).then_some(change)
    }
}
