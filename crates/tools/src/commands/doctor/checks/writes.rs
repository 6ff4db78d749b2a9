//! Writes that fail although each broker and partition may look sound.

use millrace_command_support::explanation::quoted;
use millrace_model::set_of;
use millrace_model::topic_names::{GROUP_OFFSETS, TRANSACTION_STATE};

use crate::commands::doctor::facts::{Facts, Settings, keys};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, counted, named};

/// Each replication factor, the one topic that needs it, and what fails if it is too high.
const FACTORS: [(&str, Option<&str>, &str); 3] = [
    (
        keys::DEFAULT_FACTOR,
        None,
        "a topic cannot be created unless it specifies a lower replication factor",
    ),
    (keys::OFFSETS_FACTOR, Some(GROUP_OFFSETS), "no consumer can join a group or commit"),
    (keys::TRANSACTIONS_FACTOR, Some(TRANSACTION_STATE), "no transactional producer can write"),
];

/// A limit on batches below this is taken for a mistaken unit. A batch's header alone has 61 bytes.
const LEAST_BATCH_BYTES: i64 = 1024;

/// Kafka's default of that limit.
const DEFAULT_BATCH_BYTES: i64 = 1_048_588;

/// Finds topics that cannot be created for lack of brokers. A broker that is down has its own finding.
pub fn factors(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let count = facts.brokers.len();
    let cordoned = facts.brokers.iter().filter(|(_, broker)| broker.is_cordoned());
    let cordoned = Vec::from_iter(cordoned.map(|(id, _)| *id));
    let needed = FACTORS.iter().filter(|(_, topic, _)| topic.is_none_or(|name| lacks(facts, name)));
    let findings = needed.filter_map(|(key, _, effect)| {
        let values = facts.brokers.values().filter_map(|broker| broker.settings.get(key));
        let factor = values.filter_map(|value| value.parse::<usize>().ok()).max()?;
        if factor <= count && factor > count - cordoned.len() {
            let problem = format!(
                "{key} is {factor}, but a cordon prevents new replicas on {}",
                named("broker", &cordoned)
            );
            let advice = "add brokers; or, if no drain is running, remove the cordon";
            let lift = |id| format!("--alter --broker {id} --delete-config cordoned.log.dirs");
            let lines = cordoned.iter().map(|id| commands.line("configs", &lift(id)));
            return Some(Check::TooFewBrokers.warning(problem).effect(effect).step(advice, lines));
        }
        let problem =
            format!("{key} is {factor}, but the cluster has {}", counted(count, "broker"));
        let advice = format!(
            "add brokers, or set {key}={count} in the properties file of each node and restart it"
        );
        (factor > count)
            .then(|| Check::TooFewBrokers.warning(problem).effect(effect).step(&advice, []))
    });
    findings.collect()
}

fn lacks(facts: &Facts, topic: &str) -> bool {
    facts.has_all_topics && !facts.partitions.contains_key(&(topic.to_owned(), 0))
}

/// Finds limits that hardly any batch fits into. A topic that inherits its limit is left to its brokers.
pub fn batch_limits(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let tiny = |settings: &Settings, key: &str| {
        settings.get(key)?.parse::<i64>().ok().filter(|bytes| *bytes < LEAST_BATCH_BYTES)
    };
    let finding = |problem: String, line: String| {
        let found = Check::MessageSize.warning(problem).effect("producers get MESSAGE_TOO_LARGE");
        found.step("the unit is bytes; this command sets the default of about 1 MiB", [line])
    };
    let of_brokers = facts.brokers.iter().filter_map(|(id, broker)| {
        let key = keys::BROKER_BATCH_BYTES;
        let bytes = tiny(&broker.settings, key)?;
        let whose = if broker.settings.is_own(key) {
            format!("--broker {id}")
        } else {
            "--broker-defaults".to_owned()
        };
        let line = commands
            .line("configs", &format!("--alter {whose} --add-config {key}={DEFAULT_BATCH_BYTES}"));
        Some(finding(format!("{key} of broker {id} is only {bytes}"), line))
    });
    let of_topics = facts.topics.iter().filter_map(|(topic, settings)| {
        let key = keys::TOPIC_BATCH_BYTES;
        let bytes = tiny(settings, key).filter(|_| settings.is_own(key))?;
        let line =
            commands.alter_topic(topic, &format!("--add-config {key}={DEFAULT_BATCH_BYTES}"));
        Some(finding(format!("{key} of topic {topic} is only {bytes}"), line))
    });
    of_brokers.chain(of_topics).collect()
}

/// Finds the routes of MQTT gateways whose topic does not exist, unless any first message creates it.
pub fn mqtt_routes(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let settings = facts.brokers.values().map(|broker| &broker.settings);
    let gateways = settings.filter(|settings| settings.get(keys::MQTT_LISTENER).is_some());
    let gateways = Vec::from_iter(gateways);
    let (severity, effect) =
        if gateways.iter().any(|settings| settings.is(keys::AUTO_CREATE, "false")) {
            (Severity::Warning, "the messages of that route wait and fail, or go to a later route")
        } else if gateways.iter().any(|settings| settings.get(keys::AUTHORIZER).is_some()) {
            (
                Severity::Note,
                "the messages of that route fail unless the device's user may create the topic",
            )
        } else {
            return Vec::new();
        };
    let routes = gateways.iter().filter_map(|settings| settings.get(keys::MQTT_ROUTES));
    let routes =
        routes.flat_map(|text| millrace_model::mqtt_routes::parse(text).unwrap_or_default());
    let topics = routes.filter_map(|route| route.topic);
    let missing = set_of(topics.filter(|topic| lacks(facts, topic)));
    let finding = |topic: &str| {
        let line =
            commands.line("topics", &format!("--create --if-not-exists --topic {}", quoted(topic)));
        Check::MqttRoute
            .found(
                severity,
                format!("{} refers to the topic {topic}, which does not exist", keys::MQTT_ROUTES),
            )
            .effect(effect)
            .step("correct the route, or create the topic", [line])
    };
    missing.into_iter().map(finding).collect()
}

/// Reports what `--probe` could not do.
pub fn probe(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let advice = "fix the other findings first; if there are none, check that the brokers reach each other \
        at their advertised.listeners, read their logs, and try again";
    let failures = facts.probe.failures.iter().map(|problem| {
        Check::Probe
            .found(Severity::Critical, problem.clone())
            .step(advice, [commands.line("doctor", "--probe")])
    });
    let leftover = facts.probe.leftover.iter().map(|(topic, why)| {
        Check::Probe.warning(format!("the probe could not delete its topic {topic}: {why}")).step(
            "delete it",
            [commands.line("topics", &format!("--delete --if-exists --topic {topic}"))],
        )
    });
    failures.chain(leftover).collect()
}
