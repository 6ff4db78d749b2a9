//! Explanations agree with the table and with the controller's rules.

use millrace_metadata::decide::ConfigRules;
use millrace_metadata::{Image, Resource};
use millrace_model::BrokerId;

use super::*;
use crate::Settings;
use crate::rules::TableRules;

#[test]
fn each_consequence_has_a_setting_and_each_setting_of_topics_and_groups_has_one() {
    for line in CONSEQUENCES.lines() {
        for pattern in line.split_once('\t').expect(line).0.split(',') {
            let mut rows = SCOPES.into_iter().flat_map(properties);
            assert!(rows.any(|row| matches(pattern, row)), "{pattern}");
        }
    }
    for row in properties(Scope::Topic).chain(properties(Scope::Group)) {
        let consequences = Setting { name: row.name.to_owned(), row }.consequences();
        assert_eq!(consequences.is_empty(), row.effect != Effect::Enforced, "{}", row.name);
    }
}

#[test]
fn a_restart_is_advised_exactly_where_the_controller_refuses_the_change() {
    let defaults = Settings::default();
    let image = Image::default();
    let rules = TableRules::new(&defaults, &image);
    for row in properties(Scope::Broker).filter(|row| row.effect == Effect::Enforced) {
        for name in [row.name.to_owned(), format!("listener.name.a.{}", row.name)] {
            let change = Setting::find(&name, None).unwrap().change();
            let resource = match change {
                Change::Brokers | Change::WholeCluster => Resource::cluster(),
                _ => Resource::broker(BrokerId(1)),
            };
            let is_routes = row.name == millrace_model::mqtt_routes::ROUTES;
            let value = if is_routes { "#:t" } else { row.default.unwrap_or("1") };
            let set = [(name.clone(), value.to_owned())].into();
            let restarts = matches!(change, Change::Restart | Change::RestartOrListener);
            assert_eq!(rules.validate(&resource, &set).is_err(), restarts, "{name}");
        }
    }
}

#[test]
fn an_unknown_name_gets_suggestions() {
    for (name, scope, expected) in [
        ("retension.ms", None, "did you mean retention.ms?"),
        ("KAFKA_NUM_PARTITONS", None, "did you mean num.partitions?"),
        ("insync", None, "did you mean min.insync.replicas?"),
        ("listener.name.a.ssl.client.aut", None, "listener.name.a.ssl.client.auth?"),
        ("log.retention.hours", Some(Scope::Topic), "of a broker; did you mean retention.ms?"),
        ("retention.ms", Some(Scope::Broker), "of a topic; did you mean log.retention.ms?"),
        ("größe", None, "lists all settings."),
    ] {
        let ConfigError(message) = Setting::find(name, scope).unwrap_err();
        assert!(message.ends_with(expected), "{message}");
    }
}
