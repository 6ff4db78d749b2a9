//! Keeps the threads that outlive a killed node away from the files of its successor.

use std::cell::Cell;
use std::sync::{Arc, Condvar, Mutex};

use millrace_host::Disk;
use millrace_host::disk::RealDisk;
use millrace_host::disk::paced::PacedDisk;

thread_local! {
    static IS_IN_CALL: Cell<bool> = const { Cell::new(false) };
}

/// The power of one node's disk.
#[derive(Default)]
pub struct Power {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    is_cut: bool,
    calls: usize,
}

impl Power {
    /// The real disk. A call that begins after the cut never returns.
    pub fn disk(self: &Arc<Self>) -> Arc<dyn Disk> {
        let power = self.clone();
        Arc::new(PacedDisk::new(Arc::new(RealDisk), Arc::new(move |_| power.begin_or_end_call())))
    }

    /// Returns when the calls that have begun have ended.
    pub fn cut(&self) {
        let mut state = self.state.lock().unwrap();
        state.is_cut = true;
        drop(self.changed.wait_while(state, |state| state.calls > 0).unwrap());
    }

    fn begin_or_end_call(&self) {
        let mut state = self.state.lock().unwrap();
        if IS_IN_CALL.replace(!IS_IN_CALL.get()) {
            state.calls -= 1;
            self.changed.notify_all();
        } else {
            self.changed.wait_while(state, |state| state.is_cut).unwrap().calls += 1;
        }
    }
}
