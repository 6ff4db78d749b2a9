//! What the console consumer is to do, from its options and its consumer properties (Kafka class
//! `ConsoleConsumerOptions`).

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_client::{ConsumerOptions, GroupOptions, StartPosition};
use millrace_command_support::failure::Failure;
use millrace_command_support::properties::GivenProperties;
use millrace_command_support::topic_filter::TopicFilter;
use millrace_model::{Offset, Timestamp, set_of};

use super::ConsumeArgs;
use crate::client_options::{boolean, consumer_options, group_options, span};

/// The longest wait of a broker for new records, so that `--timeout-ms` is kept.
const MAX_WAIT: Duration = Duration::from_millis(500);

/// Properties that only a member by the classic protocol has.
const CLASSIC_ONLY: [&str; 3] =
    ["partition.assignment.strategy", "session.timeout.ms", "heartbeat.interval.ms"];

/// What the console consumer reads, and how.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) topics: Topics,
    /// The only partition to read.
    pub(super) partition: Option<i32>,
    /// The group to join; without one every partition is read.
    pub(super) group: Option<GroupOptions>,
    /// Where reading begins without a group.
    pub(super) start: StartPosition,
    /// Whether a missing topic is created where brokers do that.
    pub(super) creates_topics: bool,
    /// How often new topics and partitions are looked for.
    pub(super) metadata_max_age: Duration,
    /// The properties of fetches.
    pub(super) options: ConsumerOptions,
}

/// The topics to read.
#[derive(Debug)]
pub(super) enum Topics {
    One(String),
    Matching { filter: TopicFilter, excludes_internal: bool },
}

impl Settings {
    /// Takes the consumer properties that have an effect out of `given`. `now` is for
    /// `by_duration`.
    pub(super) fn new(
        args: &ConsumeArgs,
        group: Option<String>,
        given: &mut GivenProperties,
        now: Timestamp,
    ) -> Result<Settings, Failure> {
        let topics = match (&args.topic, &args.include) {
            (Some(topic), None) => Topics::One(topic.clone()),
            (None, Some(expression)) => Topics::Matching {
                filter: TopicFilter::new(expression)?,
                excludes_internal: boolean(given, "exclude.internal.topics")?.unwrap_or(true),
            },
            _ => {
                return Err(Failure::new(
                    "Exactly one of the following arguments is required: [topic], [include]",
                ));
            }
        };
        check_places(args, group.as_deref())?;
        set_options(args, given)?;
        let mut options = consumer_options(given, now)?;
        let longest_wait = args.idle_limit().unwrap_or(MAX_WAIT).min(MAX_WAIT);
        options.max_wait = options.max_wait.min(longest_wait).max(Duration::from_millis(1));
        let start = match (args.partition, options.out_of_range) {
            (None, Some(reset)) => reset,
            (None, None) if group.is_none() => {
                return Err(Failure::new(
                    "auto.offset.reset=none gives no offset to start from; use it with --group, or \
                     with --partition and --offset",
                ));
            }
            _ => place(args)?,
        };
        let may_fall_back = given.peek("group.protocol").is_none();
        if CLASSIC_ONLY.iter().all(|name| given.peek(name).is_none()) {
            given.set_default("group.protocol", "consumer");
        }
        // The properties of members are checked also where they are not needed, as in Kafka.
        let member = group_options(given, "", Vec::new(), options.out_of_range)?;
        Ok(Settings {
            topics,
            partition: args.partition,
            group: group.map(|group| GroupOptions { group, may_fall_back, ..member }),
            start,
            creates_topics: boolean(given, "allow.auto.create.topics")?.unwrap_or(true),
            metadata_max_age: span(given, "metadata.max.age.ms", 300_000)?,
            options,
        })
    }
}

/// The group's id, which may be given in several places if it is the same everywhere.
pub(super) fn group_id(
    option: Option<&str>,
    file: &GivenProperties,
    arguments: &GivenProperties,
) -> Result<Option<String>, Failure> {
    let places = [option, file.peek("group.id"), arguments.peek("group.id")];
    let ids: BTreeSet<&str> = set_of(places.into_iter().flatten());
    if ids.len() > 1 {
        let ids: Vec<String> = ids.into_iter().map(|id| format!("'{id}'")).collect();
        return Err(Failure::new(format!(
            "The group ids provided in different places (directly using '--group', via \
             '--consumer-property', or via '--consumer.config') do not match. Detected group ids: {}",
            ids.join(", ")
        )));
    }
    Ok(ids.first().map(|id| (*id).to_owned()))
}

fn check_places(args: &ConsumeArgs, group: Option<&str>) -> Result<(), Failure> {
    let refused = if args.partition.is_none() && args.offset.is_some() {
        "The partition is required when offset is specified."
    } else if args.partition.is_some() && args.topic.is_none() {
        "The topic is required when partition is specified."
    } else if args.from_beginning && args.offset.is_some() {
        "Options from-beginning and offset cannot be specified together."
    } else if args.partition.is_some() && group.is_some() {
        "Options group and partition cannot be specified together."
    } else {
        return Ok(());
    };
    Err(Failure::new(refused))
}

/// Sets the properties that options stand for.
fn set_options(args: &ConsumeArgs, given: &mut GivenProperties) -> Result<(), Failure> {
    if let Some(level) = &args.isolation_level {
        given.set("isolation.level", level);
    }
    if args.from_beginning {
        if let Some(policy) =
            given.peek("auto.offset.reset").filter(|policy| policy.trim() != "earliest")
        {
            return Err(Failure::new(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={policy}', \
                 please remove one option"
            )));
        }
        given.set("auto.offset.reset", "earliest");
    }
    Ok(())
}

/// The place in one partition that `--offset` or `--from-beginning` names.
fn place(args: &ConsumeArgs) -> Result<StartPosition, Failure> {
    let Some(text) = &args.offset else {
        return Ok(if args.from_beginning {
            StartPosition::Earliest
        } else {
            StartPosition::Latest
        });
    };
    match text.to_ascii_lowercase().as_str() {
        "earliest" => Ok(StartPosition::Earliest),
        "latest" => Ok(StartPosition::Latest),
        number => match number.parse() {
            Ok(offset @ 0..) => Ok(StartPosition::At(Offset(offset))),
            _ => Err(Failure::new(format!(
                "The provided offset value '{text}' is incorrect. Valid values are 'earliest', \
                 'latest', or a non-negative long."
            ))),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_command_support::arguments::parse_args;

    /// The settings of a command line without `millrace consume --topic t`.
    fn settings(options: &str) -> Result<Settings, String> {
        let args: ConsumeArgs = parse_args(&format!("--topic t {options}"));
        let none = GivenProperties::default();
        let mut given = GivenProperties::default().with_arguments(&args.consumer_property);
        let group = group_id(args.group.as_deref(), &none, &given);
        group
            .and_then(|group| Settings::new(&args, group, &mut given, Timestamp(100_000)))
            .map_err(|failure| failure.message)
    }

    fn check_start(options: &str, start: StartPosition, out_of_range: Option<StartPosition>) {
        let settings = settings(options).unwrap();
        assert_eq!(
            (settings.start, settings.options.out_of_range),
            (start, out_of_range),
            "{options}"
        );
    }

    #[test]
    fn properties_say_where_reading_begins() {
        use StartPosition::{At, Earliest, Latest, Since};
        check_start("", Latest, Some(Latest));
        check_start("--from-beginning", Earliest, Some(Earliest));
        check_start("--consumer-property auto.offset.reset=earliest", Earliest, Some(Earliest));
        let since = Since(Timestamp(40_000));
        check_start("--command-property auto.offset.reset=by_duration:PT1M", since, Some(since));
        check_start("--partition 0 --offset 7", At(Offset(7)), Some(Latest));
        let none = "--partition 0 --offset 7 --consumer-property auto.offset.reset=none";
        check_start(none, At(Offset(7)), None);
    }

    #[test]
    fn a_group_may_be_named_in_several_places_if_it_is_the_same() {
        let group =
            |options| settings(options).map(|settings| settings.group.map(|member| member.group));
        let named = Ok(Some("g".to_owned()));
        assert_eq!(group("--consumer-property group.id=g"), named);
        assert_eq!(group("--group g --consumer-property group.id=g"), named);
        let refused = group("--group a --consumer-property group.id=b").unwrap_err();
        assert!(refused.ends_with("do not match. Detected group ids: 'a', 'b'"), "{refused}");
    }

    #[test]
    fn what_contradicts_itself_is_refused() {
        for (options, words) in [
            (
                "--from-beginning --consumer-property auto.offset.reset=latest",
                "Can't simultaneously",
            ),
            ("--consumer-property auto.offset.reset=bogus", "Invalid value bogus"),
            ("--consumer-property auto.offset.reset=none", "gives no offset to start from"),
            ("--offset 5", "The partition is required"),
            ("--partition 0 --consumer-property group.id=g", "cannot be specified together"),
            ("--partition 0 --offset -5", "The provided offset value '-5' is incorrect"),
        ] {
            let refused = settings(options).unwrap_err();
            assert!(refused.contains(words), "{options}: {refused}");
        }
    }
}
