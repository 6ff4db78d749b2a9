//! A connection's side of its subscriptions: it answers SUBSCRIBE and UNSUBSCRIBE, and takes messages
//! from its mailbox. **No message leaves here unless a broker has confirmed this user's right to it.**

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::OptionFuture;
use millrace_host::{Reservation, log_limited};
use millrace_model::Timestamp;
use mqtt_proto::v5::RetainHandling;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::allowance::Allowance;
use super::audience::Member;
use super::device::{Device, Refusal, Subject};
use super::gateway::Gateway;
use super::identity::Identity;
use super::job::{Job, until};
use super::limits::{
    FILTER_OVERHEAD_BYTES, MAX_FILTER_BYTES, OUTPUT_BYTES, OWN_FILTER_BYTES, RETRY_PAUSE,
    RIGHT_TIMEOUT, SUBSCRIBE_PATIENCE,
};
use super::mailbox::Next;
use super::publication::Publication;
use super::reason::Reason;
use super::rights::{Access, Right, Verdict};
use super::routes::Basis;
use super::routing::Routing;
use super::wire::{Change, Reply, Subscription};
use crate::logins::Caller;

/// See the module. Dropping it ends the subscriptions.
pub struct Subscriber {
    pub member: Arc<Member>,
    gateway: Arc<Gateway>,
    identity: Arc<Identity>,
    /// The routes under which the filters were joined, or later ones that serve them alike.
    routing: Arc<Routing>,
    /// The highest basis of any subscription so far, by topic. The mailbox may still hold its messages.
    bases: BTreeMap<Arc<str>, Basis>,
    filters: BTreeSet<Arc<str>>,
    filter_bytes: usize,
    /// Covers the filters beyond [`OWN_FILTER_BYTES`].
    memory: Reservation,
    verdicts: BTreeMap<Access, Verdict>,
    /// How long the packets behind a SUBSCRIBE may wait for feeds.
    patience: Allowance,
    /// No message is sent while it runs.
    job: Option<Job<Event>>,
    /// Yields overdue SUBACKs when their subscriptions have started. Messages are sent meanwhile.
    overdue: Option<Job<Vec<Reply>>>,
}

/// The result of a subscriber's job.
pub enum Event {
    /// The rights for a run of SUBSCRIBEs are known.
    Checked {
        packets: Vec<Wishes>,
        verdicts: Vec<(Access, Verdict)>,
    },
    /// The feeds have started the subscriptions.
    Admitted(Vec<Reply>),
    /// The patience is over, and the feeds of these topics have not started these tickets.
    Overdue(BTreeMap<Arc<str>, u64>, Vec<Reply>),
    /// The feeds have started the overdue subscriptions.
    Started(Vec<Reply>),
    /// The right to the next message is known.
    Renewed(Access, Verdict),
    Failed,
}

/// The packet identifier and the filters of one SUBSCRIBE.
type Wishes = (u16, Vec<Result<Wish, Reason>>);

/// A subscription that has its memory.
pub struct Wish {
    subscription: Subscription,
    is_new: bool,
    asked_at: Timestamp,
}

impl Subscriber {
    /// A subscriber without subscriptions.
    pub fn new(
        gateway: Arc<Gateway>,
        caller: Arc<Caller>,
        identity: Arc<Identity>,
        client_id: Arc<str>,
    ) -> Subscriber {
        let share = gateway.hub.filter_memory.share_of(caller.principal.as_str());
        Subscriber {
            member: gateway.hub.enter(caller, client_id),
            patience: Allowance::new(SUBSCRIBE_PATIENCE, 1, gateway.now()),
            routing: gateway.routing(),
            gateway,
            identity,
            bases: BTreeMap::new(),
            filters: BTreeSet::new(),
            filter_bytes: 0,
            memory: Reservation::empty(&share),
            verdicts: BTreeMap::new(),
            job: None,
            overdue: None,
        }
    }

    /// Carries out the result of [`Device::begin_changes`]. The SUBSCRIBEs share their requests to brokers.
    pub fn change(&mut self, changes: Vec<Change>, device: &mut Device) {
        self.follow_routes(device);
        let mut packets = Vec::new();
        for change in changes {
            match change {
                Change::Unsubscribe { id, filters } => {
                    let existed = filters.iter().map(|filter| self.remove(filter)).collect();
                    return device.finish_changes(vec![Reply::Unsuback { id, existed }]);
                }
                Change::Subscribe { id, subscriptions } => {
                    let wishes = subscriptions.into_iter().map(|subscription| {
                        let filter = subscription.filter.clone();
                        self.reserve(subscription)
                            .inspect_err(|reason| refuse(device, filter, *reason))
                    });
                    packets.push((id, wishes.collect()));
                }
            }
        }
        let wishes = packets.iter().flat_map(|(_, wishes): &Wishes| wishes).flatten();
        let accesses = wishes.flat_map(|wish| self.accesses(&wish.subscription.filter)).collect();
        self.start(check(self.gateway.clone(), self.member.clone(), packets, accesses));
    }

    /// Moves messages to the device's output. If the last one is large, only its head is there, and
    /// the caller must send the tail of the result next.
    pub fn fill(&mut self, device: &mut Device) -> Option<Arc<Publication>> {
        self.member.mailbox.note_sent();
        self.follow_routes(device);
        while self.job.is_none() && device.is_open() && device.output.len() < OUTPUT_BYTES {
            let now = self.gateway.now();
            let next = self.member.mailbox.peek(now)?;
            let basis = self.bases.get(&next.topic).copied().unwrap_or(Basis::Foreign);
            let access = (next.topic.clone(), basis);
            match self.verdicts.get(&access) {
                Some(verdict) if verdict.allows(next.came_at) => {
                    if next.is_acknowledged && !device.can_receive() {
                        break;
                    }
                    let Some(delivery) = self.member.mailbox.pop(&next, now) else { continue };
                    if device.deliver(&delivery, self.gateway.logins.host.clock.wall()) {
                        return Some(delivery.publication);
                    }
                }
                Some(verdict) if is_deleted(verdict, &next) => {
                    drop(self.member.mailbox.pop(&next, now))
                }
                _ => self.start(renew(self.gateway.clone(), self.member.clone(), access, next)),
            }
        }
        None
    }

    /// Waits for the job's result, or until [`Subscriber::fill`] has work. `can_send` says whether the
    /// outbox is free, and `can_receive` whether the device takes QoS 1. Cancelling loses nothing.
    pub async fn next(&mut self, can_send: bool, can_receive: bool) -> Option<Event> {
        if let Some(job) = &mut self.job {
            let event = job.await.unwrap_or(Event::Failed);
            self.job = None;
            return Some(event);
        }
        let mailbox = &self.member.mailbox;
        let now = self.gateway.now();
        let has_work =
            can_send && mailbox.peek(now).is_some_and(|next| can_receive || !next.is_acknowledged);
        let is_idle = !has_work && mailbox.ended().is_none();
        tokio::select! {
            biased;
            Some(replies) = OptionFuture::from(self.overdue.as_mut()) => {
                self.overdue = None;
                Some(replies.map_or(Event::Failed, Event::Started))
            }
            () = until(mailbox.held_until(now)) => None,
            _ = OptionFuture::from(is_idle.then(|| mailbox.changed.notified())) => None,
        }
    }

    /// Takes in the result of the job.
    pub fn handle(&mut self, event: Event, device: &mut Device) {
        match event {
            Event::Checked { packets, verdicts } => {
                self.verdicts.extend(verdicts);
                let mut tickets = BTreeMap::new();
                let answers = packets.into_iter().map(|(id, wishes)| {
                    let grants =
                        wishes.into_iter().map(|wish| self.join(wish?, &mut tickets, device));
                    Reply::Suback { id, grants: grants.collect() }
                });
                let replies = answers.collect();
                let deadline = self.patience.begin(self.gateway.now());
                self.start(admission(self.routing.clone(), deadline, tickets, replies));
            }
            Event::Admitted(replies) => {
                self.patience.end(self.gateway.now());
                device.finish_changes(replies);
            }
            Event::Overdue(tickets, replies) => {
                self.patience.end(self.gateway.now());
                self.overdue =
                    Some(self.gateway.spawn(late_start(self.routing.clone(), tickets, replies)));
                device.pass_change();
            }
            Event::Started(replies) => device.finish_changes(replies),
            Event::Renewed(_, Verdict { right: Right::Denied, .. }) => {
                device.refuse(Reason::NotAuthorized)
            }
            Event::Renewed(access, verdict) => {
                self.verdicts.insert(access, verdict);
            }
            Event::Failed => device.refuse(Reason::Unavailable),
        }
    }

    /// Takes over new routes. If they concern a subscription, the device must connect and subscribe again (MQTT-15).
    fn follow_routes(&mut self, device: &mut Device) {
        let present = self.gateway.routing();
        if self.job.is_some() || Arc::ptr_eq(&present, &self.routing) {
            return;
        }
        if self.filters.iter().all(|filter| present.serves_like(&self.routing, filter)) {
            self.routing = present;
        } else if device.is_open() {
            device.refuse(Reason::RoutesChanged);
        }
    }

    /// The topics that a filter reaches, each with the basis that it needs.
    fn accesses(&self, filter: &str) -> Vec<Access> {
        let routes = &self.routing.routes;
        let access = |topic: Arc<str>| {
            let basis = routes.basis(filter, &topic, &self.identity);
            (topic, basis)
        };
        routes.topics_under(filter).into_iter().map(access).collect()
    }

    fn start(&mut self, work: impl Future<Output = Event> + Send + 'static) {
        let limited =
            async { timeout(RIGHT_TIMEOUT, Box::pin(work)).await.unwrap_or(Event::Failed) };
        self.job = Some(self.gateway.spawn(limited));
    }

    fn reserve(&mut self, mut subscription: Subscription) -> Result<Wish, Reason> {
        let asked_at = self.gateway.logins.host.clock.wall();
        let filter = &subscription.filter;
        if filter.starts_with("$share/") {
            return Err(Reason::SharedSubscription);
        }
        if let Some(known) = self.filters.get(filter) {
            subscription.filter = known.clone();
            return Ok(Wish { subscription, is_new: false, asked_at });
        }
        let bytes = self.filter_bytes + self.cost(filter);
        if filter.len() > MAX_FILTER_BYTES
            || !self.memory.try_grow_to(bytes.saturating_sub(OWN_FILTER_BYTES))
        {
            return Err(Reason::TooManyFilters);
        }
        self.filter_bytes = bytes;
        self.filters.insert(filter.clone());
        Ok(Wish { subscription, is_new: true, asked_at })
    }

    fn cost(&self, filter: &str) -> usize {
        filter.len() + FILTER_OVERHEAD_BYTES * self.routing.routes.topics_under(filter).len().max(1)
    }

    /// Joins the topics that the user may read. Returns whether QoS 1 is granted.
    fn join(
        &mut self,
        wish: Wish,
        tickets: &mut BTreeMap<Arc<str>, u64>,
        device: &mut Device,
    ) -> Result<bool, Reason> {
        let Subscription { filter, options, retained } = wish.subscription;
        let mut topics = self.accesses(&filter);
        let is_routed = !topics.is_empty();
        topics.retain(|access| self.verdicts[access].right != Right::Denied);
        if is_routed && topics.is_empty() {
            self.remove(&filter);
            refuse(device, filter, Reason::NotAuthorized);
            return Err(Reason::NotAuthorized);
        }
        let wants_retained = match retained {
            RetainHandling::SendAtSubscribe => true,
            RetainHandling::SendAtSubscribeIfNotExist => wish.is_new,
            RetainHandling::DoNotSend => false,
        };
        for (topic, basis) in topics {
            let highest = self.bases.entry(topic.clone()).or_insert(basis);
            *highest = basis.max(*highest);
            let audience = self.routing.audience(&topic);
            tickets.insert(
                topic,
                audience.join(&self.member, &filter, options, wants_retained, wish.asked_at),
            );
        }
        Ok(options.is_acknowledged)
    }

    /// Returns whether the subscription existed.
    fn remove(&mut self, filter: &Arc<str>) -> bool {
        if !self.filters.remove(filter) {
            return false;
        }
        for topic in self.routing.routes.topics_under(filter) {
            self.routing.audience(&topic).leave(self.member.number, filter);
            self.member.mailbox.remove_series(filter, &topic);
        }
        self.filter_bytes -= self.cost(filter);
        self.memory.shrink_to(self.filter_bytes.saturating_sub(OWN_FILTER_BYTES));
        true
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        while let Some(filter) = self.filters.first().cloned() {
            self.remove(&filter);
        }
        self.gateway.hub.remove(&self.member);
    }
}

fn refuse(device: &mut Device, filter: Arc<str>, reason: Reason) {
    device.refusals.push(Refusal { reason, subject: Subject::Filter(filter) });
}

/// A new topic is unknown to some brokers for a moment, so only a late verdict shows a deletion.
fn is_deleted(verdict: &Verdict, next: &Next) -> bool {
    verdict.right == Right::NoTopic && verdict.asked_at >= next.came_at + SUBSCRIBE_PATIENCE
}

/// Asks anew for the rights to all topics that the filters reach.
async fn check(
    gateway: Arc<Gateway>,
    member: Arc<Member>,
    packets: Vec<Wishes>,
    accesses: BTreeSet<Access>,
) -> Event {
    let began = gateway.now();
    let mut verdicts = Vec::new();
    for access in accesses {
        let is_new = |verdict: &Verdict| verdict.asked_at >= began;
        let verdict = gateway.rights.check(&gateway.logins, &member.caller, &access, is_new).await;
        verdicts.push((access, verdict));
    }
    Event::Checked { packets, verdicts }
}

/// Waits for the feeds until `deadline`. A subscription that has no start is never granted.
async fn admission(
    routing: Arc<Routing>,
    deadline: Instant,
    tickets: BTreeMap<Arc<str>, u64>,
    replies: Vec<Reply>,
) -> Event {
    let mut overdue = BTreeMap::new();
    for (topic, ticket) in tickets {
        let audience = routing.audience(&topic);
        if timeout_at(deadline, audience.until_admitted(ticket)).await.is_err()
            && timeout_at(deadline, audience.hurry(ticket)).await.is_err()
        {
            log_limited!(warn, &*topic, %topic,
                "the MQTT gateway cannot start a subscription yet; check the leaders of the topic");
            overdue.insert(topic, ticket);
        }
    }
    if overdue.is_empty() { Event::Admitted(replies) } else { Event::Overdue(overdue, replies) }
}

/// Returns `replies` when the feeds have started all tickets, however long that takes.
async fn late_start(
    routing: Arc<Routing>,
    tickets: BTreeMap<Arc<str>, u64>,
    replies: Vec<Reply>,
) -> Vec<Reply> {
    for (topic, ticket) in tickets {
        routing.audience(&topic).hurry(ticket).await;
    }
    replies
}

async fn renew(gateway: Arc<Gateway>, member: Arc<Member>, access: Access, next: Next) -> Event {
    let began = gateway.now();
    let is_usable = |verdict: &Verdict| verdict.allows(next.came_at) || verdict.asked_at >= began;
    let verdict = gateway.rights.check(&gateway.logins, &member.caller, &access, is_usable).await;
    if verdict.right == Right::NoTopic {
        sleep(RETRY_PAUSE).await;
    }
    Event::Renewed(access, verdict)
}
