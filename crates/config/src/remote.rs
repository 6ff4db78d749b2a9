//! The settings of the store of tiered topics that the table cannot check alone.

use crate::{Config, Reasons, Settings, broker};

/// The settings behind this prefix are options of the store. They have no rows, so they are secret.
const OPTION_PREFIX: &str = "millrace.remote.option.";

/// Whether a broker with these settings has a store.
pub fn is_enabled(settings: &Settings) -> bool {
    settings.get(broker::REMOTE_LOG_STORAGE_SYSTEM_ENABLE)
}

/// The options of the store, by their names without the prefix.
pub fn options(settings: &Settings) -> Vec<(String, String)> {
    let options = settings.names().into_iter().filter_map(|name| {
        let value = settings.given_by_name(name).filter(|value| !value.is_empty())?;
        Some((name.strip_prefix(OPTION_PREFIX)?.to_owned(), value.to_owned()))
    });
    options.collect()
}

pub(crate) fn is_option(name: &str) -> bool {
    name.starts_with(OPTION_PREFIX)
}

/// Adds what ends the start to `reasons`, and returns a warning if there is one.
pub(crate) fn check(config: &Config, reasons: &mut Reasons) -> Option<String> {
    let settings = &config.settings;
    let has_url = !settings.text(broker::MILLRACE_REMOTE_URL).is_empty();
    if !is_enabled(settings) {
        let warning = "The settings millrace.remote.* have no effect without \
                       remote.log.storage.system.enable=true.";
        return (has_url || !options(settings).is_empty()).then(|| warning.to_owned());
    }
    if config.is_broker && !has_url {
        reasons.add(
            "remote.log.storage.system.enable=true needs a store: set millrace.remote.url to \
             s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///PATH. Millrace \
             needs no plug-in, and cannot read what a plug-in of Kafka has written.",
        );
    }
    None
}
