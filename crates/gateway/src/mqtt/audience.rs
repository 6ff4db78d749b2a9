//! The subscriptions that one topic serves at this gateway.
//!
//! A new subscription gets a ticket, and takes two steps:
//!
//! 1. It is *started* when its first offset in each partition is fixed. Only then may it be granted.
//!    Until then it gets only records whose timestamps are not before its SUBSCRIBE.
//! 2. It is *admitted* when the feed has passed the earlier records. Then it gets the retained messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::{Mutex, log_limited};
use millrace_model::Timestamp;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::filter::{Options, matching};
use super::gateway::short;
use super::mailbox::{Mailbox, Series};
use super::publication::{Delivery, Publication};
use super::reason::Reason;
use super::retained::{Admission, Cursor, Request, Retained};
use crate::counters::Counters;
use crate::logins::Caller;

/// A connection that has subscribed.
pub struct Member {
    /// Older members have lower numbers.
    pub number: u64,
    pub caller: Arc<Caller>,
    pub client_id: Arc<str>,
    pub mailbox: Mailbox,
    pub counters: Arc<Counters>,
}

/// See the module.
#[derive(Default)]
pub struct Audience {
    /// Signalled when a subscription begins to wait. Only the feed waits here.
    pub joined: Notify,
    /// The last ticket that was started. It changes only while `state` is locked.
    started: watch::Sender<u64>,
    /// The last ticket that was admitted.
    admitted: watch::Sender<u64>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Each with the number of its filters.
    members: BTreeMap<u64, (Arc<Member>, usize)>,
    /// The subscriptions with each filter, by the numbers of their members.
    filters: BTreeMap<Arc<str>, BTreeMap<u64, Holder>>,
    /// The tickets of the subscriptions that wait for retained messages.
    waiting: BTreeMap<(u64, Arc<str>), u64>,
    last_ticket: u64,
    /// Whether the feed has found the end of each partition since it last had no member.
    is_placed: bool,
}

struct Holder {
    /// A subscription that is replaced keeps its first ticket, so that it misses nothing.
    ticket: u64,
    asked_at: Timestamp,
    options: Options,
    wants_retained: bool,
}

/// Which subscriptions a record is for.
#[derive(Clone, Copy)]
pub struct Reach {
    /// The subscriptions from this ticket on came after the record.
    pub late_from: u64,
    /// Whether the record is retained. A late subscription that was admitted without it gets it too.
    pub is_retained: bool,
}

impl Audience {
    /// Adds or replaces a subscription, and returns its ticket.
    pub fn join(
        &self,
        member: &Arc<Member>,
        filter: &Arc<str>,
        options: Options,
        wants_retained: bool,
        asked_at: Timestamp,
    ) -> u64 {
        let state = &mut *self.state.lock();
        state.last_ticket += 1;
        let ticket = state.last_ticket;
        let holders = state.filters.entry(filter.clone()).or_default();
        let holder = holders.entry(member.number).or_insert_with(|| {
            state.members.entry(member.number).or_insert_with(|| (member.clone(), 0)).1 += 1;
            Holder { ticket, asked_at, options, wants_retained }
        });
        holder.options = options;
        if wants_retained {
            state.waiting.insert((member.number, filter.clone()), ticket);
        }
        self.joined.notify_one();
        ticket
    }

    /// Removes a subscription, if it is there.
    pub fn leave(&self, member: u64, filter: &Arc<str>) {
        let state = &mut *self.state.lock();
        let Some(holders) = state.filters.get_mut(filter) else { return };
        if holders.remove(&member).is_none() {
            return;
        }
        if holders.is_empty() {
            state.filters.remove(filter);
        }
        state.waiting.remove(&(member, filter.clone()));
        let (_, filters) = state.members.get_mut(&member).expect("it had a filter");
        *filters -= 1;
        if *filters == 0 {
            state.members.remove(&member);
        }
    }

    /// Returns when `ticket` is admitted.
    pub async fn until_admitted(&self, ticket: u64) {
        drop(self.admitted.subscribe().wait_for(|admitted| *admitted >= ticket).await);
    }

    /// Starts `ticket` at the offsets that the feed knows. If it lacks some, waits until it has them.
    pub async fn hurry(&self, ticket: u64) {
        self.start(ticket, false);
        drop(self.started.subscribe().wait_for(|started| *started >= ticket).await);
    }

    /// Starts the subscriptions up to `ticket`, if the feed `has_all_ends` or had them before. Returns
    /// the first ticket that was not started before this call.
    pub fn start(&self, ticket: u64, has_all_ends: bool) -> u64 {
        let mut state = self.state.lock();
        state.is_placed |= has_all_ends;
        let started = *self.started.borrow();
        if state.is_placed && ticket > started {
            self.started.send_replace(ticket);
        }
        started + 1
    }

    /// Whether `ticket` is started.
    pub fn is_started(&self, ticket: u64) -> bool {
        *self.started.borrow() >= ticket
    }

    /// The ticket of the newest subscription.
    pub fn last_ticket(&self) -> u64 {
        self.state.lock().last_ticket
    }

    /// Admits the subscriptions up to `ticket`. Returns those that want retained messages, in the
    /// order in which they were made.
    pub fn admit(&self, ticket: u64) -> Vec<(Arc<Member>, Arc<str>, Options)> {
        let State { waiting, filters, members, .. } = &mut *self.state.lock();
        let (mut admitted, later): (Vec<_>, Vec<_>) =
            std::mem::take(waiting).into_iter().partition(|(_, own)| *own <= ticket);
        waiting.extend(later);
        admitted.sort_unstable_by_key(|(_, own)| *own);
        self.admitted.send_replace(ticket);
        let subscriptions = admitted.into_iter().map(|((number, filter), _)| {
            let options = filters[&filter][&number].options;
            (members[&number].0.clone(), filter, options)
        });
        subscriptions.collect()
    }

    /// Whether a filter matches the MQTT topic `name`.
    pub fn wants(&self, name: &str) -> bool {
        !matching(&self.state.lock().filters, name).is_empty()
    }

    /// Gives a message once to each member that has a matching filter. Returns the number of filters,
    /// and the members that need a pause.
    pub fn publish(
        &self,
        publication: &Arc<Publication>,
        reach: Reach,
        now: Instant,
    ) -> (usize, Vec<Arc<Member>>) {
        let state = self.state.lock();
        let found = matching(&state.filters, &publication.name).into_iter().flatten();
        let started = *self.started.borrow();
        let admitted = *self.admitted.borrow();
        let found = found.filter(|(_, holder)| {
            if holder.ticket >= reach.late_from {
                reach.is_retained && holder.wants_retained && holder.ticket <= admitted
            } else {
                holder.ticket <= started || holder.asked_at <= publication.timestamp
            }
        });
        let mut found = Vec::from_iter(found.map(|(number, holder)| (*number, holder.options)));
        let mut crowded = Vec::new();
        found.sort_by_key(|(number, _)| *number);
        for own in found.chunk_by(|one, other| one.0 == other.0) {
            let (member, _) = &state.members[&own[0].0];
            if let Some(delivery) =
                member.delivery(publication, own.iter().map(|(_, options)| *options))
            {
                member.note_dropped(member.mailbox.push(delivery, publication.bytes(), now));
                crowded.extend(member.mailbox.needs_pause(now).then(|| member.clone()));
            }
        }
        (found.len(), crowded)
    }

    /// Ends the members that have a started subscription with a ticket before `late_from`. Returns
    /// whether there are any.
    pub fn end_before(&self, late_from: u64) -> bool {
        let state = self.state.lock();
        let mut has_ended = false;
        for (number, holder) in state.filters.values().flatten() {
            if holder.ticket < late_from && self.is_started(holder.ticket) {
                state.members[number].0.mailbox.end(Reason::Outdated);
                has_ended = true;
            }
        }
        has_ended
    }

    /// The members whose connections go on, oldest first. Without any, the feed may give up its places.
    pub fn members(&self) -> Vec<Arc<Member>> {
        let mut state = self.state.lock();
        let members = state.members.values().map(|(member, _)| member);
        let members =
            Vec::from_iter(members.filter(|member| member.mailbox.ended().is_none()).cloned());
        state.is_placed &= !members.is_empty();
        members
    }

    /// Whether a member has a subscription here.
    pub fn has(&self, member: u64) -> bool {
        self.state.lock().members.contains_key(&member)
    }
}

impl Member {
    /// Counts and logs the messages that the mailbox has dropped.
    pub fn note_dropped(&self, messages: usize) {
        if messages > 0 {
            self.counters.dropped_messages.fetch_add(messages as u64, Ordering::Relaxed);
            log_limited!(warn, "", client_id = ?short(&self.client_id),
                "an MQTT subscriber does not keep up, so it loses its oldest messages of QoS 0; the topic still \
                 has them; narrow its filters, or use a Kafka consumer");
        }
    }

    /// Queues the retained messages of a new subscription.
    pub fn greet(
        self: &Arc<Self>,
        topic: &Arc<str>,
        retained: &Arc<Mutex<Retained>>,
        filter: Arc<str>,
        options: Options,
        admission: Arc<Admission>,
        came_at: Instant,
    ) {
        let owner = self.caller.principal.as_str().into();
        let wakeup = self.mailbox.changed.clone();
        let request = Request { filter: filter.clone(), admission, owner, wakeup };
        let cursor = Cursor::new(retained, request);
        let member = Arc::downgrade(self);
        let prepare = Box::new(move |publication: &Arc<Publication>| {
            let delivery = member.upgrade()?.delivery(publication, [options].into_iter())?;
            Some(Delivery { retain: true, ..delivery })
        });
        self.mailbox.push_series(Series { topic: topic.clone(), filter, came_at, cursor, prepare });
    }

    /// One delivery for all of the member's subscriptions that match.
    fn delivery(
        &self,
        publication: &Arc<Publication>,
        subscriptions: impl Iterator<Item = Options>,
    ) -> Option<Delivery> {
        let is_own = || publication.is_from(&self.caller.principal, &self.client_id);
        let mut delivery = None;
        for options in subscriptions.filter(|options| !(options.no_local && is_own())) {
            let delivery = delivery.get_or_insert_with(|| Delivery {
                publication: publication.clone(),
                is_acknowledged: false,
                retain: false,
                subscription_ids: Vec::new(),
            });
            delivery.is_acknowledged |= options.is_acknowledged && publication.is_acknowledged;
            delivery.retain |= options.keeps_retain && publication.retain;
            delivery.subscription_ids.extend(options.id);
        }
        delivery
    }
}
