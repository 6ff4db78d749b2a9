//! Settings that start a node and harm production. Each warning first names the setting to change.

use std::path::Path;

use millrace_host::network::is_loopback;

use crate::{Config, Endpoint, Key, broker};

/// Folders that systems empty at a start, or by the age of the files.
const TEMPORARY_FOLDERS: [&str; 4] = ["/tmp", "/var/tmp", "/dev/shm", "/run"];

impl Config {
    /// All warnings of `millrace config check` about production.
    pub fn production_warnings(&self) -> Vec<String> {
        [self.listener_warnings(), self.temporary_data(), self.single_replicas()].concat()
    }

    /// The warnings about listeners. A start logs them too.
    pub fn listener_warnings(&self) -> Vec<String> {
        let addresses =
            [self.loopback_listeners(), self.loopback_voters(), self.bound_to_loopback()];
        self.open_listeners().into_iter().chain(addresses.into_iter().flatten()).collect()
    }

    fn open_listeners(&self) -> Vec<String> {
        let configured = self
            .listeners
            .iter()
            .filter(|endpoint| self.configured_listeners().any(|name| name == endpoint.name));
        let (closed, mut open): (Vec<_>, Vec<_>) =
            configured.partition(|endpoint| self.demands_login(&endpoint.name));
        let Some(first) = closed.first().filter(|_| self.serves_anonymous()) else {
            return Vec::new();
        };
        // A listener on loopback beside a public one is a door for the machine's own users.
        if closed.iter().any(|endpoint| !is_loopback(&endpoint.host)) {
            open.retain(|endpoint| !is_loopback(&endpoint.host) || self.is_published(endpoint));
        }
        let warning = |Endpoint { name, port, .. }: &Endpoint| {
            format!(
                "listener.security.protocol.map lets {name} (port {port}) serve clients without a \
                 login, although {} demands one; give it SASL or client certificates too, or an \
                 authorizer that refuses User:ANONYMOUS.",
                first.name
            )
        };
        open.into_iter().map(warning).collect()
    }

    /// Whether a gateway or the console passes callers of other machines on to this listener.
    fn is_published(&self, endpoint: &Endpoint) -> bool {
        let services = [
            (broker::MILLRACE_CONSOLE_LISTENER, broker::MILLRACE_CONSOLE_BROKER_LISTENER_NAME),
            (broker::MILLRACE_GATEWAY_HTTP_LISTENER, broker::MILLRACE_GATEWAY_BROKER_LISTENER_NAME),
            (broker::MILLRACE_GATEWAY_MQTT_LISTENER, broker::MILLRACE_GATEWAY_BROKER_LISTENER_NAME),
            (
                broker::MILLRACE_GATEWAY_SCHEMAS_LISTENER,
                broker::MILLRACE_GATEWAY_BROKER_LISTENER_NAME,
            ),
        ];
        services.into_iter().any(|(address, listener)| {
            let place = self.settings.text(address).split_once("://");
            let host = place.and_then(|(_, place)| Some(place.rsplit_once(':')?.0));
            host.is_some_and(|host| !is_loopback(host.trim_matches(['[', ']'])))
                && self.settings.text(listener).eq_ignore_ascii_case(&endpoint.name)
        })
    }

    fn demands_login(&self, listener: &str) -> bool {
        let protocol = self.protocol(listener);
        let client_auth = self.settings.of_listener(listener).text(broker::SSL_CLIENT_AUTH);
        let demands_certificate = protocol.has_tls()
            && client_auth.eq_ignore_ascii_case("required")
            && !self.has_optional_tls(listener);
        protocol.has_sasl() || demands_certificate
    }

    /// Whether a client without a login has rights that no ACL has given it.
    fn serves_anonymous(&self) -> bool {
        let mut super_users = self.settings.text(broker::SUPER_USERS).split(';');
        self.settings.text(broker::AUTHORIZER_CLASS_NAME).is_empty()
            || self.settings.get::<bool>(broker::ALLOW_EVERYONE_IF_NO_ACL_FOUND)
            || super_users.any(|user| user.trim() == "User:ANONYMOUS")
    }

    fn loopback_listeners(&self) -> Option<String> {
        let controller = self.remote_controller().filter(|_| !self.is_only_controller())?;
        // A controller listener without a host is announced at its voter's address.
        let is_local = |endpoint: &&Endpoint| {
            is_loopback(&endpoint.host)
                || !self.is_controller_listener(&endpoint.name)
                    && is_loopback(&self.advertised_host(endpoint))
        };
        let local = self.advertised_listeners.iter().filter(is_local);
        let names = Vec::from_iter(local.map(|endpoint| endpoint.name.as_str())).join(" and ");
        (!names.is_empty()).then(|| {
            format!(
                "advertised.listeners gives {names} a loopback address, although a controller is at \
                 {controller}; if nodes or clients on other machines use it, name this machine there."
            )
        })
    }

    fn loopback_voters(&self) -> Option<String> {
        let remote = self.remote_controller()?;
        let local = &self.quorum_voters.iter().find(|voter| is_loopback(&voter.place.host))?.place;
        Some(format!(
            "controller.quorum.voters names {local} beside {remote}, and nodes on other machines \
             do not reach a voter on loopback; name each voter's machine."
        ))
    }

    fn bound_to_loopback(&self) -> Option<String> {
        let mut local = self.listeners.iter().filter(|endpoint| is_loopback(&endpoint.host));
        local.find_map(|Endpoint { name, host, .. }| {
            let advertised = self.advertised_listeners.iter().find(|other| other.name == *name)?;
            let advertised = self.advertised_host(advertised);
            (self.remote_controller().is_some() && !is_loopback(&advertised)).then(|| {
                format!(
                    "listeners binds {name} to {host}, but it is advertised at {advertised}; unless \
                     a proxy leads there, leave the host out of listeners."
                )
            })
        })
    }

    fn temporary_data(&self) -> Vec<String> {
        let is_given = |name: &&str| self.settings.given_by_name(name).is_some();
        let of_logs = ["log.dirs", "log.dir"].into_iter().find(is_given).unwrap_or("log.dirs");
        let of_metadata = self.settings.given(broker::METADATA_LOG_DIR).map(Path::new);
        let logs = self.log_dirs.iter().filter(|_| self.is_broker || of_metadata.is_none());
        let logs = logs.map(|path| (of_logs, path.as_path()));
        let all = logs.chain(of_metadata.map(|path| ("metadata.log.dir", path)));
        let store = self.settings.text(broker::MILLRACE_REMOTE_URL).strip_prefix("file://");
        let all = all.chain(store.map(|path| ("millrace.remote.url", Path::new(path))));
        let warnings = all.filter_map(|(name, path)| {
            let folder = TEMPORARY_FOLDERS.iter().find(|folder| path.starts_with(folder))?;
            Some(format!(
                "{name} puts data in {}, and many systems empty {folder} by themselves; choose a \
                 lasting directory, such as /var/lib/millrace.",
                path.display()
            ))
        });
        warnings.collect()
    }

    fn single_replicas(&self) -> Vec<String> {
        let topics: [(Key, &str); 3] = [
            (broker::OFFSETS_TOPIC_REPLICATION_FACTOR.untyped(), "the offsets of groups"),
            (
                broker::TRANSACTION_STATE_LOG_REPLICATION_FACTOR.untyped(),
                "the state of transactions",
            ),
            (
                broker::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR.untyped(),
                "the state of queues",
            ),
        ];
        let single =
            topics.iter().filter(|(key, _)| self.is_broker && self.settings.text(*key) == "1");
        let warnings = single.map(|(key, content)| {
            format!(
                "{key} is 1, so one lost disk loses {content}; with three brokers, set it to 3 \
                 before the first use."
            )
        });
        warnings.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{STANDARD_AUTHORIZER, Sources};

    const LOGINS: &str = "listener.security.protocol.map=PLAINTEXT:SASL_SSL,C:SSL\n";

    fn node(lines: &str) -> Config {
        let file = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
             controller.quorum.voters=1@a:2,2@b:2\nlisteners=PLAINTEXT://:1,C://:2\n\
             log.dirs=/tmpfiles\n{lines}"
        );
        let machine_name = Some("a.test".to_owned());
        Config::load(&Sources { machine_name, ..Sources::of_file(&file).unwrap() }).unwrap().0
    }

    #[test]
    fn the_machine_is_advertised_unless_all_voters_are_on_loopback() {
        for (lines, expected) in [
            ("", "a.test"),
            ("advertised.listeners=PLAINTEXT://:1", "a.test"),
            ("advertised.listeners=PLAINTEXT://named:1", "named"),
            ("controller.quorum.voters=\ncontroller.quorum.bootstrap.servers=b:2", "a.test"),
            ("controller.quorum.voters=1@LocalHost:2,2@127.0.0.2:2,3@[::1]:2", "localhost"),
        ] {
            let config = node(lines);
            assert_eq!(
                config.advertised_host(&config.advertised_listeners[0]),
                expected,
                "{lines}"
            );
        }
    }

    #[test]
    fn each_harm_has_one_warning() {
        let acls = format!("{LOGINS}authorizer.class.name={STANDARD_AUTHORIZER}\n");
        for (lines, expected) in [
            ("", None),
            (LOGINS, Some("lets C (port 2) serve clients without a login")),
            (&format!("{LOGINS}ssl.client.auth=required"), None),
            (&format!("{LOGINS}ssl.client.auth=requested"), Some("lets C")),
            (&acls, None),
            (&format!("{acls}super.users=User:a; User:ANONYMOUS"), Some("lets C")),
            (&format!("{acls}allow.everyone.if.no.acl.found=TRUE"), Some("lets C")),
            ("advertised.listeners=PLAINTEXT://localhost:1", Some("gives PLAINTEXT a loopback")),
            ("controller.quorum.voters=1@localhost:2,2@b:2", Some("names localhost:2 beside b:2")),
            (
                "listeners=PLAINTEXT://localhost:1,C://:2\nadvertised.listeners=PLAINTEXT://a:1",
                Some("binds PLAINTEXT to localhost"),
            ),
            ("millrace.remote.url=file:///tmp/store", Some("millrace.remote.url puts")),
            ("log.dirs=/data, //tmp/a", Some("log.dirs puts data in //tmp/a")),
            ("metadata.log.dir=/dev/shm/a", Some("metadata.log.dir puts")),
            ("offsets.topic.replication.factor= 1 ", Some("loses the offsets")),
        ] {
            let warnings = node(lines).production_warnings();
            assert_eq!(warnings.len(), usize::from(expected.is_some()), "{lines}: {warnings:?}");
            assert!(expected.is_none_or(|words| warnings[0].contains(words)), "{warnings:?}");
        }
    }

    #[test]
    fn a_gateway_opens_a_listener_on_loopback_to_other_machines() {
        let lines = "listeners=PLAINTEXT://:1,C://:2,L://127.0.0.1:3\nssl.client.auth=required\n\
                     listener.security.protocol.map=PLAINTEXT:SSL,C:SSL,L:PLAINTEXT\n\
                     inter.broker.listener.name=PLAINTEXT\nmillrace.gateway.broker.listener.name=l\n";
        for (host, is_open) in
            [("127.0.0.1", false), ("[::1]", false), ("0.0.0.0", true), ("", true)]
        {
            let config = node(&format!("{lines}millrace.gateway.mqtt.listener=mqtt://{host}:4"));
            assert_eq!(config.open_listeners().len(), usize::from(is_open), "{host}");
        }
    }
}
