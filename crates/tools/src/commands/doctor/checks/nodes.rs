//! The clocks, certificates, versions and sessions of the brokers.

use std::collections::{BTreeMap, BTreeSet};

use millrace_command_support::explanation::quoted;
use millrace_command_support::txn_diagnosis::{moment, span};
use millrace_model::limits::RECENT_FENCINGS_WITHIN;
use millrace_model::{BrokerId, Timestamp};
use millrace_protocol::report::CertificateReport;

use crate::admin::join;
use crate::commands::doctor::facts::{Clock, Facts};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, named};
use crate::commands::features::OPTIONAL_FEATURE;

/// How far a clock may be from the median. Clocks under NTP differ by milliseconds.
const MAX_CLOCK_DIFFERENCE_MS: i64 = 2_000;

/// A crash or two within `RECENT_FENCINGS_WITHIN` are not yet a pattern.
const FLAPPING_FENCINGS: u32 = 5;

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

/// A certificate with less time left gets a warning. A broker then begins to warn in its log too.
const CERTIFICATE_WARNING_MS: i64 = 30 * DAY_MS;
const CERTIFICATE_CRITICAL_MS: i64 = 7 * DAY_MS;

/// Compares each clock with the median.
pub fn clocks(facts: &Facts, _: &Commands) -> Vec<Finding> {
    let median = facts.median_clock();
    let compare = |owner: &str, clock: Clock, severity| {
        let ahead_ms = clock.ahead_ms.saturating_sub(median.ahead_ms);
        let certain_ms = ahead_ms.saturating_abs() - clock.uncertainty_ms - median.uncertainty_ms;
        let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
        let problem = format!("the clock of {owner} is {} {side} the cluster", span(ahead_ms));
        let finding = Check::Clock
            .found(severity, problem)
            .effect("timestamps, retention and the expiry of authenticated sessions depend on it")
            .step("on that machine, turn NTP on", ["timedatectl set-ntp true".to_owned()]);
        (certain_ms > MAX_CLOCK_DIFFERENCE_MS).then_some(finding)
    };
    let brokers = facts.brokers.iter();
    let found = brokers.filter_map(|(id, broker)| {
        compare(&format!("broker {id}"), broker.clock?, Severity::Warning)
    });
    found.chain(compare("this command's machine", Clock::default(), Severity::Note)).collect()
}

/// Finds certificates near their end, and renewals that failed. Many listeners may share one.
pub fn certificates(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let mut users: BTreeMap<_, (BTreeSet<BrokerId>, BTreeSet<&String>)> = BTreeMap::new();
    for (id, broker) in &facts.brokers {
        for used in broker.report.iter().flat_map(|report| &report.certificates) {
            let CertificateReport { listener, subject, not_after_ms, is_renewal_refused } = used;
            let entry = users.entry((*not_after_ms, subject, *is_renewal_refused)).or_default();
            entry.0.insert(*id);
            entry.1.insert(listener);
        }
    }
    let mut findings = Vec::new();
    for ((end_ms, subject, is_refused), (brokers, listeners)) in users {
        let left_ms = end_ms.saturating_sub(facts.now.get());
        let (refusal, advice) = match (is_refused, left_ms < CERTIFICATE_WARNING_MS) {
            (true, _) => (
                ", and the new key stores or trust stores are refused",
                "fix them; the broker's log gives the reason",
            ),
            (false, true) => {
                ("", "renew the certificate; a broker reloads these files without a restart")
            }
            (false, false) => continue,
        };
        let place = format!("{} of {}", named("listener", listeners), named("broker", &brokers));
        let verb = if left_ms < 0 { "expired" } else { "expires" };
        let end = moment(Timestamp(end_ms), facts.now);
        let problem = format!("the certificate {subject} on {place} {verb} at {end}{refusal}");
        let show = brokers.iter().map(|id| {
            let filter = "grep -o '^ *[^ ]*store.location=[^ ]*'";
            commands.line("configs", &format!("--describe --all --broker {id} | {filter}"))
        });
        let severity = Severity::critical_if(left_ms < CERTIFICATE_CRITICAL_MS);
        findings.push(Check::Certificate.found(severity, problem).step(advice, show));
    }
    findings
}

/// Finds an upgrade that is half done, or not finalized.
pub fn upgrade(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    // A silent broker may run any version.
    if facts.brokers.values().any(|broker| broker.silence.is_some()) {
        return Vec::new();
    }
    let mut highest: BTreeMap<&str, i16> = BTreeMap::new();
    for (name, level) in facts.brokers.values().flat_map(|broker| &broker.features) {
        highest.entry(name).and_modify(|most| *most = *level.max(most)).or_insert(*level);
    }
    let lacks = |levels: &BTreeMap<String, i16>, name: &str, level: i16| {
        levels.get(name).copied().unwrap_or(0) < level
    };
    let older = facts.brokers.iter().filter(|(_, broker)| {
        highest.iter().any(|(name, level)| lacks(&broker.features, name, *level))
    });
    let older = Vec::from_iter(older.map(|(id, _)| id));
    if let Some(first) = older.first() {
        let show = commands.line("features", &format!("describe --node-id {first}"));
        let problem = format!("an older version runs on {}", named("broker", &older));
        return vec![Check::Upgrade.warning(problem).step(
            "upgrade one broker at a time; this command shows what a broker supports",
            [show],
        )];
    }
    highest.retain(|name, level| *name != OPTIONAL_FEATURE && lacks(&facts.features, name, *level));
    if highest.is_empty() {
        return Vec::new();
    }
    let levels =
        Vec::from_iter(highest.iter().map(|(name, level)| quoted(&format!("{name}={level}"))));
    let problem =
        format!("the upgrade is not finalized: all brokers support {}", join(&levels, ", "));
    let arguments = format!("upgrade --feature {}", join(&levels, " --feature "));
    let advice = "when you no longer need to roll back to the older version, finalize the upgrade";
    vec![Check::Upgrade.warning(problem).step(advice, [commands.line("features", &arguments)])]
}

/// Finds brokers that are fenced again and again. The highest of all counts holds, because a broker
/// that has just started has seen too few fencings.
pub fn flapping(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let finding = |id: &BrokerId| {
        let reports = facts.brokers.values().flat_map(|broker| &broker.fencings);
        let counts = reports.filter(|report| report.broker == id.get()).map(|report| report.count);
        let count = counts.max().filter(|count| *count >= FLAPPING_FENCINGS)?;
        let minutes = RECENT_FENCINGS_WITHIN.as_secs() / 60;
        let problem = format!("broker {id} was fenced {count} times in the last {minutes} minutes");
        let filter = "grep -o '^ *broker\\.[a-z.]*\\.ms=[^ ]*'";
        let show = commands.line("configs", &format!("--describe --all --broker {id} | {filter}"));
        let advice = "check the broker's log for crashes, pauses and lost connections; if its \
                      machine stalls, raise broker.session.timeout.ms on all nodes";
        let effect = "each time, its partitions change leader, and producers without idempotence may \
             write records twice";
        Some(Check::BrokerFlaps.warning(problem).effect(effect).step(advice, [show]))
    };
    facts.brokers.keys().filter_map(finding).collect()
}
