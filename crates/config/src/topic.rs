//! The settings of one topic: its own, else those of the broker, else the table's.

mod tiers;

use std::borrow::Cow;
use std::collections::BTreeMap;

use millrace_metadata::internal_topics::{GUARDED_SETTINGS, is_guarded};

use crate::key::{FitsIn, Key};
pub use crate::keys::topic::*;
use crate::settings::{CLUSTER_WIDE, Settings, Source};
use crate::table::{Scope, property};
use crate::units::in_topics_unit;
pub use tiers::{TierLimits, tier_settings};

/// A topic's own values by name, in canonical form.
pub type TopicOverrides = BTreeMap<String, String>;

/// A topic's own values. An internal topic also has a safe value in place of each of the broker's that
/// would break it. Those cannot be refused: they are right for other topics, and may come from a file.
pub fn overrides<'a>(
    broker: &Settings,
    topic: &str,
    own: &'a TopicOverrides,
) -> Cow<'a, TopicOverrides> {
    let mut overrides = Cow::Borrowed(own);
    if !is_guarded(topic, own) {
        return overrides;
    }
    for setting in GUARDED_SETTINGS.iter().filter(|setting| !own.contains_key(setting.name)) {
        if value_by_name(broker, own, setting.name)
            .is_some_and(|inherited| !setting.allows(&inherited))
        {
            overrides.to_mut().insert(setting.name.to_owned(), setting.safe_value());
        }
    }
    overrides
}

/// The value of a topic's setting: its own, else what the broker has for it, else the table's.
pub fn value_by_name(broker: &Settings, own: &TopicOverrides, name: &str) -> Option<String> {
    if let Some(value) = own.get(name) {
        let row = property(Scope::Topic, name);
        let canonical = row.and_then(|row| row.check(Some(value)).ok());
        return canonical.or_else(|| Some(value.clone()));
    }
    if CLUSTER_WIDE.contains(&name) {
        return broker.cluster_value(name).map(str::to_owned);
    }
    let row = property(Scope::Topic, name)?;
    // The first synonym that was given, else the first that has a default.
    let synonyms = || row.synonyms.iter();
    let given = synonyms().filter_map(|name| Some((name, broker.given_by_name(name)?)));
    let defaults = synonyms().filter_map(|name| Some((name, broker.at(Source::Default, name)?)));
    let inherited = given.chain(defaults).next().map(|(name, value)| in_topics_unit(name, value));
    inherited.or_else(|| row.default.map(str::to_owned))
}

/// The value of a topic's setting, as a number or a boolean that fits its row.
pub fn get<T>(broker: &Settings, own: &TopicOverrides, key: Key<impl for<'a> FitsIn<'a, T>>) -> T {
    key.read(value_by_name(broker, own, key.name).as_deref())
}

/// The value of a topic's setting, as it is written; empty if it is null.
pub fn text<K>(broker: &Settings, own: &TopicOverrides, key: Key<K>) -> String {
    value_by_name(broker, own, key.name).unwrap_or_default()
}

/// Checks all values of a topic together, in the words of Kafka's `LogConfig`. Returns them in
/// canonical form.
///
/// # Errors
/// The message of INVALID_CONFIG.
pub fn check_topic(
    broker: &Settings,
    overrides: &BTreeMap<String, Option<String>>,
) -> Result<TopicOverrides, String> {
    let nulls = overrides.iter().filter(|(_, value)| value.is_none());
    let nulls: Vec<&str> = nulls.map(|(name, _)| name.as_str()).collect();
    if !nulls.is_empty() {
        return Err(format!("Null value not supported for topic configs: {}", nulls.join(",")));
    }
    let row = |name: &str| {
        property(Scope::Topic, name).ok_or_else(|| format!("Unknown topic config name: {name}"))
    };
    let mut canonical = TopicOverrides::new();
    for (name, value) in overrides {
        canonical.insert(name.clone(), row(name)?.check(value.as_deref())?);
    }
    check_together(broker, &canonical)?;
    tiers::check(broker, &canonical)?;
    for (name, value) in &canonical {
        row(name)?.check_effect("topic config", value)?;
    }
    Ok(canonical)
}

/// Refuses values that contradict each other.
fn check_together(broker: &Settings, own: &TopicOverrides) -> Result<(), String> {
    let shortest: i64 = get(broker, own, MIN_COMPACTION_LAG_MS);
    let longest: i64 = get(broker, own, MAX_COMPACTION_LAG_MS);
    if shortest > longest {
        return Err(format!(
            "conflict topic config setting min.compaction.lag.ms ({shortest}) > \
             max.compaction.lag.ms ({longest})"
        ));
    }
    let is_on = |key| get::<bool>(broker, own, key);
    let validates =
        is_on(CONFLUENT_KEY_SCHEMA_VALIDATION) || is_on(CONFLUENT_VALUE_SCHEMA_VALIDATION);
    if is_on(ERRORS_DEADLETTERQUEUE_GROUP_ENABLE) && (validates || is_on(MILLRACE_REGISTRY)) {
        let why = "Brokers write dead letters unchecked, so errors.deadletterqueue.group.enable=true \
                   goes neither with schema validation nor with millrace.registry.";
        return Err(why.to_owned());
    }
    if is_on(MILLRACE_SCHEMA_CONTENT_VALIDATION) && !validates {
        let why = "millrace.schema.content.validation=true checks nothing by itself; also set \
                   confluent.value.schema.validation=true or confluent.key.schema.validation=true.";
        return Err(why.to_owned());
    }
    let strategy = text(broker, own, CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY);
    if is_on(MILLRACE_SCHEMA_VALUE_PLAIN_JSON) && !strategy.ends_with("TopicNameStrategy") {
        let why = "Plain JSON has no record name, so millrace.schema.value.plain.json=true needs \
                   confluent.value.subject.name.strategy=TopicNameStrategy.";
        return Err(why.to_owned());
    }
    let flushes = [FLUSH_MESSAGES.name, FLUSH_MS.name];
    let flush =
        flushes.iter().find(|name| own.get(**name).is_some_and(|v| *v != i64::MAX.to_string()));
    let page_cache = own.get(MILLRACE_DURABILITY.name).map(String::as_str) == Some("page-cache");
    match flush {
        Some(name) if page_cache => Err(format!(
            "{name} asks for a flush to disk and millrace.durability=page-cache for none; set only \
             one of them."
        )),
        _ => Ok(()),
    }
}
