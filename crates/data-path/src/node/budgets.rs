//! The budgets of a node, and what each connection has taken of them. `docs/reference/budgets.md` has the rules.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use millrace_config::BudgetPlan;
use millrace_coordinator_runtime::CoordinatorBudgets;
use millrace_host::{Budget, Mutex, Pool};
use millrace_model::Principal;
use millrace_model::limits::{
    BORROWED_CONNECTION_BYTES, BORROWED_OWN_BYTES, MIN_CLIENT_BYTES_PER_SECOND, OTHERS_KEEP_ONE_IN,
    OWN_BYTES, STALLED_HOLDER_AFTER,
};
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
    /// Bytes of groups, offsets, the states of queues, and schemas.
    pub coordinators: Arc<Budget>,
    /// Bytes of transactional ids.
    pub transactions: Arc<Budget>,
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
    /// A request, a wait or an answer of up to this size needs no room.
    pub own_bytes: usize,
    /// Cancelled when the connection must end, because others need its memory.
    pub evicted: CancellationToken,
    /// What the connection receives.
    pub reading: Arc<Mutex<Reading>>,
}

/// What a connection had done at one moment.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Progress {
    steps: usize,
    bytes: usize,
    reading: Reading,
}

impl Progress {
    /// A large frame must arrive at the minimum rate. Small requests that end meanwhile do not excuse it.
    fn has_stalled_since(self, then: Progress) -> bool {
        match (then.reading, self.reading) {
            (Reading::LargeFrame(earlier, before), Reading::LargeFrame(frame, received)) => {
                let seconds = usize::try_from(STALLED_HOLDER_AFTER.as_secs()).unwrap_or(0);
                // Bytes arrive in bursts, so one interval may bring less than the average.
                let least = MIN_CLIENT_BYTES_PER_SECOND * seconds / 2;
                frame == earlier && received < before + least
            }
            (_, Reading::Blocked | Reading::LargeFrame(..)) => false,
            (_, Reading::Little) => self.steps == then.steps,
        }
    }
}

/// The connections that hold a part of a budget, by their numbers.
type Holders = BTreeMap<u64, (Weak<Account>, Progress)>;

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
        let pool = Pool::new(plan.spare_bytes);
        let pooled = |guaranteed_bytes| Budget::in_pool(pool.member(guaranteed_bytes));
        Budgets {
            requests: Budget::new(plan.request_bytes),
            waiting: pooled(plan.waiting_bytes),
            records: Budget::new(plan.records_bytes),
            sessions: pooled(plan.session_bytes),
            share_sessions: pooled(plan.share_session_bytes),
            coordinators: pooled(plan.coordinator_bytes),
            transactions: pooled(plan.transaction_bytes),
            producers: pooled(plan.producer_bytes),
            gateway_readers: Budget::new(plan.gateway_reader_bytes),
            connections: Budget::in_pool(pool.member_of_items(
                plan.guaranteed_connections,
                BORROWED_CONNECTION_BYTES,
                connections,
            )),
            logged_in: Budget::new(connections),
            services: Budget::new(connections - connections / OTHERS_KEEP_ONE_IN),
            nodes: Budget::new(plan.node_connections),
            answer_files: HeldFiles::new(plan.answer_files),
            accounts: Mutex::default(),
            plan,
        }
    }

    /// The budgets of memory, by their names in metrics and in doctor's findings.
    pub fn of_memory(&self) -> [(&'static str, &Budget); 9] {
        [
            ("requests", &self.requests),
            ("waiting", &self.waiting),
            ("records", &self.records),
            ("sessions", &self.sessions),
            ("share_sessions", &self.share_sessions),
            ("coordinators", &self.coordinators),
            ("transactions", &self.transactions),
            ("producers", &self.producers),
            ("gateway_readers", &self.gateway_readers),
        ]
    }

    /// The budgets in which the shards of the coordinators count.
    pub fn of_coordinators(&self) -> CoordinatorBudgets {
        CoordinatorBudgets {
            groups: self.coordinators.clone(),
            transactions: self.transactions.clone(),
            registry: self.coordinators.part(self.plan.registry_bytes),
        }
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
        let is_guaranteed = self.connections.used() <= self.plan.guaranteed_connections;
        Arc::new(Account {
            own_bytes: if is_guaranteed { OWN_BYTES } else { BORROWED_OWN_BYTES },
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

    /// Whenever clients lack room in a budget, ends the connections that have made no progress for a while,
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
                let now = self.holders(which);
                let is_wanted = self.has_blocked_reader(which);
                if !evict_largest(stalled(&before, &now), which, whole.limit() / 4) && !is_wanted {
                    break;
                }
            }
        }
    }

    /// Whether a request waits for room. It asks for that only once.
    fn has_blocked_reader(&self, which: Reclaimed) -> bool {
        let accounts = self.accounts.lock();
        let mut accounts = accounts.values().filter_map(Weak::upgrade);
        matches!(which, Reclaimed::Requests)
            && accounts.any(|account| *account.reading.lock() == Reading::Blocked)
    }

    /// The connections that hold a part of a budget which lacks room, each with its progress.
    fn holders(&self, which: Reclaimed) -> Holders {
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
                    (
                        known.clone(),
                        Progress { steps: part.progress(), bytes: part.used(), reading },
                    ),
                );
            }
        }
        holders
    }
}

/// The holders that have made no progress between two looks. If all large holders wait for more room, they wait for
/// each other, and so have stalled too.
fn stalled(before: &Holders, now: &Holders) -> Vec<Arc<Account>> {
    let earlier = |number: &u64| before.get(number).map(|(_, then)| *then);
    let is_blocked = |number: &u64, now: &Progress| {
        now.reading == Reading::Blocked && earlier(number).is_some_and(|then| then == *now)
    };
    let is_deadlock =
        now.iter().all(|(number, (_, now))| now.bytes <= OWN_BYTES || is_blocked(number, now));
    let stalled = now.iter().filter(|(number, (_, now))| {
        is_deadlock && is_blocked(number, now)
            || earlier(number).is_some_and(|then| now.has_stalled_since(then))
    });
    stalled.filter_map(|(_, (account, _))| account.upgrade()).collect()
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

#[cfg(test)]
mod tests {
    use millrace_config::Config;

    use super::*;

    fn small_budgets() -> Budgets {
        let properties = "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:0,CONTROLLER://:0\n\
            controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@localhost:1\nmillrace.memory.bytes=536870912";
        Budgets::new(Config::parse(properties).unwrap().budget_plan())
    }

    #[test]
    fn only_the_guaranteed_connections_hold_much_without_room() {
        let budgets = small_budgets();
        let own_bytes = |connections| {
            let mut open = millrace_host::Reservation::empty(&budgets.connections);
            open.grow_to(connections);
            budgets.account(&Principal::anonymous(), [127, 0, 0, 1].into()).own_bytes
        };
        assert_eq!([2304, 2305].map(own_bytes), [16 * 1024, 1024]);
    }

    /// Which of the connections count as stalled, if each holds a megabyte and goes from one state to the other.
    fn stalled_of(changes: &[(Reading, Reading)]) -> Vec<bool> {
        let budgets = small_budgets();
        let account = |_| budgets.account(&Principal::anonymous(), [127, 0, 0, 1].into());
        let accounts = Vec::from_iter(changes.iter().map(account));
        let look = |pick: fn(&(Reading, Reading)) -> Reading| -> Holders {
            let holder = |(account, change)| {
                (
                    Arc::downgrade(account),
                    Progress { steps: 0, bytes: 1 << 20, reading: pick(change) },
                )
            };
            (0..).zip(accounts.iter().zip(changes).map(holder)).collect()
        };
        let stalled = stalled(&look(|change| change.0), &look(|change| change.1));
        accounts.iter().map(|one| stalled.iter().any(|other| Arc::ptr_eq(one, other))).collect()
    }

    #[test]
    fn a_slow_sender_is_kept_and_one_that_drips_is_not() {
        let sends =
            |bytes: usize| (Reading::LargeFrame(1, 50_000), Reading::LargeFrame(1, 50_000 + bytes));
        assert_eq!(stalled_of(&[sends(5 * 4096), sends(500), sends(0)]), [false, true, true]);
    }

    #[test]
    fn requests_wait_behind_a_slow_sender_but_not_for_each_other() {
        let waits = (Reading::Blocked, Reading::Blocked);
        let sends = (Reading::LargeFrame(1, 0), Reading::LargeFrame(1, 50_000));
        assert_eq!(stalled_of(&[waits, sends]), [false, false]);
        assert_eq!(stalled_of(&[waits, waits]), [true, true]);
    }
}
