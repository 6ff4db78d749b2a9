//! Memory and queues stay within what the settings and the limits allow.

use super::{Invariant, View};

/// Connections of a handful of brokers and clients: a broker has a few to each other one, a client
/// one to each broker; those that are cut or half open come on top.
const CONNECTIONS: usize = 600;

/// The check.
pub struct Check;

impl Invariant for Check {
    fn watch(&mut self, view: &View) -> Vec<String> {
        let mut findings = Vec::new();
        if view.connections > CONNECTIONS {
            findings.push(format!("there are {} connections", view.connections));
        }
        for broker in &view.brokers {
            let config = broker.node.config();
            let limit = |name| -> usize {
                let value =
                    config.settings.value_by_name(name).and_then(|value| value.parse().ok());
                value.expect("the setting is a number with a default")
            };
            let most_tails = limit("millrace.tail.bytes");
            let most_files = limit("millrace.open.files");
            let store = &broker.node.broker().store;
            let tails = store.tail_bytes();
            let files = store.open_files();
            if tails > most_tails {
                findings.push(format!(
                    "broker {} holds {tails} bytes of tails, and may hold {}",
                    broker.id, most_tails
                ));
            }
            if files > most_files {
                findings.push(format!(
                    "broker {} has {files} files open, and may have {}",
                    broker.id, most_files
                ));
            }
        }
        findings
    }
}
