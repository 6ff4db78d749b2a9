//! Settings that endanger data, and throttles that a reassignment has left behind.

use millrace_command_support::moves::jobs;
use millrace_model::{SafetySetting, map_of, set_of};

use crate::commands::doctor::facts::{Facts, Settings, keys};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, named, partitions};

/// A dangerous value of a topic's setting.
struct Danger {
    check: Check,
    key: &'static str,
    /// Whether a topic with these settings and this replication factor has the danger.
    applies: fn(&Settings, usize) -> bool,
    value: &'static str,
    effect: &'static str,
    safe_value: &'static str,
}

const DANGERS: &[Danger] = &[
    Danger {
        check: Check::UncleanElection,
        key: keys::UNCLEAN_ELECTION,
        applies: |topic, replicas| replicas > 1 && topic.is(keys::UNCLEAN_ELECTION, "true"),
        value: "true",
        effect: "an out-of-sync replica can become leader, which loses acknowledged records",
        safe_value: "false",
    },
    Danger {
        check: Check::MinInsyncReplicas,
        key: keys::MIN_INSYNC,
        applies: |topic, replicas| replicas > 2 && topic.is(keys::MIN_INSYNC, "1"),
        value: "1",
        effect: "while the followers are out of sync, acknowledged records are on one disk only",
        safe_value: "2",
    },
    Danger {
        check: Check::MinInsyncReplicas,
        key: keys::MIN_INSYNC,
        applies: |topic, replicas| {
            let needed = topic.get(keys::MIN_INSYNC).and_then(|text| text.parse().ok());
            replicas > 2 && needed >= Some(replicas)
        },
        value: "not below the replication factor",
        effect: "acks=all fails whenever one broker restarts",
        safe_value: "2",
    },
    Danger {
        check: Check::Durability,
        key: keys::DURABILITY,
        applies: |topic, _| {
            topic.is(keys::DURABILITY, "page-cache") && !topic.is(keys::FLUSH_MESSAGES, "1")
        },
        value: "page-cache",
        effect: "a power failure on all replicas loses acknowledged records",
        safe_value: "fsync",
    },
];

/// Checks the settings of topics. An inherited value is corrected once, for the cluster.
pub fn of_topics(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let factors = map_of(facts.partitions.iter().map(|(name, partition)| {
        (&name.0, partition.replicas.len().saturating_sub(facts.adding(name).map_or(0, Vec::len)))
    }));
    let findings = DANGERS.iter().filter_map(|danger| {
        let Danger { check, key, applies, value, effect, safe_value } = danger;
        let topics = map_of(facts.topics.iter().filter(|(name, settings)| {
            factors.get(name).is_some_and(|replicas| applies(settings, *replicas))
        }));
        // With a default of 2, a topic of two replicas would stop at each restart.
        let keeps_default = *key == keys::MIN_INSYNC && factors.values().any(|count| *count == 2);
        let change = format!("--add-config {key}={safe_value}");
        let changes = set_of(topics.iter().map(|(name, settings)| {
            if keeps_default || settings.is_own(key) {
                commands.alter_topic(name, &change)
            } else {
                commands.line("configs", &format!("--alter --broker-defaults {change}"))
            }
        }));
        let problem = format!("{key} is {value} for {}", named("topic", topics.keys()));
        (!topics.is_empty())
            .then(|| check.warning(problem).effect(effect).step("change the setting", changes))
    });
    findings.collect()
}

/// Checks the settings of brokers.
pub fn of_brokers(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let key = keys::VERIFICATION;
    let off = map_of(facts.brokers.iter().filter(|(_, broker)| broker.settings.is(key, "false")));
    if off.is_empty() {
        return Vec::new();
    }
    let changes = set_of(off.iter().map(|(id, broker)| {
        let is_own = broker.settings.is_own(key);
        let entity = if is_own { &format!("--broker {id}") } else { "--broker-defaults" };
        commands.line("configs", &format!("--alter {entity} --add-config {key}=true"))
    }));
    let finding = Check::TransactionVerification
        .warning(format!("{key} is false on {}", named("broker", off.keys())))
        .effect("a delayed batch from an older client can open a hanging transaction");
    vec![finding.step("change the setting", changes)]
}

/// Finds safety settings that are stricter in a broker's properties file than in the cluster.
pub fn stricter_files(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let check = |setting: SafetySetting| {
        let name = setting.name();
        let stricter = map_of(facts.brokers.iter().filter_map(|(id, broker)| {
            let in_file = broker.settings.in_file(name)?;
            let used = broker.settings.get(name)?;
            (setting.strictness(in_file) > setting.strictness(used))
                .then_some((id, (in_file, used)))
        }));
        // The cluster should have at least the value that all these files ask for.
        let (in_file, used) =
            stricter.values().min_by_key(|(value, _)| setting.strictness(value))?;
        let change = format!("--alter --broker-defaults --add-config {name}={in_file}");
        let finding = Check::IgnoredSetting
            .warning(format!(
                "the cluster uses {name}={used}, although the properties of {} ask for {in_file}",
                named("broker", stricter.keys())
            ))
            .effect("topics without a value of their own are less safe than these properties say");
        let advice =
            "give the cluster the stricter value, or else correct the properties and restart";
        Some(finding.step(advice, [commands.line("configs", &change)]))
    };
    SafetySetting::ALL.into_iter().filter_map(check).collect()
}

/// Finds throttles without a reassignment, or notes the reassignment.
pub fn throttles(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let Some(moves) = &facts.moves else { return Vec::new() };
    if !moves.is_empty() && facts.jobs.as_ref().and_then(jobs::running).is_some() {
        // The job has a finding of its own, and this advice would take the partitions out of the job.
        return Vec::new();
    }
    if !moves.is_empty() {
        let problem =
            format!("a reassignment is moving {}", partitions(&Vec::from_iter(moves.keys())));
        let list = commands.line("reassign-partitions", "--list");
        let advice = "watch its progress; if a throttle slows it down, execute its plan again with \
                      --additional and a higher --throttle";
        return vec![Check::Reassignment.found(Severity::Note, problem).step(advice, [list])];
    }
    let topics = Vec::from_iter(facts.topics.keys().filter(|topic| is_throttled(facts, topic)));
    let has_rate =
        |settings: &Settings| keys::THROTTLED_RATES.iter().any(|key| settings.is_own(key));
    let brokers = map_of(facts.brokers.iter().filter(|(_, broker)| has_rate(&broker.settings)));
    let mut places = Vec::from_iter((!topics.is_empty()).then(|| named("topic", &topics)));
    places.extend((!brokers.is_empty()).then(|| named("broker", brokers.keys())));
    if places.is_empty() {
        return Vec::new();
    }
    let rates = keys::THROTTLED_RATES.join(",");
    let lift =
        |id| commands.line("configs", &format!("--alter --broker {id} --delete-config {rates}"));
    let changes =
        brokers.keys().map(lift).chain(topics.iter().map(|topic| lift_throttle(commands, topic)));
    let finding = Check::Throttle
        .warning(format!(
            "no partition is being reassigned, but a throttle is set for {}",
            places.join(" and ")
        ))
        .effect("a throttled replica that leaves the ISR rejoins slowly, or never");
    vec![finding.step("remove the throttle", changes)]
}

/// Whether a topic lists throttled replicas.
pub fn is_throttled(facts: &Facts, topic: &str) -> bool {
    let lists = |settings: &Settings| {
        keys::THROTTLED_REPLICAS.iter().any(|key| settings.get(key).is_some())
    };
    facts.topics.get(topic).is_some_and(lists)
}

/// The command that deletes a topic's lists of throttled replicas.
pub fn lift_throttle(commands: &Commands, topic: &str) -> String {
    commands.alter_topic(topic, &format!("--delete-config {}", keys::THROTTLED_REPLICAS.join(",")))
}
