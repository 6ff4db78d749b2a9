//! Security settings: which prefix wins, and what happens to those without effect.

use super::*;

const SECURED: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093,OUT://:9094\n\
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OUT:SASL_SSL,SSL:SSL\n";

#[test]
fn a_line_that_kafka_ignores_gets_a_warning() {
    for (listeners, line, words) in [
        (LISTENERS, "sasl.enabled.mechanisms=PLAIN", "all listeners are PLAINTEXT"),
        (LISTENERS, "ssl.keystore.location=/keys", "all listeners are PLAINTEXT"),
        (LISTENERS, "super.users=admin", "every client may do everything"),
        (LISTENERS, "allow.everyone.if.no.acl.found=true", "every client may do everything"),
        (LISTENERS, "early.start.listeners=CONTROLLER,PLAINTEXT", "no effect for PLAINTEXT"),
        (LISTENERS, "opa.authorizer.cache.initial.capacity=1000", "no effect"),
        (LISTENERS, "opa.authorizer.metrics.enabled=true", "no effect"),
        (SECURED, "listener.name.plaintext.ssl.client.auth=required", "is PLAINTEXT"),
        (SECURED, "listener.name.plaintext.plain.sasl.jaas.config=x", "is PLAINTEXT"),
        (SECURED, "listener.name.out.plain.sasl.jaas.config=x", "not in sasl.enabled.mechanisms"),
        (SECURED, "listener.name.uot.ssl.client.auth=required", "no listener UOT"),
        (SECURED, "listener.name.out.ssl.client.atuh=required", "did you mean"),
        (SECURED, "listener.name.out.sasl.mechanism=PLAIN", "unknown and ignored"),
        (SECURED, "listener.name.out.plain.ssl.client.auth=required", "no SASL mechanism"),
        (SECURED, "listener.name.out.scram.connections.max.reauth.ms=1", "no SASL mechanism"),
        (SECURED, "listener.name.out.authorizer.class.name=a.B", "no effect"),
        (SECURED, "sasl.kerberos.kinit.cmd=/bin/kinit", "no effect"),
    ] {
        let (_, warnings) = load(&format!("{BASE}{listeners}{line}"));
        let name = line.split('=').next().expect("a name");
        let is_named = |one: &str| one.contains(name) && one.contains(words);
        assert!(matches!(&warnings[..], [one] if is_named(one)), "{line}: {warnings:?}");
    }
    for harmless in ["authorizer.class.name=", "super.users=", "ssl.client.auth=none"] {
        assert!(load(&format!("{BASE}{LISTENERS}{harmless}")).1.is_empty(), "{harmless}");
    }
}

#[test]
fn a_start_that_would_protect_less_than_kafka_is_refused_with_all_reasons() {
    let lines = [
        "alter.config.policy.class.name=a.B",
        "listener.name.out.principal.builder.class=a.B",
        "millrace.node.secert=x",
        "millrace.ssl.optional=true",
        "listener.name.out.gssapi.sasl.jaas.config=x",
    ];
    let malformed = ["num.partitions=many", "log.retention.ms=long", lines[0]];
    for lines in lines.chunks(1).chain([&lines[..], &malformed[..]]) {
        let why = refusal(&format!("{BASE}{SECURED}{}", lines.join("\n")));
        for line in lines {
            assert!(why.contains(line.split('=').next().expect("a name")), "{line}: {why}");
        }
    }
}

#[test]
fn a_removed_setting_is_refused_with_what_to_do() {
    let name = "millrace.gateway.http.protobuf.preserve.field.names";
    let why = refusal(&format!("{BASE}{LISTENERS}{name}=true"));
    assert!(why.contains(&format!("{name} was removed")) && why.contains("userName"), "{why}");
}

#[test]
fn the_variables_of_images_are_not_ignored_beside_a_named_file() {
    for name in ["KAFKA_SSL_TRUSTSTORE_FILENAME", "KAFKA_TLS_OUT_CLIENT_AUTH"] {
        let mut sources = Sources::of_file(&format!("{BASE}{SECURED}")).expect("well formed");
        sources.environment = environment::read([(name.to_owned(), "a".to_owned())].into_iter());
        assert!(Config::load(&sources).is_err_and(|why| why.0.contains(name)), "{name}");
    }
}

#[test]
fn a_listener_and_a_mechanism_count_in_any_letter_case() {
    let name = broker::CONNECTIONS_MAX_REAUTH_MS;
    let value_in =
        |settings: &Settings| settings.of_listener("OUT").of_mechanism("GSSAPI").get(name);
    let capitals = format!("{BASE}{SECURED}listener.name.Out.GSSAPI.{name}=2\n");
    let (config, warnings) = load(&capitals);
    assert_eq!((value_in(&config.settings), warnings.len()), (2, 1), "{warnings:?}");
    let (both, warnings) = load(&format!("{capitals}listener.name.out.gssapi.{name}=3"));
    assert_eq!(value_in(&both.settings), 3);
    assert!(
        warnings[0].contains("Out.GSSAPI") && warnings[0].contains("no effect"),
        "{warnings:?}"
    );
}

#[test]
fn a_name_with_capitals_does_not_switch_client_certificates_off() {
    let lines = "ssl.client.auth=required\nlistener.name.OUT.ssl.client.auth=none\n";
    let sources = Sources::of_file(&format!("{BASE}{SECURED}{lines}")).expect("well formed");
    assert_eq!(sources.merged().get("listener.name.out.ssl.client.auth"), None);
    let (_, warnings) = load(&format!("{BASE}{SECURED}{lines}"));
    assert!(warnings.iter().any(|line| line.contains("ssl.client.auth holds")), "{warnings:?}");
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
    let name = broker::CONNECTIONS_MAX_REAUTH_MS;
    let lines = format!("listener.name.out.{name}=2\nlistener.name.out.plain.{name}=3");
    let (config, warnings) =
        load(&format!("{BASE}{SECURED}sasl.enabled.mechanisms=PLAIN\n{lines}"));
    assert!(warnings.is_empty(), "{warnings:?}");
    let changed = BTreeMap::from([(name.to_string(), "1".to_owned())]);
    let settings = config.settings.with_dynamic(&changed, &changed);
    let value =
        |listener, mechanism| settings.of_listener(listener).of_mechanism(mechanism).text(name);
    assert_eq!(
        [value("SSL", "PLAIN"), value("OUT", "GSSAPI"), value("OUT", "PLAIN")],
        ["1", "2", "3"]
    );
}
