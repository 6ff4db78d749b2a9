//! A thread for a part that only some nodes use.

use std::future::Future;
use std::{io, thread};

use tokio::runtime::Builder;

use super::{Executor, Tasks};

/// Blocking threads beside such a thread. Further blocking work waits for its turn.
const MAX_BLOCKING_THREADS: usize = 16;

impl Tasks {
    /// Tasks on a new thread called `name`. The thread drops them and ends once `until` is ready. In a
    /// simulation they are these tasks.
    ///
    /// # Errors
    /// If the system grants no thread.
    pub fn on_own_thread(
        &self,
        name: &str,
        until: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<Tasks> {
        if matches!(self.0.executor, Executor::Simulated { .. }) {
            return Ok(self.clone());
        }
        let mut builder = Builder::new_current_thread();
        builder.thread_name(name).max_blocking_threads(MAX_BLOCKING_THREADS);
        let runtime = builder.enable_all().build()?;
        let tasks = Tasks::on(runtime.handle().clone());
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            runtime.block_on(until);
            runtime.shutdown_background();
        })?;
        Ok(tasks)
    }
}
