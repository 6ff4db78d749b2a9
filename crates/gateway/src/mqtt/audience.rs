//! The subscriptions that one topic serves at this gateway.
//!
//! A new subscription gets a ticket and waits. The feed admits it once it has read all that was written
//! before. So it gets the current retained messages, and then all later records. While it waits, it
//! gets the records whose timestamps are not before its SUBSCRIBE.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::Mutex;
use millrace_model::Timestamp;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::filter::{Options, matching};
use super::mailbox::Mailbox;
use super::publication::{Delivery, Publication};
use super::retained::Retained;
use crate::logins::Caller;

/// A connection that has subscribed.
pub struct Member {
    /// Older members have lower numbers.
    pub number: u64,
    pub caller: Arc<Caller>,
    pub client_id: Arc<str>,
    pub mailbox: Mailbox,
}

/// See the module.
#[derive(Default)]
pub struct Audience {
    /// Signalled when a subscription begins to wait. Only the feed waits here.
    pub joined: Notify,
    /// The last ticket that was admitted.
    admitted: watch::Sender<u64>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Each with the number of its filters.
    members: BTreeMap<u64, (Arc<Member>, usize)>,
    /// While a new subscription waits, it has the time of its SUBSCRIBE.
    filters: BTreeMap<Arc<str>, Holders>,
    waiting: BTreeMap<(u64, Arc<str>), Waiting>,
    last_ticket: u64,
}

/// The subscriptions with one filter, by the numbers of their members.
type Holders = BTreeMap<u64, (Options, Option<Timestamp>)>;

struct Waiting {
    ticket: u64,
    options: Options,
    wants_retained: bool,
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
        state.filters.entry(filter.clone()).or_default().entry(member.number).or_insert_with(
            || {
                state.members.entry(member.number).or_insert_with(|| (member.clone(), 0)).1 += 1;
                (options, Some(asked_at))
            },
        );
        state.last_ticket += 1;
        let ticket = state.last_ticket;
        state
            .waiting
            .insert((member.number, filter.clone()), Waiting { ticket, options, wants_retained });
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

    /// Lets the waiting subscriptions of a member have live messages now. Retained ones follow later.
    pub fn hurry(&self, member: u64) {
        let State { waiting, filters, .. } = &mut *self.state.lock();
        for ((_, filter), waiting) in waiting.range((member, "".into())..(member + 1, "".into())) {
            filters.entry(filter.clone()).or_default().insert(member, (waiting.options, None));
        }
    }

    /// The ticket of the newest subscription.
    pub fn last_ticket(&self) -> u64 {
        self.state.lock().last_ticket
    }

    /// Starts the subscriptions up to `ticket`, each with its retained messages.
    pub async fn admit(&self, ticket: u64, retained: Option<&Retained>, now: Instant) {
        let mut admitted = Vec::new();
        {
            let State { waiting, filters, members, .. } = &mut *self.state.lock();
            waiting.retain(|(number, filter), waiting| {
                if waiting.ticket > ticket {
                    return true;
                }
                filters.entry(filter.clone()).or_default().insert(*number, (waiting.options, None));
                if waiting.wants_retained {
                    admitted.push((members[number].0.clone(), filter.clone(), waiting.options));
                }
                false
            });
        }
        // The connections now send while further mailboxes are filled.
        self.admitted.send_replace(ticket);
        let Some(retained) = retained else { return };
        for (member, filter, options) in admitted {
            for publication in retained.matching(&filter) {
                if let Some(delivery) = member.delivery(publication, [options].into_iter()) {
                    member.mailbox.push(Delivery { retain: true, ..delivery }, 0, now);
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Whether a filter matches the MQTT topic `name`.
    pub fn wants(&self, name: &str) -> bool {
        !matching(&self.state.lock().filters, name).is_empty()
    }

    /// Gives a message once to each member that has a matching filter. Returns the number of filters.
    pub fn publish(&self, publication: &Arc<Publication>, now: Instant) -> usize {
        let state = self.state.lock();
        let found = matching(&state.filters, &publication.name).into_iter().flatten();
        let found = found.filter(|(_, (_, since))| *since <= Some(publication.timestamp));
        let mut found = Vec::from_iter(found.map(|(number, (options, _))| (*number, *options)));
        found.sort_by_key(|(number, _)| *number);
        for own in found.chunk_by(|one, other| one.0 == other.0) {
            let (member, _) = &state.members[&own[0].0];
            if let Some(delivery) =
                member.delivery(publication, own.iter().map(|(_, options)| *options))
            {
                member.mailbox.push(delivery, publication.bytes(), now);
            }
        }
        found.len()
    }

    /// The oldest member from the number `first` on, or else the oldest of all.
    pub fn member_from(&self, first: u64) -> Option<Arc<Member>> {
        let state = self.state.lock();
        let members = state.members.range(first..).chain(&state.members);
        members
            .map(|(_, (member, _))| member)
            .find(|member| member.mailbox.ended().is_none())
            .cloned()
    }

    /// Whether a member has a subscription here.
    pub fn has(&self, member: u64) -> bool {
        self.state.lock().members.contains_key(&member)
    }
}

impl Member {
    /// One delivery for all of the member's subscriptions that match.
    fn delivery(
        &self,
        publication: &Arc<Publication>,
        subscriptions: impl Iterator<Item = Options>,
    ) -> Option<Delivery> {
        let is_own = publication.publisher.as_deref() == Some(&self.client_id);
        let mut delivery = None;
        for options in subscriptions.filter(|options| !(options.no_local && is_own)) {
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
