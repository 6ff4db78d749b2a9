//! The host that a node advertises for a listener that names none.

use millrace_host::network::is_loopback;
use millrace_model::NodeAddress;

use crate::{Config, Endpoint, Sources};

/// Whether a host stands for all addresses of the machine.
fn is_wildcard(host: &str) -> bool {
    matches!(host, "" | "0.0.0.0" | "::")
}

impl Config {
    /// The host under which clients and other nodes are told of an endpoint.
    pub fn advertised_host(&self, endpoint: &Endpoint) -> String {
        let own = self.machine_name.clone().filter(|_| is_wildcard(&endpoint.host));
        own.unwrap_or_else(|| endpoint.connectable_host())
    }

    /// These settings with the machine's name, if a controller is not on loopback.
    pub(crate) fn on_machine(self, sources: &Sources) -> Config {
        // The clients of a single container come by a published port.
        let keeps_localhost = sources.is_container && self.is_only_controller();
        let is_spread = self.remote_controller().is_some() && !keeps_localhost;
        Config { machine_name: sources.machine_name.clone().filter(|_| is_spread), ..self }
    }

    /// A configured controller that is not on loopback.
    pub(crate) fn remote_controller(&self) -> Option<&NodeAddress> {
        let voters = self.quorum_voters.iter().map(|voter| &voter.place);
        let mut places = voters.chain(&self.quorum_bootstrap_servers);
        places.find(|place| !is_loopback(&place.host) && !is_wildcard(&place.host))
    }

    /// Whether this node is a controller, and is told of one controller at most.
    pub(crate) fn is_only_controller(&self) -> bool {
        self.is_controller && self.quorum_voters.len().max(self.quorum_bootstrap_servers.len()) <= 1
    }
}
