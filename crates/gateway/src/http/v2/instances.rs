//! The consumer instances of one gateway. Each belongs to the principal that created it.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use millrace_host::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use super::instance::Instance;
use crate::http::call::Call;
use crate::http::error::{Error, Result};
use crate::http::limits::{INSTANCE_IDLE, INSTANCE_PULSE, MAX_INSTANCES_PER_PRINCIPAL};

/// An instance's principal, group and name.
type Key = [String; 3];
type Shared = Arc<tokio::sync::Mutex<Instance>>;

/// The instances, each with the time of its last request.
#[derive(Default)]
pub struct Instances(Mutex<BTreeMap<Key, (Shared, Instant)>>);

impl Instances {
    /// The instances of the gateway that has this call.
    pub fn of(call: &Call) -> &Arc<Instances> {
        call.head.extensions.get().expect("a layer adds the instances")
    }

    /// Adds an instance, and keeps its membership until it is removed or idle.
    pub fn insert(call: &Call, name: &str, instance: Instance) -> Result<()> {
        let key = key(call, name);
        let instances = Instances::of(call);
        let mut all = instances.0.lock();
        if all.contains_key(&key) {
            return Err(Error::new(40902, "The group has a consumer of this name already."));
        }
        let own = all.keys().filter(|other| other[0] == key[0]).count();
        let most = call.state.max_instances;
        let share = MAX_INSTANCES_PER_PRINCIPAL.min(most.div_ceil(2));
        if (own >= share && call.state.logins.are_required()) || all.len() >= most {
            return Err(Error::busy("consumer instances"));
        }
        let shared = Arc::new(tokio::sync::Mutex::new(instance));
        all.insert(key.clone(), (shared.clone(), call.state.now()));
        call.state.logins.host.tasks.spawn(Box::pin(instances.clone().tend(key, shared)));
        Ok(())
    }

    /// The instance that the path names, once its earlier requests have ended.
    pub async fn lock(call: &Call) -> Result<OwnedMutexGuard<Instance>> {
        Ok(Instances::find(call)?.lock_owned().await)
    }

    /// The instance that the path names, which counts as used.
    pub fn find(call: &Call) -> Result<Shared> {
        let mut all = Instances::of(call).0.lock();
        let (shared, used_at) = all.get_mut(&key_in_path(call)).ok_or_else(unknown)?;
        *used_at = call.state.now();
        Ok(shared.clone())
    }

    /// Removes the instance that the path names.
    pub fn remove(call: &Call) {
        Instances::of(call).0.lock().remove(&key_in_path(call));
    }

    /// Passes on the outcome of an instance's work. An instance has the credential that created it;
    /// when brokers refuse that, the instance ends, and its owner creates another.
    pub fn unless_outdated<T>(call: &Call, outcome: Result<T>) -> Result<T> {
        outcome.map_err(|error| {
            if error.status != StatusCode::UNAUTHORIZED {
                return error;
            }
            Instances::remove(call);
            Error::new(
                40403,
                "The consumer instance has ended with its credential; create another.",
            )
        })
    }

    async fn tend(self: Arc<Self>, key: Key, shared: Shared) {
        loop {
            tokio::time::sleep(INSTANCE_PULSE).await;
            let mut instance = shared.lock().await;
            let now = instance.client.host().clock.now();
            let is_wanted = {
                let mut all = self.0.lock();
                let own = all.get(&key).filter(|(known, _)| Arc::ptr_eq(known, &shared));
                let is_idle = own.map(|(_, used_at)| now - *used_at >= INSTANCE_IDLE);
                if is_idle == Some(true) {
                    all.remove(&key);
                }
                is_idle == Some(false)
            };
            if !is_wanted {
                // The last answer may not have reached an owner that has gone.
                instance.options.commits_automatically = false;
                drop(Box::pin(instance.unsubscribe()).await);
                return;
            }
            instance.yield_memory();
            // The owner's next request meets a lasting failure itself.
            drop(Box::pin(instance.keep_membership()).await);
        }
    }
}

fn key(call: &Call, name: &str) -> Key {
    [call.caller.principal.as_str(), call.part("group").unwrap_or_default(), name]
        .map(str::to_owned)
}

fn key_in_path(call: &Call) -> Key {
    key(call, call.part("consumer").unwrap_or_default())
}

fn unknown() -> Error {
    Error::new(40403, "Consumer instance not found; it lives in the gateway that created it.")
}
