//! Tasks that a node cannot do without: when one of them panics, the process ends and says which one.
//!
//! Without this a panic ends the task alone. The node then goes on and looks healthy, though it no
//! longer follows the metadata, say.

use std::any::Any;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::{Host, Tasks, Worker};

impl Host {
    /// Runs `task` on `tasks`; a panic in it is [`Host::fatal`].
    #[track_caller]
    pub fn spawn_essential<T: Send + 'static>(
        &self,
        tasks: &Tasks,
        name: &'static str,
        task: impl Future<Output = T> + Send + 'static,
    ) {
        self.spawn_essential_boxed(tasks, name, Box::pin(task.map(drop)));
    }

    #[track_caller]
    fn spawn_essential_boxed(
        &self,
        tasks: &Tasks,
        name: &'static str,
        task: BoxFuture<'static, ()>,
    ) {
        let fatal = self.fatal.clone();
        tasks.spawn(async move {
            if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                fatal(&describe(name, &*panic));
            }
        });
    }

    /// As [`Tasks::worker`]; a panic in `handle` is [`Host::fatal`].
    pub fn essential_worker<J: Send + 'static>(
        &self,
        tasks: &Tasks,
        name: &'static str,
        mut handle: impl FnMut(Vec<J>) + Send + 'static,
    ) -> Worker<J> {
        let fatal = self.fatal.clone();
        tasks.worker(name, move |jobs| {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| handle(jobs))) {
                fatal(&describe(name, &*panic));
                resume_unwind(panic);
            }
        })
    }
}

fn describe(name: &str, panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("the task \"{name}\" ended in a panic: {}", text.unwrap_or("it gave no reason"))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tokio::runtime::Handle;

    use super::*;

    /// A host that keeps why its process should have ended.
    fn host() -> (Host, Arc<Mutex<Vec<String>>>) {
        let ended = Arc::new(Mutex::new(Vec::new()));
        let told = ended.clone();
        let fatal = Arc::new(move |why: &str| told.lock().unwrap().push(why.to_owned()));
        let tasks = Tasks::on(Handle::current());
        (Host { fatal, ..Host::real(tasks.clone(), tasks) }, ended)
    }

    async fn wait_for_end(ended: &Mutex<Vec<String>>) -> String {
        loop {
            if let Some(why) = ended.lock().unwrap().pop() {
                return why;
            }
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_panic_in_an_essential_task_ends_the_process() {
        let (host, ended) = host();
        host.spawn_essential(&host.tasks, "sound", async {});
        host.spawn_essential(&host.tasks, "broken", async { panic!("number {}", 7) });
        let why = wait_for_end(&ended).await;
        assert_eq!(why, "the task \"broken\" ended in a panic: number 7");
        assert!(ended.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_panic_in_an_essential_worker_ends_the_process() {
        let (host, ended) = host();
        let worker = host.essential_worker(&host.tasks, "writer", |_: Vec<()>| panic!("full"));
        assert!(worker.submit(()));
        let why = wait_for_end(&ended).await;
        assert_eq!(why, "the task \"writer\" ended in a panic: full");
    }
}
