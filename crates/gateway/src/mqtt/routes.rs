//! Which topic of the cluster takes the messages of an MQTT topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::mqtt_topics::{REJECTED, source_of_retained};

use super::filter::{covers, matches, overlap};

/// The setting that lists the routes.
pub const ROUTES: &str = "millrace.gateway.mqtt.routes";

/// Stands in a route in place of a topic, which cannot have this name.
const DROP: &str = "!drop";

/// Where a message goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    Topic(Arc<str>),
    /// The operator does not want the message.
    Dropped,
    NoRoute,
    /// The message is above the packet limit, or has too many user properties.
    Oversized,
}

impl Target {
    /// The topic, if the message is written.
    pub fn topic(&self) -> Option<&Arc<str>> {
        match self {
            Target::Topic(topic) => Some(topic),
            Target::Dropped | Target::NoRoute | Target::Oversized => None,
        }
    }
}

/// MQTT filters, each with its topic. The first match wins.
#[derive(Debug)]
pub struct Routes(Vec<(String, Target)>);

impl Routes {
    /// Reads `FILTER:TOPIC,FILTER:TOPIC`. A filter may hold colons, since a topic cannot.
    ///
    /// # Errors
    /// A sentence for the operator.
    pub fn parse(text: &str) -> Result<Routes, String> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let routes = entries.map(|entry| {
            parse_route(entry).map_err(|advice| format!("{ROUTES} has \"{entry}\"; {advice}."))
        });
        let routes = routes.collect::<Result<Vec<_>, _>>()?;
        if routes.is_empty() {
            return Err(format!("{ROUTES} is empty; name a route, such as sensors/#:readings."));
        }
        Ok(Routes(routes))
    }

    /// A sentence for each valid filter that looks like two routes without a comma.
    pub fn warnings(&self) -> Vec<String> {
        let doubtful = self.0.iter().filter(|(filter, _)| may_lack_comma(filter));
        let warning = |(filter, _): &(String, Target)| {
            format!(
                "{ROUTES} has the filter \"{filter}\"; if that is meant as two routes, put a comma between them."
            )
        };
        doubtful.map(warning).collect()
    }

    /// Logs how the setting was read, and warns of each route that an earlier one hides.
    pub fn log(&self) {
        self.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        for (index, (filter, target)) in self.0.iter().enumerate() {
            let topic = target.topic().map_or(DROP, |topic| &**topic);
            match self.0[..index].iter().find(|(earlier, _)| covers(earlier, filter)) {
                None => tracing::info!(filter, topic, "the MQTT gateway has a route"),
                Some((earlier, _)) => tracing::warn!(
                    filter,
                    topic,
                    earlier,
                    "an earlier MQTT route matches all messages of this one, which gets them only while \
                     the earlier route's topic is missing; if that is not intended, put it first"
                ),
            }
        }
    }

    /// Where the messages of the MQTT topic `name` go.
    pub fn target_of(&self, name: &str) -> &Target {
        let route = self.0.iter().find(|(filter, _)| matches(filter, name));
        route.map_or(&Target::NoRoute, |(_, target)| target)
    }

    /// The topic of the next route that matches `name`, for the time in which the first is `missing`.
    pub fn fallback_of(&self, name: &str, missing: &Arc<str>) -> Option<&Arc<str>> {
        let mut routes = self.0.iter().filter(|(filter, _)| matches(filter, name));
        routes.find(|(_, target)| target.topic() != Some(missing))?.1.topic()
    }

    /// The topic of each route that has one.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.iter().filter_map(|(_, target)| target.topic())
    }

    /// The topics that can have messages which match the filter `wanted`.
    pub fn topics_under(&self, wanted: &str) -> BTreeSet<Arc<str>> {
        let mut topics = BTreeSet::new();
        for (filter, target) in self.0.iter().filter(|(filter, _)| overlap(filter, wanted)) {
            topics.extend(target.topic().cloned());
            if covers(filter, wanted) {
                break;
            }
        }
        topics
    }
}

fn parse_route(entry: &str) -> Result<(String, Target), &'static str> {
    let (filter, topic) = entry.rsplit_once(':').ok_or("write FILTER:TOPIC")?;
    let filter = filter.trim();
    let topic = topic.trim();
    if has_wrong_separator(filter) {
        return Err("put a comma between two routes, or write + for a level that has this colon");
    }
    let last = filter.matches('/').count();
    let is_level = |(index, level): (usize, &str)| {
        level == "+" || (level == "#" && index == last) || !level.contains(['+', '#', '\0'])
    };
    if filter.is_empty() || !filter.split('/').enumerate().all(is_level) {
        return Err("write a filter in which + is a whole level, and # the whole last level, \
                    and put a comma between two routes");
    }
    if topic == DROP {
        return Ok((filter.to_owned(), Target::Dropped));
    }
    if matches!(topic, "" | "." | "..") || topic.len() > 249 || !topic.chars().all(is_legal) {
        return Err("name a topic of up to 249 letters, digits, dots, underscores and hyphens");
    }
    if topic == REJECTED || source_of_retained(topic).is_some() {
        return Err("name a topic of your own, because the gateway itself writes to this one");
    }
    Ok((filter.to_owned(), Target::Topic(topic.into())))
}

/// Whether `filter` has a colon, a topic and a wrong separator, as `a:one;b` does.
fn has_wrong_separator(filter: &str) -> bool {
    filter.split(':').skip(1).any(|rest| {
        let topic = rest.trim_start().trim_start_matches('!');
        let after = topic.trim_start_matches(is_legal);
        after.len() < topic.len()
            && after.starts_with(|letter: char| letter.is_whitespace() || ";|".contains(letter))
    })
}

/// Whether `filter` has a level like `power:readingslamps` after a wildcard and before further levels.
/// Two lines without a comma become that, but so does `+/site:lima/#`. A MAC address or a URN has
/// several colons in its level.
fn may_lack_comma(filter: &str) -> bool {
    let (inner, _) = filter.rsplit_once('/').unwrap_or_default();
    let after_wildcard = inner.split('/').skip_while(|level| *level != "+");
    after_wildcard.filter_map(|level| level.split_once(':')).any(|(_, rest)| {
        !rest.contains(':')
            && rest.starts_with(|letter: char| letter.is_alphabetic() || letter == '!')
    })
}

/// Whether the name of a topic may have this letter.
fn is_legal(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "._-".contains(letter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_filter_names_the_topic() {
        let routes = Routes::parse("a/+/c:one, a/#:two,x:y:three,$SYS/#:four,+:five,").unwrap();
        for (name, topic) in [
            ("a/b/c", Some("one")),
            ("a//c", Some("one")),
            ("a/b/c/d", Some("two")),
            ("a", Some("two")),
            ("x:y", Some("three")),
            ("$SYS/load", Some("four")),
            ("ab", Some("five")),
            ("$other", None),
            ("b/", None),
        ] {
            assert_eq!(routes.target_of(name).topic().map(|topic| &**topic), topic, "{name}");
        }
    }

    #[test]
    fn a_wrong_separator_is_refused_and_an_ordinary_colon_is_not() {
        for first in ["meters/+/power:readings", "meters/#:readings", "meters/+/noise:!drop"] {
            for separator in [";", "; ", " ", "\t", "|"] {
                let error = Routes::parse(&format!("{first}{separator}lamps/+/state:devices"));
                assert!(error.unwrap_err().contains("put a comma"), "{first}{separator}");
            }
        }
        for filter in
            ["+/aa:bb:cc/#", "urn:dev:7/+/state", "+/site:7/#", "+/in:1", "room: hall/a b"]
        {
            let routes = Routes::parse(&format!("{filter} : t")).unwrap();
            assert_eq!((&*routes.0[0].0, routes.warnings()), (filter, Vec::new()));
        }
    }

    #[test]
    fn a_missing_comma_is_refused_or_gets_a_warning_if_the_filter_is_valid() {
        let error = Routes::parse("meters/#:readingslamps/+/state:devices").unwrap_err();
        assert!(error.contains("put a comma"), "{error}");
        for filter in
            ["meters/+/power:readingslamps/+/state", "+/noise:!droplamps/#", "+/site:lima/#"]
        {
            let warnings = Routes::parse(&format!("{filter}:devices")).unwrap().warnings();
            assert!(warnings[0].contains("put a comma"), "{filter}");
        }
    }

    #[test]
    fn a_bad_route_is_named() {
        for entry in [
            "a",
            ":t",
            "a:",
            "a/#/b:t",
            "a#:t",
            "+a:t",
            "a:b/c",
            "a:..",
            "a:millrace-mqtt-rejected",
        ] {
            let error = Routes::parse(&format!("good:t,{entry}")).unwrap_err();
            assert!(error.contains(&format!("\"{entry}\"")), "{error}");
        }
        assert!(Routes::parse(" ").unwrap_err().contains("is empty"));
    }
}
