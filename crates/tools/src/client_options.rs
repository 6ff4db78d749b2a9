//! The properties of producers and consumers, with the defaults and the errors of Kafka's
//! `ProducerConfig` and `ConsumerConfig`. A command sets its options as properties first.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use millrace_client::{
    Acks, Assignor, ClassicOptions, Compression, ConsumerOptions, GroupOptions, GroupProtocol,
    ProducerOptions, ShareOptions, StartPosition,
};
use millrace_command_support::failure::Failure;
use millrace_command_support::properties::{GivenProperties, invalid};
use millrace_model::Timestamp;

use crate::time::duration_ms;

const ACKS: &[(&str, Acks)] =
    &[("all", Acks::All), ("-1", Acks::All), ("0", Acks::None), ("1", Acks::Leader)];
const CODECS: [Compression; 5] = [
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

/// The properties of consumers that a share consumer refuses (`ShareConsumerConfig`). The group has
/// settings in their place.
const NOT_IN_SHARE_GROUPS: [&str; 10] = [
    "auto.offset.reset",
    "enable.auto.commit",
    "group.instance.id",
    "isolation.level",
    "partition.assignment.strategy",
    "interceptor.classes",
    "session.timeout.ms",
    "heartbeat.interval.ms",
    "group.protocol",
    "group.remote.assignor",
];

/// Takes a producer's properties out of `given`, and returns its options.
pub fn producer_options(given: &mut GivenProperties) -> Result<ProducerOptions, Failure> {
    let defaults = ProducerOptions::default();
    let acks = choice(given, "acks", ACKS)?.unwrap_or(defaults.acks);
    let retries = int(given, "retries", 0)?.map_or(defaults.retries, i32::cast_unsigned);
    let idempotent = match boolean(given, "enable.idempotence")? {
        Some(true) if retries == 0 => {
            return Err(Failure::new(
                "Must set retries to non-zero when using the idempotent producer.",
            ));
        }
        Some(true) if acks != Acks::All => {
            return Err(Failure::new(
                "Must set acks to all in order to use the idempotent producer. Otherwise we \
                 cannot guarantee idempotence.",
            ));
        }
        wanted => wanted.unwrap_or(acks == Acks::All && retries > 0),
    };
    let codecs = CODECS.map(|codec| (codec.name(), codec));
    let max_in_flight = count(given, "max.in.flight.requests.per.connection", 1)?;
    let linger_ms = long(given, "linger.ms")?.unwrap_or(5);
    Ok(ProducerOptions {
        acks,
        idempotent,
        retries,
        compression: choice(given, "compression.type", &codecs)?.unwrap_or(defaults.compression),
        batch_bytes: count(given, "batch.size", 0)?.unwrap_or(defaults.batch_bytes),
        linger: Duration::from_millis(linger_ms),
        max_in_flight: max_in_flight.unwrap_or(defaults.max_in_flight),
        memory_bytes: long(given, "buffer.memory")?.map_or(defaults.memory_bytes, |n| n as usize),
        delivery_timeout: span(given, "delivery.timeout.ms", 120_000)?,
        request_timeout: span(given, "request.timeout.ms", 30_000)?,
        max_request_bytes: count(given, "max.request.size", 0)?,
    })
}

/// Takes the properties of fetches out of `given`. `now` is for `auto.offset.reset=by_duration:`.
pub fn consumer_options(
    given: &mut GivenProperties,
    now: Timestamp,
) -> Result<ConsumerOptions, Failure> {
    let defaults = ConsumerOptions::default();
    let levels = [("read_committed", true), ("read_uncommitted", false)];
    let max_partition_bytes = int(given, "max.partition.fetch.bytes", 0)?;
    Ok(ConsumerOptions {
        max_wait: span(given, "fetch.max.wait.ms", 500)?,
        min_bytes: int(given, "fetch.min.bytes", 0)?.unwrap_or(defaults.min_bytes),
        max_bytes: int(given, "fetch.max.bytes", 0)?.unwrap_or(defaults.max_bytes),
        max_partition_bytes: max_partition_bytes.unwrap_or(defaults.max_partition_bytes),
        read_committed: choice(given, "isolation.level", &levels)?.unwrap_or(false),
        out_of_range: offset_reset(given, now)?,
    })
}

/// Takes the properties of a group's member out of `given`, and returns its options.
pub fn group_options(
    given: &mut GivenProperties,
    group: &str,
    topics: Vec<String>,
    start: Option<StartPosition>,
) -> Result<GroupOptions, Failure> {
    let commit_interval = span(given, "auto.commit.interval.ms", 5000)?;
    let commits = boolean(given, "enable.auto.commit")?.unwrap_or(true);
    Ok(GroupOptions {
        protocol: group_protocol(given)?,
        instance_id: given.take("group.instance.id").map(|id| id.trim().to_owned()),
        rebalance_timeout: span(given, "max.poll.interval.ms", 300_000)?,
        commit_interval: commits.then_some(commit_interval),
        max_poll_records: count(given, "max.poll.records", 1)?.unwrap_or(500),
        ..GroupOptions::new(group, topics, start)
    })
}

/// Takes the properties of a share consumer out of `given`, and returns its options.
pub fn share_options(
    given: &mut GivenProperties,
    group: &str,
    topic: &str,
) -> Result<ShareOptions, Failure> {
    let mut foreign = Vec::from(NOT_IN_SHARE_GROUPS);
    foreign.retain(|name| given.peek(name).is_some());
    if !foreign.is_empty() {
        return Err(Failure::new(format!(
            "{} cannot be set when using a share group.",
            foreign.join(", ")
        )));
    }
    let defaults = ConsumerOptions::default();
    let modes = [("batch_optimized", false), ("record_limit", true)];
    Ok(ShareOptions {
        group: group.to_owned(),
        topic: topic.to_owned(),
        max_wait: span(given, "fetch.max.wait.ms", 500)?,
        min_bytes: int(given, "fetch.min.bytes", 0)?.unwrap_or(defaults.min_bytes),
        max_bytes: int(given, "fetch.max.bytes", 0)?.unwrap_or(defaults.max_bytes),
        max_records: int(given, "max.poll.records", 1)?.unwrap_or(500),
        is_exact: choice(given, "share.acquire.mode", &modes)?.unwrap_or(false),
    })
}

fn offset_reset(
    given: &mut GivenProperties,
    now: Timestamp,
) -> Result<Option<StartPosition>, Failure> {
    const NAME: &str = "auto.offset.reset";
    match given.take(NAME).as_deref().map(str::trim) {
        Some("latest") | None => Ok(Some(StartPosition::Latest)),
        Some("earliest") => Ok(Some(StartPosition::Earliest)),
        Some("none") => Ok(None),
        Some(other) => match other.strip_prefix("by_duration:").map(duration_ms) {
            Some(Ok(ms)) => {
                Ok(Some(StartPosition::Since(Timestamp(now.get().saturating_sub(ms).max(0)))))
            }
            _ => {
                let rule = format!(
                    "Invalid value `{other}` for configuration {NAME}. The value must be either \
                     'earliest', 'latest', 'none' or of the format 'by_duration:<PnDTnHnMn.nS.>'."
                );
                Err(refusal(NAME, other, &rule))
            }
        },
    }
}

fn group_protocol(given: &mut GivenProperties) -> Result<GroupProtocol, Failure> {
    const STRATEGY: &str = "partition.assignment.strategy";
    let chosen = given.take("group.protocol").unwrap_or_else(|| "classic".to_owned());
    let protocol = chosen.trim().to_ascii_uppercase();
    let mut foreign = match protocol.as_str() {
        "CLASSIC" => vec!["group.remote.assignor"],
        "CONSUMER" => vec![STRATEGY, "heartbeat.interval.ms", "session.timeout.ms"],
        _ => {
            let rule = "String must be one of (case insensitive): CONSUMER, CLASSIC";
            return Err(refusal("group.protocol", &chosen, rule));
        }
    };
    foreign.retain(|name| given.peek(name).is_some());
    if !foreign.is_empty() {
        let names = foreign.join(", ");
        return Err(Failure::new(format!("{names} cannot be set when group.protocol={protocol}")));
    }
    if protocol == "CONSUMER" {
        let assignor = given.take("group.remote.assignor").map(|name| name.trim().to_owned());
        return Ok(GroupProtocol::Consumer { assignor });
    }
    let assignors = match given.take(STRATEGY) {
        Some(classes) => classes.split(',').map(assignor).collect::<Result<_, _>>()?,
        None => vec![Assignor::Range, Assignor::CooperativeSticky],
    };
    let session_timeout = span(given, "session.timeout.ms", 45_000)?;
    let heartbeat_interval = span(given, "heartbeat.interval.ms", 3000)?;
    if heartbeat_interval >= session_timeout {
        return Err(Failure::new("Heartbeat must be set lower than the session timeout"));
    }
    Ok(GroupProtocol::Classic(ClassicOptions { assignors, session_timeout, heartbeat_interval }))
}

fn assignor(class: &str) -> Result<Assignor, Failure> {
    match class.trim().trim_start_matches("org.apache.kafka.clients.consumer.") {
        "RangeAssignor" => Ok(Assignor::Range),
        "RoundRobinAssignor" => Ok(Assignor::RoundRobin),
        "StickyAssignor" => Ok(Assignor::Sticky),
        "CooperativeStickyAssignor" => Ok(Assignor::CooperativeSticky),
        _ => Err(Failure::new(format!(
            "partition.assignment.strategy: '{class}' needs Java; use RangeAssignor, \
             RoundRobinAssignor, StickyAssignor or CooperativeStickyAssignor"
        ))),
    }
}

/// Takes a property that is `true` or `false` out of `given`.
pub fn boolean(given: &mut GivenProperties, name: &str) -> Result<Option<bool>, Failure> {
    let Some(text) = given.take(name) else { return Ok(None) };
    let parsed = text.trim().to_ascii_lowercase().parse().map(Some);
    parsed.map_err(|_| refusal(name, &text, "Expected value to be either true or false"))
}

/// Takes a property that is a number of milliseconds out of `given`.
pub fn span(given: &mut GivenProperties, name: &str, default_ms: u32) -> Result<Duration, Failure> {
    let ms = int(given, name, 0)?.map_or(default_ms, i32::cast_unsigned);
    Ok(Duration::from_millis(ms.into()))
}

fn choice<T: Copy>(
    given: &mut GivenProperties,
    name: &str,
    choices: &[(&str, T)],
) -> Result<Option<T>, Failure> {
    let Some(text) = given.take(name) else { return Ok(None) };
    let found = choices.iter().find(|(word, _)| *word == text.trim());
    found.map(|(_, value)| Some(*value)).ok_or_else(|| {
        let words = Vec::from_iter(choices.iter().map(|(word, _)| *word)).join(", ");
        refusal(name, &text, &format!("String must be one of: {words}"))
    })
}

fn count(given: &mut GivenProperties, name: &str, least: i32) -> Result<Option<usize>, Failure> {
    Ok(int(given, name, least)?.map(|count| count as usize))
}

fn int(given: &mut GivenProperties, name: &str, least: i32) -> Result<Option<i32>, Failure> {
    number(given, name, least, "INT")
}

fn long(given: &mut GivenProperties, name: &str) -> Result<Option<u64>, Failure> {
    Ok(number(given, name, 0, "LONG")?.map(i64::cast_unsigned))
}

fn number<T: FromStr + Ord + Display>(
    given: &mut GivenProperties,
    name: &str,
    least: T,
    java_type: &str,
) -> Result<Option<T>, Failure> {
    let Some(text) = given.take(name) else { return Ok(None) };
    match text.trim().parse::<T>() {
        Ok(number) if number >= least => Ok(Some(number)),
        Ok(_) => Err(refusal(name, &text, &format!("Value must be at least {least}"))),
        Err(_) => Err(refusal(name, &text, &format!("Not a number of type {java_type}"))),
    }
}

fn refusal(name: &str, value: &str, rule: &str) -> Failure {
    Failure::new(format!("{}: {rule}", invalid(name, value)))
}
