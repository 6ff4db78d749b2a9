//! Settings as DescribeConfigs and CreateTopics answer them: the value that holds, its source and
//! the values it overrides (Kafka classes `ConfigHelper`, `DynamicBrokerConfig`).

use millrace_host::properties::Properties;

use crate::names::row_of;
use crate::rules::needs_restart;
use crate::settings::{CLUSTER_WIDE, Settings, Source};
use crate::table::{Property, Scope, Update, properties, property};
use crate::topic;

/// The value of a setting in one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The name that the setting has in the source.
    pub name: String,
    /// The value in the source; `None` if it is sensitive.
    pub value: Option<String>,
    /// The source that has the value.
    pub source: Source,
}

/// One setting in an answer.
#[derive(Clone, Debug)]
pub struct Described {
    /// The name of the setting.
    pub name: String,
    /// The value that holds; `None` if it is null or sensitive.
    pub value: Option<String>,
    /// Whether the setting can only change by a restart.
    pub read_only: bool,
    /// Where the value comes from.
    pub source: Source,
    /// Whether the value is a secret.
    pub sensitive: bool,
    /// All places that have a value. The first one holds.
    pub synonyms: Vec<Synonym>,
    /// The number of the setting's type; 0 if the type is unknown.
    pub kind: i8,
    /// What the setting means, in one sentence.
    pub documentation: &'static str,
}

/// All settings of a topic.
pub fn topic(broker: &Settings, own: &Properties) -> Vec<Described> {
    let rows = properties(Scope::Topic).filter(|row| !row.internal || own.contains_key(row.name));
    // Tools would copy the restore time to other topics, or report it as a difference.
    let rows = rows.filter(|row| row.name != topic::MILLRACE_RESTORE_TIME_MS.name);
    let describe = |row: &Property| {
        // Kafka leaves out the values that come before the first one of the nearest synonym.
        let inherited = broker_synonyms(broker, &row.synonyms).into_iter();
        let inherited = inherited.skip_while(|synonym| synonym.name != row.synonyms[0]);
        let synonyms = own_value(row, own, Source::Topic).into_iter().chain(inherited);
        Described { value: topic::value_by_name(broker, own, row.name), ..described(row, synonyms) }
    };
    rows.map(describe).collect()
}

/// All settings of a group.
pub fn group(broker: &Settings, own: &Properties) -> Vec<Described> {
    let describe = |row: &Property| {
        let inherited = row.synonyms.iter().flat_map(|name| broker_synonyms(broker, &[name]));
        described(row, own_value(row, own, Source::Group).into_iter().chain(inherited))
    };
    // A group that uses no setting of Millrace looks as it does in Kafka.
    let is_shown =
        |row: &&Property| !row.name.starts_with("millrace.") || own.contains_key(row.name);
    properties(Scope::Group).filter(is_shown).map(describe).collect()
}

/// All settings of a client metrics subscription.
pub fn client_metrics(own: &Properties) -> Vec<Described> {
    let rows = properties(Scope::ClientMetrics);
    rows.map(|row| described(row, own_value(row, own, Source::ClientMetrics))).collect()
}

/// All settings of this broker.
pub fn broker(settings: &Settings) -> Vec<Described> {
    let rows = properties(Scope::Broker).filter(|row| {
        settings.given_by_name(row.name).is_some()
            || (!row.internal && row.update != Update::DynamicOnly)
    });
    let known = rows.map(|row| {
        let mut synonyms = broker_synonyms(settings, &[row.name]);
        if row.update == Update::DynamicOnly || row.of_plugin {
            // Kafka's table of static settings has neither these properties nor their defaults.
            synonyms.retain(|synonym| synonym.source != Source::Default);
        }
        let mut entry = described(row, synonyms);
        if CLUSTER_WIDE.contains(&row.name) {
            entry.value = settings.cluster_value(row.name).map(str::to_owned);
        }
        entry
    });
    let others =
        settings.names().into_iter().filter(|name| property(Scope::Broker, name).is_none());
    known.chain(others.map(|name| without_row(settings, name))).collect()
}

/// The settings that the cluster has for all brokers.
pub fn all_brokers(set: &Properties) -> Vec<Described> {
    let settings = Settings::default().with_dynamic(set, &Properties::new());
    let describe = |(name, value): (&String, &String)| {
        let own = Synonym {
            name: name.clone(),
            value: Some(value.clone()),
            source: Source::DynamicDefault,
        };
        match row_of(name) {
            Some(row) => Described { name: name.clone(), ..described(row, [own]) },
            None => without_row(&settings, name),
        }
    };
    set.iter().map(describe).collect()
}

/// A setting whose value is that of the first synonym, else the default.
fn described(row: &Property, synonyms: impl IntoIterator<Item = Synonym>) -> Described {
    let synonyms = Vec::from_iter(synonyms);
    let first = synonyms.first();
    hide_secret(Described {
        name: row.name.to_owned(),
        value: first.map_or(row.default, |first| first.value.as_deref()).map(str::to_owned),
        read_only: row.scope == Scope::Broker && row.update == Update::ReadOnly,
        source: first.map_or(Source::Default, |first| first.source),
        sensitive: row.is_sensitive(),
        synonyms,
        kind: if row.of_plugin { 0 } else { row.kind as i8 },
        documentation: row.documentation,
    })
}

/// A setting that has no row of its own: it is for one listener, or unknown, and may be a secret.
fn without_row(settings: &Settings, name: &str) -> Described {
    let row = row_of(name);
    let mut synonyms = broker_synonyms(settings, &[name]);
    synonyms.extend(broker_synonyms(settings, row.map(|row| row.name).as_slice()));
    hide_secret(Described {
        name: name.to_owned(),
        value: synonyms.first().and_then(|first| first.value.clone()),
        read_only: row.is_none_or(|row| needs_restart(name, row)),
        source: synonyms.first().map_or(Source::Static, |first| first.source),
        sensitive: row.is_none_or(Property::is_sensitive),
        synonyms,
        kind: row.map_or(0, |row| row.kind as i8),
        documentation: row.map_or("", |row| row.documentation),
    })
}

fn hide_secret(mut entry: Described) -> Described {
    if entry.sensitive {
        entry.value = None;
        entry.synonyms.iter_mut().for_each(|synonym| synonym.value = None);
    }
    entry
}

fn own_value(row: &Property, own: &Properties, source: Source) -> Option<Synonym> {
    Some(Synonym { name: row.name.to_owned(), value: Some(own.get(row.name)?.clone()), source })
}

/// The broker's values for `names`, ordered by source and then like `names`.
fn broker_synonyms(settings: &Settings, names: &[&str]) -> Vec<Synonym> {
    let mut found = Vec::new();
    for source in [Source::DynamicBroker, Source::DynamicDefault, Source::Static, Source::Default] {
        for &name in names {
            // The static value of a cluster-wide setting has no effect, so it must not come first.
            let is_hidden = source == Source::Static
                && CLUSTER_WIDE.contains(&name)
                && settings.at(Source::DynamicDefault, name).is_none();
            if let Some(value) = settings.at(source, name).filter(|_| !is_hidden) {
                found.push(Synonym {
                    name: name.to_owned(),
                    value: Some(value.to_owned()),
                    source,
                });
            }
        }
    }
    found
}
