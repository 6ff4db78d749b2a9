//! The stores against their contract, and against faults.

mod cloud;
mod conformance;
mod folder;
mod mock;
mod sim;

use millrace_host::{Host, Random, Tasks};
use millrace_objects::StoreSettings;

fn host() -> Host {
    let tasks = Tasks::on(tokio::runtime::Handle::current());
    Host { random: Random::from_seed(1), ..Host::real(tasks.clone(), tasks) }
}

/// Reads `URL NAME=VALUE ...`.
fn settings(line: &str) -> StoreSettings {
    let mut words = line.split(' ');
    let mut settings = StoreSettings::new(words.next().unwrap_or_default());
    let options = words.filter_map(|word| word.split_once('='));
    settings.options.extend(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
    settings
}
