//! The budgets of a node, and what each connection has taken of them. `docs/reference/budgets.md` has the rules.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use millrace_config::BudgetPlan;
use millrace_host::{Budget, Mutex};
use millrace_model::Principal;
use millrace_model::limits::{OTHERS_KEEP_ONE_IN, STALLED_HOLDER_AFTER};
use tokio_util::sync::CancellationToken;

use crate::net::connection::frames::Reading;
use crate::net::connection::held_files::HeldFiles;

/// All budgets of a node. The fields of [`BudgetPlan`] say what each counts.
pub struct Budgets {
    /// The sizes.
    pub plan: BudgetPlan,
    /// Bytes of requests.
    pub requests: Arc<Budget>,
    /// Bytes of waiting requests and unsent answers.
    pub waiting: Arc<Budget>,
    /// Bytes of records in answers.
    pub records: Arc<Budget>,
    /// Bytes of fetch sessions, and of the order of batches on connections.
    pub sessions: Arc<Budget>,
    /// Bytes of share sessions.
    pub share_sessions: Arc<Budget>,
    /// Bytes of the coordinators' state.
    pub coordinators: Arc<Budget>,
    /// Bytes of the logs' producers.
    pub producers: Arc<Budget>,
    /// Bytes of the gateways' readers.
    pub gateway_readers: Arc<Budget>,
    /// Sockets of clients, the gateways and the console.
    pub connections: Arc<Budget>,
    /// The same size, only to give each user a share of the connections.
    pub logged_in: Arc<Budget>,
    /// Files that the gateways and the console cause, at both ends of their connections to this node.
    pub services: Arc<Budget>,
    /// Connections of other nodes.
    pub nodes: Arc<Budget>,
    /// Segment files that answers keep open until they are sent.
    pub answer_files: Arc<HeldFiles>,
    accounts: Mutex<BTreeMap<u64, Weak<Account>>>,
}

/// What one connection holds. All are parts of the shares of its principal.
pub struct Account {
    /// Its part of [`Budgets::requests`].
    pub requests: Arc<Budget>,
    /// Its part of [`Budgets::waiting`].
    pub waiting: Arc<Budget>,
    /// Its principal's share of [`Budgets::sessions`].
    pub sessions: Arc<Budget>,
    /// Its principal's share of [`Budgets::share_sessions`].
    pub share_sessions: Arc<Budget>,
    /// Cancelled when the connection must end, because others need its memory.
    pub evicted: CancellationToken,
    /// What the connection receives.
    pub reading: Arc<Mutex<Reading>>,
}

/// What a connection had done at one moment.
#[derive(Clone, Copy)]
struct Progress {
    releases: usize,
    reading: Reading,
}

impl Progress {
    /// Small requests that end meanwhile do not excuse a large frame that does not.
    fn has_stalled_since(self, then: Progress) -> bool {
        match self.reading {
            Reading::Blocked => false,
            Reading::LargeFrame(_) => self.reading == then.reading,
            Reading::Little => self.releases == then.releases,
        }
    }
}

/// A budget of which connections can lose their part.
#[derive(Clone, Copy)]
pub enum Reclaimed {
    /// The memory of requests that are read and answered.
    Requests,
    /// The memory of requests that wait, such as fetches.
    Waiting,
}

impl Budgets {
    /// Budgets of which nothing is taken.
    pub fn new(plan: BudgetPlan) -> Budgets {
        let connections = plan.client_connections;
        Budgets {
            requests: Budget::new(plan.request_bytes),
            waiting: Budget::new(plan.waiting_bytes),
            records: Budget::new(plan.records_bytes),
            sessions: Budget::new(plan.session_bytes),
            share_sessions: Budget::new(plan.share_session_bytes),
            coordinators: Budget::new(plan.coordinator_bytes),
            producers: Budget::new(plan.producer_bytes),
            gateway_readers: Budget::new(plan.gateway_reader_bytes),
            connections: Budget::new(connections),
            logged_in: Budget::new(connections),
            services: Budget::new(connections - connections / OTHERS_KEEP_ONE_IN),
            nodes: Budget::new(plan.node_connections),
            answer_files: HeldFiles::new(plan.answer_files),
            accounts: Mutex::default(),
            plan,
        }
    }

    /// The budgets of memory, by their names in metrics and in doctor's findings.
    pub fn of_memory(&self) -> [(&'static str, &Budget); 8] {
        [
            ("requests", &self.requests),
            ("waiting", &self.waiting),
            ("records", &self.records),
            ("sessions", &self.sessions),
            ("share_sessions", &self.share_sessions),
            ("coordinators", &self.coordinators),
            ("producers", &self.producers),
            ("gateway_readers", &self.gateway_readers),
        ]
    }

    /// The budgets of open files, by their names.
    pub fn of_files(&self) -> [(&'static str, &Budget); 4] {
        [
            ("connections", &self.connections),
            ("gateways", &self.services),
            ("nodes", &self.nodes),
            ("answer_files", self.answer_files.budget()),
        ]
    }

    /// An empty account. Clients without a login are told apart by their addresses.
    pub fn account(&self, principal: &Principal, address: IpAddr) -> Arc<Account> {
        let is_anonymous = *principal == Principal::anonymous();
        let owner = if is_anonymous { address.to_string() } else { principal.as_str().to_owned() };
        Arc::new(Account {
            requests: self.requests.share_of(&owner).part(usize::MAX),
            waiting: self.waiting.share_of(&owner).part(usize::MAX),
            sessions: self.sessions.share_of(&owner),
            share_sessions: self.share_sessions.share_of(&owner),
            evicted: CancellationToken::new(),
            reading: Arc::default(),
        })
    }

    /// Lets [`Budgets::reclaim`] find the account of the connection with this number, until the result is dropped.
    pub fn enroll(&self, number: u64, account: &Arc<Account>) -> Enrolled<'_> {
        self.accounts.lock().insert(number, Arc::downgrade(account));
        Enrolled { budgets: self, number }
    }

    /// Whenever clients lack room in a budget, ends the connections that have given nothing back for a while,
    /// the largest first. Else a few stalled ones could keep all others out for as long as they like.
    pub async fn reclaim(&self, which: Reclaimed) {
        let whole = match which {
            Reclaimed::Requests => &self.requests,
            Reclaimed::Waiting => &self.waiting,
        };
        loop {
            whole.until_wanted().await;
            loop {
                let before = self.holders(which);
                if before.is_empty() {
                    break;
                }
                tokio::time::sleep(STALLED_HOLDER_AFTER).await;
                let mut stalled = self.holders(which);
                stalled.retain(|number, (_, now)| {
                    before.get(number).is_some_and(|(_, then)| now.has_stalled_since(*then))
                });
                let stalled = stalled.into_values().filter_map(|(account, _)| account.upgrade());
                if !evict_largest(stalled.collect(), which, whole.limit() / 4) {
                    break;
                }
            }
        }
    }

    /// The connections that hold a part of a budget which lacks room, each with its progress.
    fn holders(&self, which: Reclaimed) -> BTreeMap<u64, (Weak<Account>, Progress)> {
        let mut holders = BTreeMap::new();
        for (number, known) in self.accounts.lock().iter() {
            let Some(account) = known.upgrade() else { continue };
            let part = account.part(which);
            if part.used() > 0 && part.is_short() {
                let reading = match which {
                    Reclaimed::Requests => *account.reading.lock(),
                    Reclaimed::Waiting => Reading::Little,
                };
                holders.insert(
                    *number,
                    (known.clone(), Progress { releases: part.releases(), reading }),
                );
            }
        }
        holders
    }
}

/// Ends the largest of these connections that hold `bytes` together. Returns whether there was one.
fn evict_largest(mut stalled: Vec<Arc<Account>>, which: Reclaimed, mut bytes: usize) -> bool {
    stalled.sort_by_cached_key(|account| account.part(which).used());
    let has_stalled = !stalled.is_empty();
    // A connection that holds far less than the largest is not the cause.
    let least = stalled.last().map_or(0, |largest| largest.part(which).used() / 16);
    while bytes > 0
        && let Some(account) = stalled.pop().filter(|account| account.part(which).used() >= least)
    {
        bytes = bytes.saturating_sub(account.part(which).used());
        account.evicted.cancel();
    }
    has_stalled
}

impl Account {
    fn part(&self, which: Reclaimed) -> &Budget {
        match which {
            Reclaimed::Requests => &self.requests,
            Reclaimed::Waiting => &self.waiting,
        }
    }
}

/// See [`Budgets::enroll`].
pub struct Enrolled<'a> {
    budgets: &'a Budgets,
    number: u64,
}

impl Drop for Enrolled<'_> {
    fn drop(&mut self) {
        self.budgets.accounts.lock().remove(&self.number);
    }
}
