//! Ends long work in order: the first signal asks the command to stop, the second ends the process.

use std::time::Duration;

use futures::FutureExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::failure::Failure;

/// Shells and the JVM report an end by a signal as this number plus that of the signal.
const SIGNAL_EXIT_BASE: u8 = 128;

/// A signal this soon after the first does not count as a second one.
const ECHO: Duration = Duration::from_millis(100);

/// Whether a signal has come; clones share it.
#[derive(Clone)]
pub struct Stop(watch::Sender<Option<u8>>);

impl Stop {
    /// Listens for Ctrl-C and SIGTERM from now on, on the current runtime.
    pub fn on_signal() -> Stop {
        Stop::on(&[SignalKind::interrupt(), SignalKind::terminate()])
    }

    /// Listens for Ctrl-C from now on, on the current runtime.
    pub fn on_interrupt() -> Stop {
        Stop::on(&[SignalKind::interrupt()])
    }

    /// Listens for the signals `kinds` from now on, on the current runtime.
    pub fn on(kinds: &[SignalKind]) -> Stop {
        let stop = watch::Sender::new(None);
        for kind in kinds {
            // Without a handler the signal still ends the process.
            let Ok(mut signals) = signal(*kind) else { continue };
            let stop = stop.clone();
            let exit_code = SIGNAL_EXIT_BASE + kind.as_raw_value() as u8;
            tokio::spawn(async move {
                signals.recv().await;
                stop.send_replace(Some(exit_code));
                // `timeout` signals the process and then its group, which is one request.
                tokio::time::sleep(ECHO).await;
                signals.recv().now_or_never();
                signals.recv().await;
                std::process::exit(exit_code.into());
            });
        }
        Stop(stop)
    }

    /// Whether a signal has asked the command to stop.
    pub fn is_set(&self) -> bool {
        self.exit_code().is_some()
    }

    /// The exit code that stands for the signal, if one has come.
    pub fn exit_code(&self) -> Option<u8> {
        *self.0.borrow()
    }

    /// Waits for the signal.
    pub async fn requested(&self) {
        // The sender is `self`, so the channel stays open.
        let _ = self.0.subscribe().wait_for(Option::is_some).await;
    }

    /// Runs `work` until it ends, or drops it without an error when a signal comes.
    pub async fn or<E>(&self, work: impl Future<Output = Result<(), E>>) -> Result<(), E> {
        tokio::select! {
            biased;
            () = self.requested() => Ok(()),
            done = work => done,
        }
    }

    /// How the command ends: without a message, and with the signal's exit code if one has come.
    pub fn verdict(&self) -> Result<(), Failure> {
        self.exit_code().map(Failure::silent).map_or(Ok(()), Err)
    }
}
