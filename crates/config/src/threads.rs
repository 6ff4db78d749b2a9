//! How many threads the data path has.

use millrace_model::limits::{BLOCKING_THREADS_PER_DIRECTORY, DEFAULT_BLOCKING_THREADS};

use crate::{Config, broker};

/// Most lanes to a leader by default. A broker has that many connections to each of its peers.
const MAX_DEFAULT_LANES: usize = 4;

/// From this load on, syncs overlap writes by default. Writing less takes about as long as waking a thread.
const DEFAULT_OVERLAP_BYTES: usize = 64 << 10;

impl Config {
    /// The threads for clients and replication on a machine with so many cores.
    ///
    /// By default they take half the cores. The other half is for the writers of log directories, the
    /// kernel, and clients. On two cores, a second thread cost a fifth more processor time for each record.
    pub fn data_threads(&self, cores: usize) -> usize {
        match self.settings.get(broker::MILLRACE_DATA_THREADS) {
            0 => cores.div_ceil(2),
            given => given,
        }
    }

    /// The most threads that wait for disks on a machine with so many cores.
    pub fn blocking_threads(&self, cores: usize) -> usize {
        let needed = (2 * cores).max(BLOCKING_THREADS_PER_DIRECTORY * self.log_dirs.len());
        let (least, most) = DEFAULT_BLOCKING_THREADS.into_inner();
        match self.settings.get(broker::MILLRACE_BLOCKING_THREADS) {
            0 => needed.clamp(least, most),
            given => given,
        }
    }

    /// The lanes of each stream to a leader, in a broker with so many data threads.
    ///
    /// A lane keeps at most one thread busy on each side, and a broker usually follows several leaders.
    pub fn replication_lanes(&self, data_threads: usize) -> usize {
        match self.settings.given(broker::NUM_REPLICA_FETCHERS) {
            Some(_) => self.settings.get(broker::NUM_REPLICA_FETCHERS),
            None => (data_threads / 2).clamp(1, MAX_DEFAULT_LANES),
        }
    }

    /// From how many waiting bytes on a log directory syncs on a second thread, in a broker with so many
    /// data threads. `None` is never: a broker with one data thread has no core for it.
    pub fn overlap_bytes(&self, data_threads: usize) -> Option<usize> {
        let given: i32 = self.settings.get(broker::MILLRACE_LOG_OVERLAP_BYTES);
        usize::try_from(given).ok().or_else(|| (data_threads > 1).then_some(DEFAULT_OVERLAP_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(properties: &str) -> Config {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:0,CONTROLLER://:0\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@localhost:1\n{properties}"
        );
        Config::parse(&text).unwrap()
    }

    fn threads(properties: &str, cores: usize) -> (usize, usize) {
        let config = config(properties);
        (config.data_threads(cores), config.blocking_threads(cores))
    }

    #[test]
    fn threads_follow_cores_and_disks_unless_they_are_set() {
        assert_eq!(threads("", 1), (1, 16));
        assert_eq!(threads("num.network.threads=3\nnum.io.threads=8", 32), (16, 64));
        assert_eq!(threads("", 1024), (512, 512));
        assert_eq!(threads("log.dirs=/a,/b,/c,/d", 4), (2, 32));
        assert_eq!(threads("millrace.data.threads=3\nmillrace.blocking.threads=5", 32), (3, 5));
    }

    #[test]
    fn lanes_follow_the_data_threads_unless_they_are_set() {
        let lanes =
            |properties| [1, 4, 64].map(|count| config(properties).replication_lanes(count));
        assert_eq!(lanes(""), [1, 2, 4]);
        assert_eq!(lanes("num.replica.fetchers=1"), [1; 3]);
        assert_eq!(lanes("num.replica.fetchers=6"), [6; 3]);
    }

    #[test]
    fn syncs_overlap_writes_with_several_data_threads_unless_that_is_set() {
        let bytes = |properties| [1, 2].map(|count| config(properties).overlap_bytes(count));
        assert_eq!(bytes(""), [None, Some(65_536)]);
        assert_eq!(bytes("millrace.log.overlap.bytes=0"), [Some(0); 2]);
    }
}
