//! Keeps the requests of an old transactional client in order across its connections
//! (TXN-8).
//!
//! Such a client has one epoch for many transactions. If a request is late, the client sends it
//! again on a new connection and goes on. The first copy must not count in the next transaction.
//!
//! A client with a pool of connections looks the same, and fails if one of them is closed. So the
//! order is kept only for libraries that are known to use one connection at a time.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use millrace_coordinator::txn::Producer;
use millrace_host::ConnectionHandle;
use millrace_model::Planted;
use millrace_model::limits::MAX_PRODUCER_CONNECTIONS;

/// A producer, and a hash of its transactional id. The hash keeps a client that names another
/// client's producer id from closing that client's connection.
type Instance = (Producer, u64);

/// How the names begin, in ApiVersions, of the libraries that send a producer's requests to a
/// coordinator on one connection: Java, librdkafka and its bindings, franz-go and sarama.
const LIBRARIES_WITHOUT_POOL: [&str; 6] =
    ["apache-kafka-java", "librdkafka", "confluent-kafka-", "rust-rdkafka", "kgo", "sarama"];

/// The connection on which an old client has sent a request.
pub struct ProducerConnection {
    instance: Instance,
    connection: ConnectionHandle,
    may_be_pooled: bool,
}

impl ProducerConnection {
    /// The client must have the right to write with `transactional_id`. `library` is the name that
    /// it gave in ApiVersions.
    pub fn new(
        transactional_id: &str,
        producer: Producer,
        connection: ConnectionHandle,
        library: Option<&str>,
    ) -> Self {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(transactional_id);
        let is_known =
            |name: &str| LIBRARIES_WITHOUT_POOL.iter().any(|prefix| name.starts_with(prefix));
        let may_be_pooled = !library.is_some_and(is_known);
        ProducerConnection { instance: (producer, hash), connection, may_be_pooled }
    }
}

/// The newest connection of each old client of one shard.
#[derive(Default)]
pub(super) struct NewestConnections {
    /// Each client's connection, with the value that `requests` had at its last use.
    newest: BTreeMap<Instance, (ConnectionHandle, u64)>,
    requests: u64,
}

impl NewestConnections {
    /// Whether a request may be decided. Of two connections of a client, the older one is closed.
    pub(super) fn admit(&mut self, sender: Option<ProducerConnection>) -> bool {
        let Some(ProducerConnection { instance, connection, may_be_pooled }) = sender else {
            return true;
        };
        if may_be_pooled {
            return !connection.is_closed();
        }
        if let Some((known, _)) = self.newest.get(&instance)
            && known.number() != connection.number()
        {
            std::cmp::min_by_key(known, &connection, |one| one.number()).close();
        }
        if connection.is_closed() {
            return false;
        }
        self.requests += 1;
        self.newest.insert(instance, (connection, self.requests));
        if self.newest.len() > MAX_PRODUCER_CONNECTIONS {
            let mut uses: Vec<u64> = self.newest.values().map(|(_, used)| *used).collect();
            let median = *uses.select_nth_unstable(MAX_PRODUCER_CONNECTIONS / 2).1;
            self.newest.retain(|_, (_, used)| *used > median);
        }
        true
    }

    /// Closes all connections, since this broker's next shard would not know their order.
    pub(super) fn close_all(&mut self) {
        let newest = std::mem::take(&mut self.newest);
        if Planted::OldConnectionsKept.is_here() {
            return;
        }
        for (connection, _) in newest.values() {
            connection.close();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(id: &str, producer: i64, on: &ConnectionHandle) -> Option<ProducerConnection> {
        Some(ProducerConnection::new(
            id,
            Producer::new(producer, 0),
            on.clone(),
            Some("librdkafka"),
        ))
    }

    #[test]
    fn connections_that_may_be_pooled_stay_open() {
        let mut connections = NewestConnections::default();
        let older = ConnectionHandle::new(1);
        let newer = ConnectionHandle::new(2);
        let sent = |on: &ConnectionHandle, library| {
            Some(ProducerConnection::new("t", Producer::new(7, 0), on.clone(), library))
        };
        for library in [None, Some("another-library")] {
            for connection in [&older, &newer, &older] {
                assert!(connections.admit(sent(connection, library)));
            }
        }
        connections.close_all();
        assert!(!older.is_closed() && !newer.is_closed());
        older.close();
        assert!(!connections.admit(sent(&older, None)), "its client has left");
    }

    #[test]
    fn only_the_newest_open_connection_of_a_client_counts() {
        let mut connections = NewestConnections::default();
        let late = ConnectionHandle::new(1);
        let first = ConnectionHandle::new(2);
        let second = ConnectionHandle::new(3);
        let other = ConnectionHandle::new(4);
        assert!(connections.admit(sent("t", 7, &first)));
        assert!(connections.admit(sent("t", 7, &second)));
        assert!(first.is_closed());
        assert!(!connections.admit(sent("t", 7, &late)) && late.is_closed());
        assert!(connections.admit(sent("another", 7, &other)) && !second.is_closed());
        connections.close_all();
        assert!(second.is_closed() && other.is_closed());
        assert!(!connections.admit(sent("t", 7, &second)));
    }

    #[test]
    fn idle_clients_are_forgotten_first() {
        let mut connections = NewestConnections::default();
        let late = ConnectionHandle::new(1);
        let busy = ConnectionHandle::new(2);
        for producer in (1..).take(MAX_PRODUCER_CONNECTIONS) {
            assert!(connections.admit(sent("t", 0, &busy)));
            assert!(connections.admit(sent("t", producer, &busy)));
        }
        assert_eq!(connections.newest.len(), MAX_PRODUCER_CONNECTIONS / 2);
        assert!(!connections.admit(sent("t", 0, &late)));
    }
}
