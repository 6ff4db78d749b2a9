//! Security settings: which prefix wins, and what happens to those without effect.

use super::*;

const SECURED: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093,OUT://:9094\n\
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OUT:SASL_SSL,SSL:SSL\n";

#[test]
fn a_protection_that_is_not_there_stops_the_start() {
    for (listeners, line, words) in [
        (LISTENERS, "sasl.enabled.mechanisms=PLAIN", "all listeners are PLAINTEXT"),
        (LISTENERS, "ssl.keystore.location=/keys", "all listeners are PLAINTEXT"),
        (LISTENERS, "remote.log.storage.system.enable=true", "cannot obey"),
        (SECURED, "listener.name.plaintext.ssl.client.auth=required", "is PLAINTEXT"),
        (SECURED, "listener.name.plaintext.plain.sasl.jaas.config=x", "is PLAINTEXT"),
        (SECURED, "listener.name.uot.ssl.client.auth=required", "no listener UOT"),
        (SECURED, "listener.name.OUT.ssl.client.auth=required", "lower case"),
        (SECURED, "listener.name.out.ssl.client.atuh=required", "cannot obey"),
        (SECURED, "listener.name.out.plain.ssl.client.auth=required", "no SASL mechanism"),
        (SECURED, "listener.name.out.scram.connections.max.reauth.ms=1", "no SASL mechanism"),
        (SECURED, "listener.name.out.principal.builder.class=a.B", "cannot obey"),
        (SECURED, "listener.name.out.authorizer.class.name=a.B", "cannot obey"),
        (SECURED, "sasl.kerberos.kinit.cmd=/bin/kinit", "cannot obey"),
        (SECURED, "millrace.node.secert=x", "cannot obey"),
        (SECURED, "millrace.ssl.optional=true", "before it"),
    ] {
        let why = refusal(&format!("{BASE}{listeners}{line}"));
        let name = line.split('=').next().expect("a name");
        assert!(why.contains(name) && why.contains(words), "{why}");
    }
    for harmless in ["authorizer.class.name=", "super.users=", "ssl.client.auth=none"] {
        load(&format!("{BASE}{LISTENERS}{harmless}"));
    }
}

#[test]
fn settings_for_other_nodes_are_warned_about() {
    let controller = "process.roles=controller\nlisteners=CONTROLLER://:9093\n";
    for (listeners, line) in [
        (SECURED, "listener.name.ssl.ssl.client.auth=required"),
        (SECURED, "ssl.client.auth=required"),
        (SECURED, "listener.name.out.millrace.ssl.optional=true"),
        (controller, "sasl.enabled.mechanisms=PLAIN"),
        (controller, "listener.name.out.ssl.keystore.location=/keys"),
    ] {
        let (_, warnings) = load(&format!("{BASE}{listeners}{line}"));
        let name = line.split('=').next().expect("a name");
        assert!(matches!(&warnings[..], [one] if one.contains(name)), "{line}: {warnings:?}");
    }
}

#[test]
fn the_nearer_prefix_wins_wherever_it_was_set() {
    let name = "connections.max.reauth.ms";
    let lines = format!("listener.name.out.{name}=2\nlistener.name.out.plain.{name}=3");
    let (config, warnings) = load(&format!("{BASE}{SECURED}{lines}"));
    assert!(warnings.is_empty(), "{warnings:?}");
    let changed = BTreeMap::from([(name.to_owned(), "1".to_owned())]);
    let settings = config.settings.with_dynamic(&changed, &changed);
    let of =
        |listener, mechanism| settings.of_listener(listener).of_mechanism(mechanism).text(name);
    assert_eq!([of("SSL", "PLAIN"), of("OUT", "GSSAPI"), of("OUT", "PLAIN")], ["1", "2", "3"]);
}
