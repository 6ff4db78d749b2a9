//! Nodes with real cores, disks that forget, messages that arrive late, twice or never.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId};

use super::chance::{Action, Chance, Fate};
use super::controller::{Image, index};
use super::disk::{Disk, Entry};
use super::invariants::{self, Committed};
use super::setup::Setup;
use super::wrong_node::WrongNode;
use crate::core::message::{
    Ack, Join, LeaderOffsets, MessageHeader, MessageToFollower, MessageToLeader, StreamId, Truncate,
};
use crate::core::{
    ActiveTime, CarriedOver, Claim, Core, Effects, FollowerRow, IsrChange, Job, LogMatch, Outgoing,
    Rules,
};

#[derive(Clone, Debug)]
pub(super) struct Node {
    /// `None` while the node is down, or its replica is dormant.
    pub(super) core: Option<Core>,
    pub(super) is_dormant: bool,
    pub(super) memory: CarriedOver,
    pub(super) disk: Disk,
    pub(super) epoch: BrokerEpoch,
    pub(super) seen: usize,
    pub(super) jobs: Vec<Job>,
    pub(super) streams: BTreeMap<BrokerId, StreamId>,
    next_stream: u64,
    /// The log end at the last take-over; a high watermark below is another leader's word.
    pub(super) taken_over_with: usize,
    pub(super) committed_in: Option<(LeaderEpoch, usize)>,
}

#[derive(Clone, Debug)]
pub(super) enum Message {
    Join(Join),
    Ack(Ack),
    Append(MessageHeader, usize, Vec<Entry>, LeaderOffsets),
    Advance(MessageHeader, LeaderOffsets),
    Truncate(MessageHeader, Truncate),
    Refusal(StreamId),
    IsrChange(BrokerEpoch, IsrChange),
    IsrReply(IsrChange, bool),
    Damaged(BrokerEpoch, LeaderEpoch),
    Claim(BrokerEpoch, Claim),
    Wake(LeaderEpoch),
    Row(FollowerRow),
}

pub(super) const CONTROLLER: BrokerId = BrokerId(-1);
const CRASHES: usize = 4;
const CRASHES_WITH_WRONG_NODE: usize = 8;
const LONGEST_LOG: usize = 8;

#[derive(Clone)]
pub(super) struct World {
    pub(super) setup: Setup,
    pub(super) chance: Chance,
    pub(super) images: Vec<Image>,
    pub(super) nodes: Vec<Node>,
    pub(super) bag: Vec<(BrokerId, BrokerId, Message)>,
    pub(super) committed: Vec<Committed>,
    pub(super) next_value: u64,
    pub(super) next_epoch: i64,
    pub(super) crashes: usize,
    pub(super) restarts_at_tier: usize,
    pub(super) now: ActiveTime,
    pub(super) wrong: Option<WrongNode>,
    pub(super) claims: usize,
    fatal: Option<String>,
    pub(super) traces: bool,
    pub(super) trace: Vec<String>,
}

impl World {
    pub(super) fn new(setup: Setup, seed: u64) -> World {
        let image = Image::first(setup.replicas, setup.min_isr);
        let node = |id: usize| Node {
            core: None,
            is_dormant: false,
            memory: CarriedOver::default(),
            disk: Disk::default(),
            epoch: image.brokers[id].epoch,
            seen: 0,
            jobs: Vec::new(),
            streams: BTreeMap::new(),
            next_stream: 0,
            taken_over_with: 0,
            committed_in: None,
        };
        let nodes = (0..image.brokers.len()).map(node).collect();
        let wrong =
            WrongNode { id: seed as usize % image.brokers.len(), snapshot: Disk::default() };
        let mut world = World {
            wrong: setup.has_wrong_node.then_some(wrong),
            claims: 0,
            next_epoch: i64::from(setup.replicas) + 1,
            setup,
            chance: Chance::of(seed),
            images: vec![image],
            nodes,
            bag: Vec::new(),
            committed: Vec::new(),
            next_value: 0,
            crashes: 0,
            restarts_at_tier: 0,
            now: ActiveTime::ZERO,
            fatal: None,
            traces: false,
            trace: Vec::new(),
        };
        for id in 0..world.nodes.len() {
            world.start(id);
        }
        world
    }

    fn below(&mut self, bound: usize) -> usize {
        self.chance.below(bound)
    }

    fn node(&mut self) -> usize {
        self.below(self.nodes.len())
    }

    pub(super) fn step(&mut self) -> Result<(), String> {
        let id = self.node();
        if self.below(100) < self.setup.crash_share {
            return self.act(Action::Crash, id);
        }
        if self.setup.damages && self.below(12) == 0 {
            return self.act(Action::Damage, id);
        }
        if self.setup.sleeps && self.below(5) == 0 {
            let action = Action::OF_DORMANCY[self.below(Action::OF_DORMANCY.len())];
            return self.act(action, id);
        }
        if self.setup.has_wrong_node && self.below(40) == 0 {
            self.take_snapshot();
        }
        if self.below(20) == 0 {
            return self.act(Action::Unfence, id);
        }
        if self.setup.stalls && self.below(6) == 0 {
            return self.survey(id);
        }
        if self.setup.tiers && self.below(8) == 0 {
            self.upload_or_trim(id);
            return invariants::check(self);
        }
        let action = Action::drawn(&mut self.chance);
        self.act(action, id)
    }

    /// Something happens, to this node where it happens to one.
    pub(super) fn act(&mut self, action: Action, id: usize) -> Result<(), String> {
        match action {
            Action::Crash => self.crash(id),
            Action::Damage => self.damage_or_tell(id),
            Action::Produce => self.produce(),
            Action::Deliver => self.deliver(),
            Action::Push => self.push(id),
            Action::Sync => self.sync(id),
            Action::RunJob => self.run_job(id),
            Action::SeeImage => self.see_image(id),
            Action::Connect => self.connect(id),
            Action::Retry => self.retry(id),
            Action::PassTime => self.pass_time(id),
            Action::Fence => self.change(|image| image.fence(BrokerId(id as i32)), "fence", id),
            Action::Unfence => {
                self.change(|image| image.unfence(BrokerId(id as i32)), "unfence", id);
            }
            Action::SetMinIsr => self.set_min_isr(),
            Action::Sleep => self.sleep(id),
            Action::Wake => self.wake_or_send_wakes(id),
            Action::SendRow => self.send_row(id),
        }
        if let Some(fatal) = &self.fatal {
            return Err(fatal.clone());
        }
        invariants::check(self)
    }

    pub(super) fn note(&mut self, what: impl FnOnce(&World) -> String) {
        if self.traces {
            self.trace.push(what(self));
        }
    }

    pub(super) fn with_core(
        &mut self,
        id: usize,
        act: impl FnOnce(&mut Core, &mut Disk, ActiveTime, &mut Effects),
    ) {
        let mut fx = Effects::default();
        let now = self.now;
        let node = &mut self.nodes[id];
        if let Some(core) = &mut node.core {
            act(core, &mut node.disk, now, &mut fx);
            self.apply(id, fx);
        }
    }

    fn apply(&mut self, id: usize, fx: Effects) {
        let me = BrokerId(id as i32);
        let node = &mut self.nodes[id];
        if fx.start_epoch.is_some() {
            node.taken_over_with = node.disk.entries.len();
        }
        node.jobs.extend(fx.job);
        let epoch = node.epoch;
        self.bag.extend(fx.to_follower.map(|(to, message)| match message {
            MessageToFollower::Truncate(header, truncate) => {
                (me, to, Message::Truncate(header, truncate))
            }
            MessageToFollower::Refusal(stream, _) => (me, to, Message::Refusal(stream)),
            MessageToFollower::Wake(epoch) => (me, to, Message::Wake(epoch)),
        }));
        match fx.to_leader {
            Some((to, MessageToLeader::Join(join))) => self.bag.push((me, to, Message::Join(join))),
            Some((to, MessageToLeader::Ack(_, ack))) => self.bag.push((me, to, Message::Ack(ack))),
            Some((_, MessageToLeader::Refusal(..))) | None => {}
        }
        if let Some(request) = fx.isr {
            self.bag.push((me, CONTROLLER, Message::IsrChange(epoch, request)));
        }
        if let Some(claim) = fx.claim {
            self.claims += 1;
            self.bag.push((me, CONTROLLER, Message::Claim(epoch, claim)));
        }
        if let Some((to, acked)) = fx.refused_cut {
            self.fatal = Some(format!("node {id} is to cut to {to}, but has acknowledged {acked}"));
        }
    }

    fn start(&mut self, id: usize) {
        let core = Core::new(partition(), BrokerId(id as i32), rules(), Arc::default());
        self.nodes[id].core = Some(core);
        self.with_core(id, |core, disk, now, fx| core.opened(disk, disk.high_watermark, now, fx));
        self.show_image(id);
    }

    pub(super) fn show_image(&mut self, id: usize) {
        let me = BrokerId(id as i32);
        let image = self.images[self.nodes[id].seen].clone();
        // A broker skips the images before its registration, and repair relies on that. The rest of
        // the core does not, so it is shown them.
        if self.setup.damages && image.brokers[id].epoch != self.nodes[id].epoch {
            return;
        }
        let mut view = image.view(self.nodes[id].epoch);
        view.isolates_sick_brokers = self.setup.stalls;
        let part = image.assignment(me);
        self.with_core(id, |core, disk, now, fx| core.set_view(Arc::new(view), disk, now, fx));
        let tier = self.tier_seen_by(id);
        self.with_core(id, |core, _, _, fx| core.set_tier(tier, fx));
        self.with_core(id, |core, disk, now, fx| core.assign(part, disk, now, fx));
        if let Some(leader) = image.leader.filter(|leader| *leader != me)
            && let Some(stream) = self.nodes[id].streams.get(&leader).copied()
        {
            self.with_core(id, |core, disk, _, fx| core.attach(leader, stream, disk, fx));
        }
    }

    fn see_image(&mut self, id: usize) {
        let newest = self.images.len() - 1;
        let seen = self.nodes[id].seen;
        if !self.nodes[id].runs() || seen == newest {
            return;
        }
        let next = if self.below(2) == 0 { newest } else { seen + 1 };
        self.nodes[id].seen = next;
        self.note(|world| format!("node {id} sees image {next}: {:?}", world.images[next]));
        self.show_image(id);
    }

    fn produce(&mut self) {
        let serving: Vec<usize> = (0..self.nodes.len())
            .filter(|id| self.nodes[*id].core.as_ref().is_some_and(|c| c.serving().is_some()))
            .collect();
        if serving.is_empty() {
            return;
        }
        let id = serving[self.below(serving.len())];
        if self.nodes[id].disk.entries.len() >= LONGEST_LOG {
            return;
        }
        self.next_value += 1;
        let value = self.next_value;
        self.note(|_| format!("node {id} appends value {value}"));
        self.with_core(id, |core, disk, now, fx| {
            let epoch = core.serving().expect("it serves");
            disk.entries.push(Entry { epoch, value });
            core.log_moved(disk, now, fx);
        });
    }

    fn sync(&mut self, id: usize) {
        let runs = self.nodes[id].core.is_some();
        let disk = &mut self.nodes[id].disk;
        if runs && disk.durable < disk.entries.len() {
            disk.durable = disk.entries.len();
            self.note(|world| format!("node {id} syncs to {}", world.nodes[id].disk.durable));
            self.with_core(id, |core, disk, now, fx| core.log_moved(disk, now, fx));
        }
    }

    fn run_job(&mut self, id: usize) {
        if self.nodes[id].jobs.is_empty() {
            return;
        }
        let job = self.nodes[id].jobs.remove(0);
        self.note(|_| format!("node {id} ends {job:?}"));
        let disk = &mut self.nodes[id].disk;
        match job {
            Job::Open => {}
            Job::RestartAtTier => self.restart_at_tier(id),
            Job::MakeDurable(_) => disk.durable = disk.entries.len(),
            Job::Cut(to) => disk.cut(to.0 as usize),
            Job::NoteMatch(matched) => disk.matched = disk.matched.max(Some(matched)),
            Job::Restart(at) | Job::CopyAnew(at) => {
                disk.cut(0);
                disk.start = at.0 as usize;
            }
        }
        if self.nodes[id].disk.start > self.nodes[id].disk.entries.len() {
            self.fatal = Some(format!("node {id} restarts without the history of the tier"));
            return;
        }
        self.with_core(id, |core, disk, now, fx| core.job_done(job, disk, now, fx));
    }

    /// A disk changes what it holds, unless one has done so already; then its broker tells of it.
    fn damage_or_tell(&mut self, id: usize) {
        let damaged = |node: &Node| node.disk.damaged.is_some();
        let Some(id) = self.nodes.iter().position(damaged) else {
            let length = self.nodes[id].disk.entries.len();
            if length > 0 {
                let at = self.below(length);
                self.nodes[id].disk.damaged = Some(at);
                self.note(|_| format!("the disk of node {id} is damaged from {at} on"));
            }
            return;
        };
        let node = &self.nodes[id];
        let epoch = node.core.as_ref().and_then(|c| c.needs_replacement(&node.disk));
        if let Some(epoch) = epoch {
            let message = Message::Damaged(node.epoch, epoch);
            self.note(|_| format!("node {id} tells of its damage in epoch {epoch}"));
            self.bag.push((BrokerId(id as i32), CONTROLLER, message));
        }
    }

    fn connect(&mut self, id: usize) {
        let me = BrokerId(id as i32);
        let Some((leader, _)) = self.nodes[id].core.as_ref().and_then(Core::following) else {
            return;
        };
        let node = &mut self.nodes[id];
        node.next_stream += 1;
        let stream = StreamId(node.next_stream);
        let old = node.streams.insert(leader, stream);
        self.note(|_| format!("node {me} opens {stream:?} to {leader}"));
        self.with_core(id, |core, disk, _, fx| {
            if let Some(old) = old {
                core.detach(old);
            }
            core.attach(leader, stream, disk, fx);
        });
    }

    fn retry(&mut self, id: usize) {
        self.with_core(id, |core, disk, _, fx| core.retry_join(disk, fx));
    }

    fn pass_time(&mut self, id: usize) {
        let spans = [0, 600, 1200, 40_000];
        let span = spans[self.below(spans.len())];
        self.now += Duration::from_millis(span);
        self.note(|_| format!("{span} ms later node {id} looks around"));
        self.with_core(id, |core, _, now, fx| core.ask_for_isr(now, fx));
    }

    fn crash(&mut self, id: usize) {
        if !self.nodes[id].runs() {
            self.restart(id);
            return;
        }
        let most = if self.setup.has_wrong_node { CRASHES_WITH_WRONG_NODE } else { CRASHES };
        if self.crashes == most {
            return;
        }
        self.crashes += 1;
        let hint = match self.nodes[id].core.take() {
            Some(core) => self.below(core.high_watermark().0 as usize + 1),
            None => self.nodes[id].disk.entries.len(),
        };
        let disk = &mut self.nodes[id].disk;
        let at_risk = disk.entries.len() - disk.durable;
        let kept = disk.durable + self.below(at_risk + 1);
        let node = &mut self.nodes[id];
        node.disk.cut(kept);
        node.disk.high_watermark = Offset(hint as i64);
        node.is_dormant = false;
        node.memory = CarriedOver::default();
        node.jobs.clear();
        node.streams.clear();
        let seen = node.seen;
        // A broker skips the images before its registration, and tiers rely on that.
        self.nodes[id].seen = if self.setup.tiers { seen } else { self.below(seen + 1) };
        self.note(|_| format!("node {id} crashes and keeps {kept}"));
        if self.below(2) == 0 {
            self.restart(id);
        }
    }

    fn restart(&mut self, id: usize) {
        self.next_epoch += 1;
        let epoch = BrokerEpoch(self.next_epoch);
        self.nodes[id].epoch = epoch;
        let me = BrokerId(id as i32);
        let lapse = self.setup.lapse;
        let image = self.images.last().expect("there is a first image");
        let others_hold_it = image.isr.iter().chain(&image.elr).any(|member| *member != me);
        let wiped = self.setup.wipes && others_hold_it && self.below(3) == 0;
        if wiped {
            self.nodes[id].disk = Disk::default();
        }
        self.spoil_disk(id);
        let what = if wiped { "register wiped" } else { "register" };
        self.change(|image| image.register(me, epoch, wiped, lapse), what, id);
        let disk = &self.nodes[id].disk;
        let may_be_dormant =
            disk.high_watermark.0 as usize == disk.durable && disk.durable == disk.entries.len();
        if self.setup.sleeps && may_be_dormant && self.below(2) == 0 {
            self.nodes[id].is_dormant = true;
        } else {
            self.start(id);
        }
    }

    fn set_min_isr(&mut self) {
        if self.setup.has_wrong_node || (self.setup.min_isr == 1 && self.setup.lapse.is_none()) {
            return;
        }
        let min_isr = 1 + self.below(self.nodes.len());
        let lapse = self.setup.lapse;
        self.change(|image| image.set_min_isr(min_isr, lapse), "min ISR", min_isr);
    }

    pub(super) fn change(&mut self, change: impl FnOnce(&mut Image), what: &str, about: usize) {
        let mut image = self.images.last().expect("there is a first image").clone();
        change(&mut image);
        self.note(|world| {
            format!("controller: {what} {about}: image {}: {image:?}", world.images.len())
        });
        self.images.push(image);
    }

    fn push(&mut self, id: usize) {
        let me = BrokerId(id as i32);
        let to = BrokerId(self.node() as i32);
        if to == me {
            return;
        }
        let Some(stream) = self.nodes[id].core.as_ref().and_then(|core| stream_to(core, to)) else {
            return;
        };
        let take = 1 + self.below(3);
        let mut out = None;
        self.with_core(id, |core, disk, _, fx| match core.next_for(to, stream.0, stream.1) {
            None => {}
            Some(Outgoing { header, offsets, from, upper }) if from >= upper => {
                out = Some(Message::Advance(header, offsets));
            }
            Some(next) if next.from < Offset(disk.start as i64) => {
                core.out_of_range(to, stream.1, fx)
            }
            Some(Outgoing { header, offsets, from, upper }) => {
                let from = from.0 as usize;
                let readable = disk.damaged.unwrap_or(usize::MAX);
                let end = (upper.0 as usize).min(from + take).min(readable);
                if end > from && core.sent(to, header, Offset(end as i64)).is_some() {
                    let entries = disk.entries[from..end].to_vec();
                    out = Some(Message::Append(header, from, entries, offsets));
                }
            }
        });
        if let Some(message) = out {
            self.note(|_| format!("node {id} sends {message:?} to {to}"));
            self.bag.push((me, to, message));
        }
    }

    fn deliver(&mut self) {
        if self.bag.is_empty() {
            return;
        }
        let at = self.below(self.bag.len());
        let (from, to, message) = match self.chance.fate() {
            Fate::Lost => {
                self.bag.swap_remove(at);
                return;
            }
            Fate::ArrivesAndStays if self.bag.len() < 24 => self.bag[at].clone(),
            Fate::ArrivesAndStays | Fate::Arrives => self.bag.swap_remove(at),
        };
        self.note(|_| format!("{to} gets {message:?} from {from}"));
        if to == CONTROLLER {
            self.decide(from, message);
        } else {
            self.reach_dormant(index(to), &message);
            self.with_core(index(to), |core, disk, now, fx| {
                receive(core, disk, from, message, now, fx);
            });
        }
    }

    fn decide(&mut self, from: BrokerId, message: Message) {
        let lapse = self.setup.lapse;
        if let Message::Damaged(broker_epoch, epoch) = message {
            let what = "relieve";
            let replace_damaged =
                |image: &mut Image| image.replace_damaged(from, broker_epoch, epoch, lapse);
            return self.change(replace_damaged, what, index(from));
        }
        if let Message::Claim(broker_epoch, claim) = message {
            let grant = |image: &mut Image| image.grant_claim(from, broker_epoch, claim);
            return self.change(grant, "claim of", index(from));
        }
        let Message::IsrChange(broker_epoch, request) = message else {
            return;
        };
        let mut image = self.images.last().expect("there is a first image").clone();
        let granted = image.change_isr(from, broker_epoch, &request, lapse);
        if granted {
            self.note(|world| {
                format!("controller grants: image {}: {image:?}", world.images.len())
            });
            self.images.push(image);
        }
        self.bag.push((CONTROLLER, from, Message::IsrReply(request, granted)));
    }
}

pub(super) fn partition() -> PartitionId {
    PartitionId { topic: Default::default(), index: 0 }
}

pub(super) fn rules() -> Rules {
    Rules { isr_backoff: Duration::ZERO, ..Rules::default() }
}

fn receive(
    core: &mut Core,
    disk: &mut Disk,
    from: BrokerId,
    message: Message,
    now: ActiveTime,
    fx: &mut Effects,
) {
    match message {
        Message::Join(join) => core.join(from, join, disk, fx),
        Message::Ack(ack) => core.ack(from, ack, now, fx),
        Message::Append(header, ..)
        | Message::Advance(header, _)
        | Message::Truncate(header, _)
            if !core.accepts(from, &header) => {}
        Message::Append(_, base, entries, offsets) => {
            if core.may_append(Offset(base as i64), fx) {
                disk.entries.extend(entries);
                core.followed(offsets, disk, fx);
            }
        }
        Message::Advance(_, offsets) => core.followed(offsets, disk, fx),
        Message::Truncate(_, truncate) => core.truncate(truncate, disk, fx),
        Message::Refusal(stream) => core.leader_refused(from, stream, fx),
        Message::IsrReply(request, granted) => {
            core.isr_answered(&request, granted, now, fx);
        }
        Message::Wake(epoch) => core.leader_woke(from, epoch, disk, fx),
        Message::Row(_) => {}
        Message::IsrChange(..) | Message::Damaged(..) | Message::Claim(..) => {
            unreachable!("only the controller gets these")
        }
    }
}

/// The broker epoch and the stream by which a follower joined, while its log is known to match.
fn stream_to(core: &Core, id: BrokerId) -> Option<(BrokerEpoch, StreamId)> {
    let follower = core.state.leader()?.follower(id)?;
    let LogMatch::Known { stream, .. } = follower.state else { return None };
    Some((follower.broker_epoch?, stream))
}
