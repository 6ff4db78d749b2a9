//! How many threads the data path has.

use millrace_model::limits::{BLOCKING_THREADS_PER_DIRECTORY, DEFAULT_BLOCKING_THREADS};

use crate::{Config, broker};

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
}

#[cfg(test)]
mod tests {
    use super::*;

    fn threads(properties: &str, cores: usize) -> (usize, usize) {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:0,CONTROLLER://:0\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@localhost:1\n{properties}"
        );
        let config = Config::parse(&text).unwrap();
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
}
