//! Which topic of the cluster takes the messages of an MQTT topic.

use std::sync::Arc;

/// The setting that lists the routes.
pub const ROUTES: &str = "millrace.gateway.mqtt.routes";

/// MQTT filters, each with its topic. The first match wins.
#[derive(Debug)]
pub struct Routes(Vec<(String, Arc<str>)>);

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

    /// The topic for the messages of the MQTT topic `name`.
    pub fn topic_of(&self, name: &str) -> Option<&Arc<str>> {
        self.0.iter().find(|(filter, _)| matches(filter, name)).map(|(_, topic)| topic)
    }
}

fn parse_route(entry: &str) -> Result<(String, Arc<str>), &'static str> {
    let (filter, topic) = entry.rsplit_once(':').ok_or("write FILTER:TOPIC")?;
    let filter = filter.trim();
    let topic = topic.trim();
    let last = filter.matches('/').count();
    let is_level = |(index, level): (usize, &str)| {
        level == "+" || (level == "#" && index == last) || !level.contains(['+', '#', '\0'])
    };
    if filter.is_empty() || !filter.split('/').enumerate().all(is_level) {
        return Err("write a filter in which + is a whole level, and # the whole last level");
    }
    let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    if matches!(topic, "" | "." | "..") || topic.len() > 249 || !topic.chars().all(is_legal) {
        return Err("name a topic of up to 249 letters, digits, dots, underscores and hyphens");
    }
    Ok((filter.to_owned(), topic.into()))
}

/// The rules of MQTT 5, section 4.7.
fn matches(filter: &str, name: &str) -> bool {
    if name.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let mut levels = name.split('/');
    for wanted in filter.split('/') {
        if wanted == "#" {
            return true;
        }
        if !levels.next().is_some_and(|level| wanted == "+" || wanted == level) {
            return false;
        }
    }
    levels.next().is_none()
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
            assert_eq!(routes.topic_of(name).map(|topic| &**topic), topic, "{name}");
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
