//! One finding for each fault of a broker or disk, with the partitions that suffer from it.

use std::collections::BTreeMap;
use std::path::Path;

use millrace_client::TopicPartition;
use millrace_command_support::explanation::quoted;
use millrace_model::{BrokerId, set_of};
use millrace_protocol::report::SlownessReport;
use serde_json::json;

use super::causes::{Fault, Impact, hang_of, trace};
use super::{addresses, quorum, settings};
use crate::commands::doctor::facts::{Directory, Facts};
use crate::commands::doctor::finding::{Check, Finding, Severity};
use crate::commands::doctor::wording::{Commands, counted, named, partitions, size};

const WATCH: &str = "see which replicas are still missing";

/// Checks brokers, disks, replicas and leaders.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let findings = trace(facts).into_iter().map(|((id, fault), impact)| {
        let case = Case { facts, commands, id, impact };
        case.add_impact(case.describe(fault))
    });
    findings.collect()
}

/// A broker with a fault.
struct Case<'a> {
    facts: &'a Facts,
    commands: &'a Commands,
    id: BrokerId,
    impact: Impact<'a>,
}

impl Case<'_> {
    fn describe(&self, fault: Fault<'_>) -> Finding {
        match fault {
            Fault::Down => self.add_vote(self.down()),
            Fault::CutOff => self.add_vote(self.cut_off()),
            Fault::Unreachable => self.unreachable(),
            Fault::DiskFailed(path) => self.failed(path),
            Fault::DiskFull(path) | Fault::DiskNearlyFull(path) => self.full(path),
            Fault::DiskSlow(path) => self.slow(path),
            Fault::NetworkSlow => self.slow_network(),
            Fault::Damaged => self.damaged(),
            Fault::Unverified => self.unverified(),
            Fault::Idle => self.idle(),
            Fault::Hung => self.hung(),
            Fault::Behind => self.behind(),
        }
    }

    fn down(&self) -> Finding {
        let id = self.id;
        let finding = Check::BrokerDown.warning(format!("broker {id} is down: {}", self.silence()));
        let advice = "check the end of its log, and start the broker; if its disks are lost, start \
                      it with the same node.id on newly formatted disks";
        self.offer_drain(
            finding.step(advice, []).step(WATCH, self.watch()),
            "if the broker is permanently gone",
        )
    }

    fn cut_off(&self) -> Finding {
        let problem =
            format!("broker {} is running, but has no session with the controller", self.id);
        let advice =
            "check its network path to the controllers, and its log for authentication failures";
        let command = self.commands.line("quorum", "describe --status");
        Check::BrokerCutOff.warning(problem).step(advice, [command])
    }

    fn unreachable(&self) -> Finding {
        let id = self.id;
        let why = self.silence();
        if self.facts.brokers[&id].is_misdirected {
            let problem = format!("broker {id} advertises a wrong address: {why}");
            return addresses::finding(
                Severity::Critical,
                problem,
                addresses::CLIENTS_FAIL,
                self.commands,
            );
        }
        let led =
            self.facts.partitions.values().filter(|partition| partition.leader == Some(id)).count();
        let problem =
            format!("broker {id} is not fenced, but does not answer from this machine: {why}");
        let advice = "check its load, its certificate, the firewall and its advertised.listeners";
        Check::BrokerUnreachable
            .found(Severity::critical_if(led > 0), problem)
            .effect(&format!(
                "clients on this machine cannot reach the leader of {}",
                counted(led, "partition")
            ))
            .step(advice, [self.commands.line("api-versions", "")])
    }

    fn failed(&self, path: &str) -> Finding {
        let (place, directory) = self.directory(path);
        let why = directory.state.failure.as_deref().unwrap_or_default();
        let advice = "stop the broker, replace the disk, format it with `millrace format --ignore-formatted`, \
             and start the broker, which copies the replicas";
        Check::DiskFailed
            .found(Severity::Critical, format!("{place} has failed: {why}"))
            .step(advice, [])
            .step(WATCH, self.watch())
    }

    fn full(&self, path: &str) -> Finding {
        let (place, directory) = self.directory(path);
        let is_full = directory.state.is_full;
        let state = if is_full { "full and refuses records" } else { "nearly full" };
        let free = size(directory.free_bytes);
        let total = size(directory.total_bytes);
        let mut by_topic: BTreeMap<&str, i64> = BTreeMap::new();
        for ((topic, _), bytes) in &directory.replica_bytes {
            *by_topic.entry(topic).or_default() += bytes;
        }
        let mut problem = format!("{place} is {state}: {free} of {total} are free");
        // Sizes are asked for by partition, and the console lists none in a large cluster.
        if self.facts.has_partitions {
            problem = format!("{problem}, and logs use {}", size(by_topic.values().sum()));
        }
        let mut finding = Check::DiskFull.found(Severity::critical_if(is_full), problem);
        if let Some(freed) = self.freed_by_rebalance(path) {
            let advice = format!("move {} to other disks", size(freed));
            finding = finding.step(&advice, [self.commands.line("rebalance", "")]);
        }
        let folders =
            self.facts.brokers[&self.id].set_aside.folders.iter().map(|folder| &folder.path);
        let folders = Vec::from_iter(folders.filter(|folder| Path::new(folder).starts_with(path)));
        if !folders.is_empty() {
            let advice = "on the broker's machine, remove those set-aside folders whose records you do not \
                          need; the findings `set-aside` describe them, and this shows their sizes";
            let sizes = folders
                .into_iter()
                .fold("du -sh".to_owned(), |line, folder| format!("{line} {}", quoted(folder)));
            finding = finding.step(advice, [sizes]);
        }
        let finding =
            finding.step("enlarge the disk, delete other files on it, or add a broker", []);
        let Some((topic, bytes)) = by_topic.into_iter().max_by_key(|(_, bytes)| *bytes) else {
            return finding;
        };
        let advice = format!("or lower the retention of the largest topic there ({})", size(bytes));
        let arguments = format!("--describe --all --topic {} | grep retention", quoted(topic));
        finding.step(&advice, [self.commands.line("configs", &arguments)])
    }

    /// The bytes that a rebalance would move out of a directory, if it would move any.
    fn freed_by_rebalance(&self, path: &str) -> Option<i64> {
        let brokers = &self.facts.rebalance.as_ref()?.brokers;
        let own = brokers.iter().find(|broker| broker.broker_id == self.id.get())?;
        let used = &own.directories.iter().find(|directory| directory.path == path)?.used_bytes;
        Some(used.first()? - used.last()?).filter(|freed| *freed > 0)
    }

    fn slow(&self, path: &str) -> Finding {
        let (place, Directory { state, .. }) = self.directory(path);
        let evidence = self.slowness().filter(|slowness| state.is_slow && !slowness.is_network);
        let finding = Check::DiskSlow.warning(if let Some(slowness) = evidence {
            let time = milliseconds(slowness.time_us);
            let usual = milliseconds(slowness.usual_us);
            describe_slowness(
                &place,
                &format!("{time} for a sync, against {usual} on the other brokers"),
                slowness,
            )
        } else if state.is_slow {
            format!("{place} is so slow that the broker hands leadership to other brokers")
        } else {
            format!("{place} is slow: records wait {} ms for a sync (median)", state.sync_ms)
        });
        let advice =
            "on the broker's machine, check for other load on the disk, and for disk errors";
        let finding = finding.step(advice, ["iostat -x 1 5; dmesg | tail".to_owned()]);
        self.offer_drain(finding, "if the disk stays slow")
    }

    fn slow_network(&self) -> Finding {
        let slowness = self.slowness().cloned().unwrap_or_default();
        let time = milliseconds(slowness.time_us);
        let usual = milliseconds(slowness.usual_us);
        let place = format!("the network of broker {}", self.id);
        let problem = describe_slowness(
            &place,
            &format!("{time} for a round trip, against {usual} before"),
            &slowness,
        );
        let advice =
            "on the broker's machine, check for other traffic, dropped packets, and a lack of CPU";
        let finding = Check::NetworkSlow
            .warning(problem)
            .step(advice, ["ip -s link; ss -ti".to_owned()])
            .step("if the longer round trip is intended, restart the broker, so that it counts as usual", []);
        self.offer_drain(finding, "if the network stays slow")
    }

    fn slowness(&self) -> Option<&SlownessReport> {
        self.facts.brokers[&self.id].slowness.as_ref()
    }

    fn damaged(&self) -> Finding {
        let replicas = counted(self.damaged_replicas_of(self.id), "replica");
        let problem = format!("broker {} has damaged or missing records in {replicas}", self.id);
        let advice = "the broker's log lists the replicas, and the broker fetches the records \
                      again if another replica has them; if the damage recurs, replace the disk";
        let if_it_stays = "if this finding persists, partitions that the broker leads may be \
                           unavailable; restore the files from a copy and restart the broker, or \
                           follow \"Damaged data\" in the manual";
        Check::DamagedData
            .found(Severity::Critical, problem)
            .step(advice, [])
            .step(if_it_stays, [])
            .step(WATCH, self.watch())
    }

    fn damaged_replicas_of(&self, id: BrokerId) -> usize {
        let report = self.facts.brokers.get(&id).and_then(|broker| broker.report.as_ref());
        report.map_or(0, |report| report.damaged_replicas as usize)
    }

    fn unverified(&self) -> Finding {
        let waiting = self.impact.leaderless.iter().map(|name| &self.facts.partitions[*name]);
        let members = waiting.flat_map(|partition| partition.isr.iter().chain(&partition.eligible));
        let awaited = set_of(members.copied().filter(|other| *other != self.id));
        let problem = format!(
            "broker {} did not stop cleanly, or its files have changed since; it can lead only \
             after its log has been compared with a second replica",
            self.id
        );
        let advice = format!(
            "start {}; if those disks are permanently lost, run an unclean election instead",
            named("broker", awaited)
        );
        Check::NoLeader.warning(problem).step(&advice, []).step(WATCH, self.watch())
    }

    fn idle(&self) -> Finding {
        let has_leaders = self.impact.leaderless.is_empty();
        let check = if has_leaders { Check::ReplicasBehind } else { Check::NoLeader };
        let advice = "check the broker's log: the broker may be stopping, be missing a log \
                      directory, or have lost records";
        let problem =
            format!("broker {} is running, but does not serve some of its replicas", self.id);
        let mut finding = check.warning(problem);
        let has_lost_isr = |name: &&TopicPartition| {
            let partition = &self.facts.partitions[*name];
            partition.isr.is_empty() && partition.replicas.len() > 1
        };
        if self.impact.leaderless.iter().any(has_lost_isr) {
            let lost = "the in-sync replicas have lost their disks or records; if none of those \
                        disks can be recovered, start all brokers that still have their disks, and \
                        run an unclean election with `millrace leader-election`";
            finding = finding.step(lost, []);
        }
        finding.step(advice, []).step(WATCH, self.watch())
    }

    fn hung(&self) -> Finding {
        let Case { facts, id, .. } = self;
        let hang_at =
            |leader: &BrokerId| Some((*leader, hang_of(facts, *id, *leader)?.healthy_seconds));
        let periods = BTreeMap::from_iter(facts.brokers.keys().filter_map(hang_at));
        let seconds = periods.values().max().unwrap_or(&0);
        let problem = format!(
            "broker {id} has stopped responding to {} for a while; it returns to the ISRs when it \
             has responded for {seconds} s",
            named("broker", set_of(periods.keys().copied()))
        );
        let advice = "on the broker's machine, check for swapping, CPU limits and dropped packets";
        let finding = Check::BrokerHangs
            .warning(problem)
            .step(advice, ["vmstat 1 5; ip -s link".to_owned()])
            .step(WATCH, self.watch());
        self.offer_drain(finding, "if the broker keeps hanging")
    }

    fn behind(&self) -> Finding {
        let Case { facts, commands, id, impact } = self;
        let behind = || impact.below_min_insync.iter().chain(&impact.under_replicated);
        let leaders = set_of(behind().filter_map(|name| facts.partitions[*name].leader));
        let has_damaged_leader = leaders.iter().any(|leader| self.damaged_replicas_of(*leader) > 0);
        let problem = format!("broker {id} is behind the leaders on {}", named("broker", leaders));
        let throttled =
            behind().map(|(topic, _)| topic).filter(|topic| settings::is_throttled(facts, topic));
        let throttled = set_of(throttled);
        let finding = if throttled.is_empty() {
            let advice = "after a restart, wait while it catches up; otherwise check the network \
                          between these brokers, and their logs";
            Check::ReplicasBehind.warning(problem).step(advice, []).step(WATCH, self.watch())
        } else {
            let lift = throttled.into_iter().map(|topic| settings::lift_throttle(commands, topic));
            Check::ReplicasBehind
                .warning(format!("{problem}, and replication is throttled"))
                .step("remove the throttle", lift)
        };
        let warning = "the leader's broker has damaged or missing records; if its log mentions one \
                       of these partitions, the lagging broker may have the only copy, so keep the \
                       lagging broker's files";
        if has_damaged_leader { finding.step(warning, []) } else { finding }
    }

    fn add_impact(&self, mut finding: Finding) -> Finding {
        let Impact { leaderless, below_min_insync, under_replicated } = &self.impact;
        for (suffering, severity, effect) in [
            (under_replicated, Severity::Warning, "a replica is out of sync"),
            (below_min_insync, Severity::Critical, "below min.insync.replicas, acks=all fails"),
            (leaderless, Severity::Critical, "no leader, reads and writes fail"),
        ] {
            if !suffering.is_empty() {
                finding.severity = finding.severity.min(severity);
                finding.effects.insert(0, format!("{}: {effect}", partitions(suffering)));
            }
        }
        let has_candidate = |name: &&TopicPartition| {
            let partition = &self.facts.partitions[*name];
            let replicas = partition.replicas.len();
            partition.leader.is_none() && replicas > 1 && partition.offline.len() < replicas
        };
        let electable = leaderless.iter().copied().filter(has_candidate);
        let plan =
            Vec::from_iter(electable.map(|name| json!({"topic": name.0, "partition": name.1})));
        if plan.is_empty() {
            return finding;
        }
        let arguments = "--election-type unclean --path-to-json-file";
        finding.step(
            "as a last resort, elect the running replicas as leaders, and LOSE the records that \
             they do not have",
            self.commands.with_plan("leader-election", arguments, &plan),
        )
    }

    fn add_vote(&self, mut finding: Finding) -> Finding {
        finding.effects.extend(quorum::margin_without(self.facts, self.id));
        finding
    }

    /// Adds the advice to drain the broker, if a drain can work: it needs a leader to copy from,
    /// and another broker for each replica.
    fn offer_drain(&self, finding: Finding, condition: &str) -> Finding {
        let open = self.facts.open_brokers();
        let mut hosted = self
            .facts
            .partitions
            .values()
            .filter(|partition| partition.replicas.contains(&self.id));
        let has_room =
            hosted.all(|partition| open.iter().any(|other| !partition.replicas.contains(other)));
        if !has_room || !self.impact.leaderless.is_empty() {
            return finding;
        }
        let command = self.commands.line(&format!("broker drain {}", self.id), "");
        finding.step(&format!("{condition}, move its replicas away and unregister it"), [command])
    }

    fn watch(&self) -> [String; 1] {
        [self.commands.line("topics", "--describe --under-replicated-partitions")]
    }

    fn silence(&self) -> &str {
        let why = self.facts.brokers.get(&self.id).and_then(|broker| broker.silence.as_deref());
        why.unwrap_or("it is not registered with this listener")
    }

    fn directory(&self, path: &str) -> (String, &Directory) {
        let place = format!("log directory {path} of broker {}", self.id);
        (place, &self.facts.brokers[&self.id].directories[path])
    }
}

fn describe_slowness(place: &str, evidence: &str, slowness: &SlownessReport) -> String {
    if slowness.has_recovered {
        format!("{place} was slow ({evidence}); the broker returns by itself if it stays healthy")
    } else {
        format!("{place} is slow ({evidence}), so the broker hands leadership to other brokers")
    }
}

fn milliseconds(microseconds: u32) -> String {
    format!("{:.1} ms", f64::from(microseconds) / 1000.0)
}
