//! The controller's rules (REPL-10 to REPL-13, REPL-26 and REPL-28) over one partition.

use millrace_model::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, Planted};

use super::disk::Entry;
use crate::core::{Assignment, Claim, Following, IsrChange, Leadership, PeerView, View};

/// A rule that a test leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lapse {
    PartitionEpochUnchecked,
    SameEpochAfterRestart,
    ElrKeptWhenMinIsrChanges,
    SameEpochAfterDamage,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Broker {
    pub(super) epoch: BrokerEpoch,
    pub(super) fenced: bool,
}

/// One version of the metadata.
#[derive(Clone, Debug)]
pub(super) struct Image {
    pub(super) brokers: Vec<Broker>,
    pub(super) isr: Vec<BrokerId>,
    pub(super) elr: Vec<BrokerId>,
    pub(super) unverified: Vec<BrokerId>,
    pub(super) leader: Option<BrokerId>,
    pub(super) epoch: LeaderEpoch,
    pub(super) partition_epoch: PartitionEpoch,
    pub(super) min_isr: usize,
    /// The records in the tier.
    pub(super) uploaded: Vec<Entry>,
}

pub(super) fn index(id: BrokerId) -> usize {
    usize::try_from(id.0).expect("brokers are numbered from 0")
}

impl Image {
    pub(super) fn first(replicas: i32, min_isr: usize) -> Image {
        let broker = |id| Broker { epoch: BrokerEpoch(i64::from(id) + 1), fenced: false };
        Image {
            brokers: (0..replicas).map(broker).collect(),
            isr: (0..replicas).map(BrokerId).collect(),
            elr: Vec::new(),
            unverified: Vec::new(),
            leader: Some(BrokerId(0)),
            epoch: LeaderEpoch(1),
            partition_epoch: PartitionEpoch(1),
            min_isr,
            uploaded: Vec::new(),
        }
    }

    pub(super) fn replicas(&self) -> Vec<BrokerId> {
        (0..self.brokers.len()).map(|id| BrokerId(id as i32)).collect()
    }

    /// The brokers, for one that has this broker epoch.
    pub(super) fn view(&self, own_epoch: BrokerEpoch) -> View {
        let peer = |&Broker { epoch, fenced }| PeerView { epoch, fenced, ..PeerView::default() };
        let brokers = self.replicas().into_iter().zip(self.brokers.iter().map(peer));
        View { own_epoch: Some(own_epoch), brokers: brokers.collect(), ..View::default() }
    }

    pub(super) fn assignment(&self, me: BrokerId) -> Assignment {
        let Image { leader, epoch, partition_epoch, min_isr, .. } = *self;
        if leader != Some(me) {
            let in_isr_or_elr = self.isr.contains(&me) || self.elr.contains(&me);
            return Assignment::Follow(Following {
                leader,
                epoch,
                partition_epoch,
                in_isr_or_elr,
                in_isr: self.isr.contains(&me),
            });
        }
        Assignment::Lead(Leadership {
            epoch,
            partition_epoch,
            replicas: self.replicas(),
            isr: self.isr.clone(),
            directories: Vec::new(),
            adding: Vec::new(),
            removing: Vec::new(),
            elr: self.elr.clone(),
            min_isr,
            confirm_fsync: false,
            is_recovering: false,
            is_unverified: self.unverified.contains(&me),
        })
    }

    fn lives(&self, id: BrokerId) -> bool {
        !self.brokers[index(id)].fenced
    }

    /// REPL-12 for members that leave.
    fn leave(&mut self, leaving: &[BrokerId]) {
        self.isr.retain(|id| !leaving.contains(id));
        if self.isr.len() < self.min_isr {
            self.elr.extend(leaving);
        }
        self.settle_elr();
    }

    fn settle_elr(&mut self) {
        let isr = self.isr.clone();
        self.elr.retain(|id| !isr.contains(id));
        if self.isr.len() >= self.min_isr {
            self.elr.clear();
        }
        let can_compare = isr.len() + self.elr.len() > 1;
        self.unverified.retain(|id| can_compare && (self.elr.contains(id) || isr == [*id]));
    }

    /// REPL-26. Unlike the real controller, it does not prefer a verified member, so claims are tested more.
    fn may_lead(&self, id: BrokerId) -> bool {
        let mut others = self.isr.iter().chain(&self.elr).filter(|other| **other != id);
        self.lives(id) && (!self.unverified.contains(&id) || others.any(|other| self.lives(*other)))
    }

    /// REPL-28.
    pub(super) fn grant_claim(&mut self, from: BrokerId, epoch: BrokerEpoch, claim: Claim) {
        let is_current = claim.partition_epoch == self.partition_epoch
            && self.brokers[index(from)].epoch == epoch;
        let is_eligible = self.isr.contains(&from) || self.elr.contains(&from);
        let Some(former) = self.leader.filter(|_| is_current && is_eligible && self.lives(from))
        else {
            return;
        };
        self.unverified.push(former);
        if self.isr.contains(&from) {
            self.leave(&[former]);
        } else {
            self.elr.extend(std::mem::replace(&mut self.isr, vec![from]));
            self.settle_elr();
        }
        self.leader = Some(from);
        self.epoch = self.epoch.next();
        self.partition_epoch = self.partition_epoch.next();
    }

    /// REPL-11; every change has a new partition epoch, every new leader a new epoch.
    fn elect(&mut self) {
        self.settle_elr();
        if self.leader.is_some_and(|id| self.may_lead(id) && self.isr.contains(&id)) {
            return;
        }
        let replicas = self.replicas();
        let first_alive = |set: &[BrokerId]| {
            replicas.iter().copied().find(|id| set.contains(id) && self.may_lead(*id))
        };
        let leader = first_alive(&self.isr);
        let revived = if leader.is_none() { first_alive(&self.elr) } else { None };
        if let Some(revived) = revived {
            let former = std::mem::replace(&mut self.isr, vec![revived]);
            self.elr.extend(former);
            self.settle_elr();
        }
        let next = leader.or(revived);
        if next != self.leader {
            self.leader = next;
            self.epoch = self.epoch.next();
        }
    }

    pub(super) fn fence(&mut self, id: BrokerId) {
        self.brokers[index(id)].fenced = true;
        if self.isr.contains(&id) && self.isr.len() > 1 {
            self.leave(&[id]);
        }
        self.partition_epoch = self.partition_epoch.next();
        self.elect();
    }

    pub(super) fn unfence(&mut self, id: BrokerId) {
        self.brokers[index(id)].fenced = false;
        let before = self.leader;
        self.elect();
        if self.leader != before {
            self.partition_epoch = self.partition_epoch.next();
        }
    }

    /// REPL-13 under fsync: the replica stays eligible, but is fenced and unverified. REPL-14: an
    /// empty disk keeps no place.
    pub(super) fn register(
        &mut self,
        id: BrokerId,
        epoch: BrokerEpoch,
        wiped: bool,
        lapse: Option<Lapse>,
    ) {
        self.brokers[index(id)].epoch = epoch;
        if wiped {
            self.isr.retain(|member| *member != id);
            self.elr.retain(|member| *member != id);
            self.partition_epoch = self.partition_epoch.next();
            return self.elect();
        }
        if lapse == Some(Lapse::SameEpochAfterRestart) {
            return;
        }
        if !Planted::RestartTrusted.is_here() {
            self.unverified.push(id);
        }
        self.fence(id);
    }

    /// A replica is damaged: it leaves ISR and ELR, and a new leadership begins, where another
    /// member of the ISR can lead.
    pub(super) fn replace_damaged(
        &mut self,
        from: BrokerId,
        broker_epoch: BrokerEpoch,
        epoch: LeaderEpoch,
        lapse: Option<Lapse>,
    ) {
        let current = self.epoch == epoch && self.brokers[index(from)].epoch == broker_epoch;
        let mut others = self.isr.iter().filter(|id| **id != from);
        if !current || !others.any(|id| self.lives(*id)) {
            return;
        }
        self.isr.retain(|id| *id != from);
        self.elr.retain(|id| *id != from);
        self.partition_epoch = self.partition_epoch.next();
        let before = self.epoch;
        self.elect();
        let anew = self.epoch == before && self.leader.is_some();
        if anew && lapse != Some(Lapse::SameEpochAfterDamage) {
            self.epoch = self.epoch.next();
        }
    }

    /// REPL-10.
    pub(super) fn change_isr(
        &mut self,
        from: BrokerId,
        broker_epoch: BrokerEpoch,
        request: &IsrChange,
        lapse: Option<Lapse>,
    ) -> bool {
        let current = request.leader_epoch == self.epoch
            && (request.partition_epoch == self.partition_epoch
                || lapse == Some(Lapse::PartitionEpochUnchecked));
        let leads = self.leader == Some(from) && self.brokers[index(from)].epoch == broker_epoch;
        let eligible = request.isr.iter().all(|(id, epoch)| {
            let broker = self.brokers[index(*id)];
            !broker.fenced && broker.epoch == *epoch
        });
        if !current || !leads || !eligible {
            return false;
        }
        let wanted: Vec<BrokerId> = request.isr.iter().map(|(id, _)| *id).collect();
        let leaving: Vec<BrokerId> =
            self.isr.iter().copied().filter(|id| !wanted.contains(id)).collect();
        self.isr = wanted;
        self.leave(&leaving);
        self.partition_epoch = self.partition_epoch.next();
        true
    }

    pub(super) fn set_min_isr(&mut self, min_isr: usize, lapse: Option<Lapse>) {
        self.min_isr = min_isr;
        if lapse != Some(Lapse::ElrKeptWhenMinIsrChanges) {
            self.elr.clear();
            self.settle_elr();
            self.partition_epoch = self.partition_epoch.next();
        }
    }
}
