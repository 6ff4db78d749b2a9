//! Which topic of the cluster takes the messages of an MQTT topic.

use std::collections::BTreeSet;
use std::sync::Arc;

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
    /// The message is above the packet limit, so its payload was not kept.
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

    /// Logs how the setting was read, and warns of each route that an earlier one hides.
    pub fn log(&self) {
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
    if hides_route(filter) {
        return Err("put a comma between two routes, or write + for a level that has this colon");
    }
    let last = filter.matches('/').count();
    let is_level = |(index, level): (usize, &str)| {
        level == "+" || (level == "#" && index == last) || !level.contains(['+', '#', '\0'])
    };
    if filter.is_empty() || !filter.split('/').enumerate().all(is_level) {
        return Err("write a filter in which + is a whole level, and # the whole last level");
    }
    if topic == DROP {
        return Ok((filter.to_owned(), Target::Dropped));
    }
    if matches!(topic, "" | "." | "..") || topic.len() > 249 || !topic.chars().all(is_legal) {
        return Err("name a topic of up to 249 letters, digits, dots, underscores and hyphens");
    }
    Ok((filter.to_owned(), Target::Topic(topic.into())))
}

/// Whether a colon in `filter` seems to end another route. One sign is a topic and a wrong separator
/// after it, as in `a:one;b`. The other is a level like `power:readingslamps` after a wildcard and
/// before further levels, which is what two lines without a comma become. A MAC address or a URN has
/// several colons in its level.
fn hides_route(filter: &str) -> bool {
    let has_separator = filter.split(':').skip(1).any(|rest| {
        let topic = rest.trim_start().trim_start_matches('!');
        let after = topic.trim_start_matches(is_legal);
        after.len() < topic.len()
            && after.starts_with(|letter: char| letter.is_whitespace() || ";|".contains(letter))
    });
    let (inner, _) = filter.rsplit_once('/').unwrap_or_default();
    let mut after_wildcard = inner.split('/').skip_while(|level| !level.starts_with(['+', '#']));
    has_separator || after_wildcard.any(|level| level.matches(':').count() == 1)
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
            for separator in [";", "; ", " ", "\t", "|", ""] {
                let error = Routes::parse(&format!("{first}{separator}lamps/+/state:devices"));
                assert!(error.unwrap_err().contains("put a comma"), "{first}{separator}");
            }
        }
        for filter in ["+/aa:bb:cc/#", "urn:dev:7/+/state", "site:7/#", "+/in:1", "room: hall/a b"]
        {
            assert_eq!(Routes::parse(&format!("{filter} : t")).unwrap().0[0].0, filter);
        }
    }

    #[test]
    fn a_bad_route_is_named() {
        for entry in ["a", ":t", "a:", "a/#/b:t", "a#:t", "+a:t", "a:b/c", "a:.."] {
            let error = Routes::parse(&format!("good:t,{entry}")).unwrap_err();
            assert!(error.contains(&format!("\"{entry}\"")), "{error}");
        }
        assert!(Routes::parse(" ").unwrap_err().contains("is empty"));
    }
}
