//! Decides whether a new connection has a place: by `max.connections` and its relatives, and by the
//! node's budget of files.
//!
//! As in Kafka, controller listeners count their own connections, and an inter-broker listener beside one for
//! clients is exempt from `max.connections`. Beyond that, **no limit keeps a node out**. A listener that serves
//! nodes takes a connection without a place on probation. If it proves to be a node's, it moves to the nodes'
//! reserve, as all connections of nodes do. Otherwise it is refused.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_config::{Config, Limits, broker};
use millrace_host::{Budget, Mutex, Reservation};
use tokio_util::sync::CancellationToken;

use millrace_data_path::access::quota::is_for_nodes;
use millrace_data_path::net::refusal::ClientRefusal;
use millrace_data_path::node::budgets::Budgets;
use millrace_data_path::telemetry::metrics::RefusalReason;

/// The connections of all listeners of a node.
#[derive(Default)]
pub struct ConnectionQuotas {
    /// How many connections were accepted since the start.
    accepted: AtomicU64,
    of_brokers: Arc<Counter>,
    of_controllers: Arc<Counter>,
}

/// The connections of one kind of listeners, counted by address.
#[derive(Default)]
struct Counter(Mutex<OpenConnections>);

#[derive(Default)]
struct OpenConnections {
    total: usize,
    by_address: BTreeMap<IpAddr, usize>,
}

/// The limit that admits no further connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReachedLimit {
    /// The name and the value of a setting.
    Setting(&'static str, usize),
    /// The size of the node's budget for clients.
    Budget(usize),
    /// The size of one principal's share of that budget.
    Share(usize),
    /// The size of the node's budget for other nodes.
    Nodes(usize),
}

/// What a connection holds until it ends.
pub(super) enum ConnectionPlace {
    /// The place of a client, or of a node that is not known as one yet.
    Client { _counted: Counted, _slot: Reservation, _file: Reservation },
    /// There was no place, but the connection may prove to be a node's.
    Probation(Probation),
    /// A place of the nodes' reserve.
    Node { _file: Reservation },
}

/// The places of one listener.
pub(super) struct Places {
    quotas: Arc<ConnectionQuotas>,
    counter: Arc<Counter>,
    /// Whether clients of this listener may use half of the nodes' reserve, so that operators get in.
    is_for_nodes: bool,
    /// Whether the listener is exempt from the node's `max.connections`.
    is_exempt: bool,
    /// `max.connections` with this listener's prefix.
    slots: Arc<Budget>,
    /// The connections on probation, by their numbers.
    unproven: Arc<Mutex<BTreeMap<u64, CancellationToken>>>,
}

/// A connection that must prove to be a node's.
pub(super) struct Probation {
    /// Why the connection has no place.
    pub reached: ReachedLimit,
    /// Cancelled when newer connections need the room.
    pub displaced: CancellationToken,
    number: u64,
    unproven: Arc<Mutex<BTreeMap<u64, CancellationToken>>>,
}

/// A counted connection. Dropping it makes room for another.
pub(super) struct Counted {
    counter: Arc<Counter>,
    address: IpAddr,
}

impl Places {
    pub fn new(quotas: &Arc<ConnectionQuotas>, config: &Config, listener: &str) -> Places {
        let own_limit = config.settings.of_listener(listener).prefixed(broker::MAX_CONNECTIONS);
        let own_limit = own_limit.and_then(|text| text.parse().ok());
        let is_of_controller = config.is_controller_listener(listener);
        let counter = if is_of_controller { &quotas.of_controllers } else { &quotas.of_brokers };
        let is_for_nodes = is_for_nodes(config, listener);
        Places {
            quotas: quotas.clone(),
            counter: counter.clone(),
            is_for_nodes,
            is_exempt: is_for_nodes && !is_of_controller,
            slots: Budget::new(own_limit.unwrap_or(usize::MAX)),
            unproven: Arc::default(),
        }
    }

    /// The next connection's place in the order of all connections of the node.
    pub fn next_number(&self) -> u64 {
        self.quotas.accepted.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A client's place for a new connection of `address`.
    ///
    /// # Errors
    /// The limit that is reached.
    pub fn take(
        &self,
        address: IpAddr,
        limits: &Limits,
        budgets: &Budgets,
    ) -> Result<ConnectionPlace, ReachedLimit> {
        let _counted = self.counter.count(address, limits, self.is_exempt)?;
        let own_limit =
            ReachedLimit::Setting("this listener's max.connections", self.slots.limit());
        let _slot = self.slots.try_take(1).ok_or(own_limit)?;
        let may_use_reserve = self.is_for_nodes && !budgets.nodes.is_short();
        let of_reserve = || budgets.nodes.try_take(1).filter(|_| may_use_reserve);
        let file = budgets.connections.try_take(1).or_else(of_reserve);
        let _file = file.ok_or_else(|| ReachedLimit::Budget(budgets.connections.limit()))?;
        Ok(ConnectionPlace::Client { _counted, _slot, _file })
    }

    /// Puts a connection on probation. If there are `most` already, the oldest gives way: a node proves
    /// itself at once, and a leaked connection never does.
    pub fn on_probation(&self, number: u64, reached: ReachedLimit, most: usize) -> ConnectionPlace {
        let displaced = CancellationToken::new();
        let mut unproven = self.unproven.lock();
        if unproven.len() >= most
            && let Some((_, oldest)) = unproven.pop_first()
        {
            oldest.cancel();
        }
        unproven.insert(number, displaced.clone());
        ConnectionPlace::Probation(Probation {
            reached,
            displaced,
            number,
            unproven: self.unproven.clone(),
        })
    }
}

impl ConnectionPlace {
    /// Moves a node's connection to the nodes' reserve. If that is full, it keeps a client's place.
    ///
    /// # Errors
    /// If the connection has neither.
    pub fn give_to_node(&mut self, budgets: &Budgets) -> Result<(), ReachedLimit> {
        match (budgets.nodes.try_take(1), &self) {
            (Some(_file), _) => *self = ConnectionPlace::Node { _file },
            (None, ConnectionPlace::Probation(_)) => {
                return Err(ReachedLimit::Nodes(budgets.nodes.limit()));
            }
            (None, _) => {}
        }
        Ok(())
    }
}

impl ReachedLimit {
    /// Whether the operator has barred the connection's address or listener altogether.
    pub fn is_ban(self) -> bool {
        matches!(self, ReachedLimit::Setting(name, 0) if name.contains("per.ip"))
    }

    /// The refusal, with its remedy.
    pub fn refusal(self) -> ClientRefusal {
        let more = "or raise the node's limit of open files and its memory";
        let why = match self {
            ReachedLimit::Setting(name, limit) => {
                format!("{name}={limit} is reached; close connections, or raise it")
            }
            ReachedLimit::Budget(limit) => {
                format!(
                    "the node's budget of {limit} connections is used up; close connections, {more}"
                )
            }
            ReachedLimit::Share(limit) => {
                format!(
                    "its user has {limit} connections, the most for one; close connections, {more}"
                )
            }
            ReachedLimit::Nodes(limit) => format!(
                "other nodes have {limit} connections, which is all of their reserve; raise the node's \
                 limit of open files"
            ),
        };
        ClientRefusal::new(RefusalReason::Connections, why)
    }
}

impl Counter {
    fn count(
        self: &Arc<Self>,
        address: IpAddr,
        limits: &Limits,
        is_exempt: bool,
    ) -> Result<Counted, ReachedLimit> {
        let address = address.to_canonical();
        let overridden = limits.connections_per_ip_overrides.get(&address).copied();
        let max_of_address = overridden.unwrap_or(limits.connections_per_ip);
        let mut open = self.0.lock();
        let of_address = open.by_address.get(&address).copied().unwrap_or(0);
        if of_address >= max_of_address {
            return Err(match overridden {
                Some(limit) => ReachedLimit::Setting("max.connections.per.ip.overrides", limit),
                None => ReachedLimit::Setting("max.connections.per.ip", max_of_address),
            });
        }
        if open.total >= limits.connections && !is_exempt {
            return Err(ReachedLimit::Setting("max.connections", limits.connections));
        }
        open.total += 1;
        open.by_address.insert(address, of_address + 1);
        Ok(Counted { counter: self.clone(), address })
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut open = self.counter.0.lock();
        open.total -= 1;
        if let Some(of_address) = open.by_address.get_mut(&self.address) {
            *of_address -= 1;
            if *of_address == 0 {
                open.by_address.remove(&self.address);
            }
        }
    }
}

impl Drop for Probation {
    fn drop(&mut self) {
        self.unproven.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use millrace_config::BudgetPlan;
    use millrace_host::Capacity;

    use super::*;

    fn parse(limits: &str) -> Config {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=CLIENT://:0,INTERNAL://:0,CONTROLLER://:0\n\
             listener.security.protocol.map=CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
             inter.broker.listener.name=INTERNAL\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.voters=1@localhost:1\n{limits}"
        );
        Config::parse(&text).unwrap()
    }

    #[test]
    fn connections_are_counted_in_all_and_by_address() {
        let limits = parse("max.connections=3\nmax.connections.per.ip=2\n").limits;
        let counter = Arc::new(Counter::default());
        let count = |address: [u8; 4], limits| counter.count(address.into(), limits, false);
        let reached = |name, limit| Some(ReachedLimit::Setting(name, limit));
        let first = count([10, 0, 0, 1], &limits).unwrap();
        let _second = count([10, 0, 0, 1], &limits).unwrap();
        assert_eq!(count([10, 0, 0, 1], &limits).err(), reached("max.connections.per.ip", 2));
        let _third = count([10, 0, 0, 2], &limits).unwrap();
        assert_eq!(count([10, 0, 0, 2], &limits).err(), reached("max.connections", 3));
        drop(first);
        let _fourth = count([10, 0, 0, 2], &limits).unwrap();
        let text = "max.connections.per.ip=2\nmax.connections.per.ip.overrides=10.0.0.2:3\n";
        let limits = parse(text).limits;
        let _fifth = count([10, 0, 0, 2], &limits).unwrap();
        let overridden = reached("max.connections.per.ip.overrides", 3);
        assert_eq!(count([10, 0, 0, 2], &limits).err(), overridden);
    }

    #[test]
    fn a_full_listener_of_clients_leaves_those_of_nodes_open() {
        for limit in ["max.connections=3", ""] {
            let config = parse(limit);
            let capacity = Capacity { open_files: 1024, ..Capacity::AMPLE };
            let budgets = Budgets::new(BudgetPlan::new(&config.settings, capacity));
            let quotas = Arc::default();
            let take = |listener| {
                let places = Places::new(&quotas, &config, listener);
                places.take([10, 0, 0, 1].into(), &config.limits, &budgets).ok()
            };
            let _leaked = Vec::from_iter(std::iter::from_fn(|| take("CLIENT")));
            assert!(take("INTERNAL").is_some() && take("CONTROLLER").is_some(), "{limit}");
        }
    }
}
