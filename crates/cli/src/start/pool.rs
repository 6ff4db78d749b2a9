//! The pools of threads of a node, and their sizes.

use std::sync::Arc;

use millrace_command_support::failure::Failure;
use millrace_config::Config;
use millrace_host::task::{BlockWatch, Turn, TurnWatch};
use millrace_host::{Tasks, log_limited};
use millrace_model::IS_DEVELOPMENT_BUILD;
use millrace_model::limits::MAX_CONTROL_BLOCKING_THREADS;
use tokio::runtime::{Builder, Runtime};

use crate::memory;

/// A runtime, and the way to its threads.
pub struct Pool {
    /// Owns the threads.
    pub runtime: Runtime,
    /// Spawns on them.
    pub tasks: Tasks,
}

impl Pool {
    /// The threads of the data path.
    pub fn data(config: &Config) -> Result<Pool, Failure> {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let mut builder =
            builder("data", config.data_threads(cores), config.blocking_threads(cores));
        let runtime = build(builder.on_thread_park(memory::at_park))?;
        let mut tasks = Tasks::on(runtime.handle().clone());
        if IS_DEVELOPMENT_BUILD {
            tasks = tasks.with_turn_watch(TurnWatch::new(log_long_turn));
        }
        Ok(Pool { tasks, runtime })
    }

    /// One thread, whose blocks are measured.
    pub fn single(name: &str) -> Result<Pool, Failure> {
        let blocks = Arc::new(BlockWatch::default());
        let waking = blocks.clone();
        let resting = blocks.clone();
        let mut builder = builder(name, 1, MAX_CONTROL_BLOCKING_THREADS);
        builder.on_thread_unpark(move || waking.woke());
        builder.on_thread_park(move || {
            memory::at_park();
            resting.rests();
        });
        let runtime = build(&mut builder)?;
        Ok(Pool { tasks: Tasks::on_watched(runtime.handle().clone(), blocks), runtime })
    }
}

fn log_long_turn(turn: Turn) {
    log_limited!(debug, turn.origin, "a data thread has computed without a pause for {turn}");
}

fn builder(name: &str, workers: usize, blocking: usize) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(workers).max_blocking_threads(blocking);
    builder.thread_name(format!("millrace-{name}")).enable_all();
    builder
}

fn build(builder: &mut Builder) -> Result<Runtime, Failure> {
    builder.build().map_err(|error| Failure::new(format!("cannot start threads: {error}")))
}
