//! Which topic of the cluster takes the messages of an MQTT topic, and which of those messages are a device's own.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::mqtt_routes::{self, DROP, Placeholder, ROUTES, WrittenRoute, may_lack_comma};

use super::filter::{covers, matches, overlap};
use super::identity::Identity;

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

/// What permits a device to use some MQTT topics of one topic (MQTT-11). Later values ask for more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Basis {
    /// They are the device's own, so the route grants them.
    Own,
    /// Their route has no placeholder, so the user's permission on the topic decides.
    Login,
    /// Some belong to other devices. The permission must be explicit: a topic that is open to all users is not enough.
    Foreign,
}

/// MQTT filters, each with its topic. The first match wins.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Routes(Vec<Route>);

/// One filter with its topic.
#[derive(Debug, PartialEq, Eq)]
pub struct Route {
    written: String,
    /// The filter with `+` for each placeholder, since a route claims every value of that level.
    filter: String,
    /// Each placeholder, with the number of its level.
    placeholders: Vec<(usize, Placeholder)>,
    target: Target,
}

impl Route {
    fn new(WrittenRoute { filter, topic }: WrittenRoute<'_>) -> Route {
        let levels = filter.split('/').map(|level| Placeholder::of(level).map_or(level, |_| "+"));
        let numbered = filter.split('/').enumerate();
        Route {
            written: filter.to_owned(),
            filter: Vec::from_iter(levels).join("/"),
            placeholders: numbered
                .filter_map(|(number, level)| Some((number, Placeholder::of(level)?)))
                .collect(),
            target: topic.map_or(Target::Dropped, |topic| Target::Topic(topic.into())),
        }
    }

    fn leads_to(&self, topic: &str) -> bool {
        self.target.topic().is_some_and(|own| **own == *topic)
    }

    /// The basis for those MQTT topics of this route that match `wanted`.
    fn basis(&self, wanted: &str, identity: &Identity) -> Basis {
        let is_own = |(number, placeholder): &(usize, Placeholder)| {
            let name = identity.name(*placeholder);
            name.is_some() && wanted.split('/').nth(*number) == name
        };
        match self.placeholders.as_slice() {
            [] => Basis::Login,
            all if all.iter().all(is_own) => Basis::Own,
            _ => Basis::Foreign,
        }
    }
}

impl Routes {
    /// Reads the setting.
    ///
    /// # Errors
    /// A sentence for the operator.
    pub fn parse(text: &str) -> Result<Routes, String> {
        Ok(Routes(mqtt_routes::parse(text)?.into_iter().map(Route::new).collect()))
    }

    /// A sentence for each valid filter that looks like two routes without a comma.
    pub fn warnings(&self) -> Vec<String> {
        let doubtful = self.0.iter().filter(|route| may_lack_comma(&route.filter));
        let warning = |Route { written, .. }: &Route| {
            format!(
                "{ROUTES} has the filter \"{written}\"; if that is meant as two routes, put a comma between them."
            )
        };
        doubtful.map(warning).collect()
    }

    /// Logs how the setting was read, and warns of each route that an earlier one hides.
    pub fn log(&self) {
        self.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        for (index, route) in self.0.iter().enumerate() {
            let filter = &route.written;
            let topic = route.target.topic().map_or(DROP, |topic| &**topic);
            match self.0[..index].iter().find(|earlier| covers(&earlier.filter, &route.filter)) {
                None => tracing::info!(filter, topic, "the MQTT gateway has a route"),
                Some(earlier) => tracing::warn!(
                    filter,
                    topic,
                    earlier = earlier.written,
                    "an earlier MQTT route matches all messages of this one, which gets them only while \
                     the earlier route's topic is missing; if that is not intended, put it first"
                ),
            }
        }
    }

    /// Where the messages of the MQTT topic `name` go.
    pub fn target_of(&self, name: &str) -> &Target {
        let route = self.0.iter().find(|route| matches(&route.filter, name));
        route.map_or(&Target::NoRoute, |route| &route.target)
    }

    /// The topic of the next route that matches `name`, for the time in which the first is `missing`. A message never
    /// leaves or enters a topic with placeholders in this way.
    pub fn fallback_of(&self, name: &str, missing: &Arc<str>) -> Option<&Arc<str>> {
        let mut routes = self.0.iter().filter(|route| matches(&route.filter, name));
        let next = routes.find(|route| !route.leads_to(missing))?.target.topic()?;
        (!self.has_placeholders(missing) && !self.has_placeholders(next)).then_some(next)
    }

    /// The topic of each route that has one.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.iter().filter_map(|route| route.target.topic())
    }

    /// The topics that can have messages which match the filter `wanted`.
    pub fn topics_under(&self, wanted: &str) -> BTreeSet<Arc<str>> {
        self.under(wanted).filter_map(|route| route.target.topic().cloned()).collect()
    }

    /// Whether a route to `topic` has a placeholder.
    pub fn has_placeholders(&self, topic: &str) -> bool {
        self.0.iter().any(|route| !route.placeholders.is_empty() && route.leads_to(topic))
    }

    /// Whether any route has this placeholder.
    pub fn uses(&self, wanted: Placeholder) -> bool {
        self.0.iter().flat_map(|route| &route.placeholders).any(|(_, used)| *used == wanted)
    }

    /// The basis on which a device uses the messages of `topic` that match the filter or name `wanted`.
    pub fn basis(&self, wanted: &str, topic: &str, identity: &Identity) -> Basis {
        let routes = self.under(wanted).filter(|route| route.leads_to(topic));
        routes.map(|route| route.basis(wanted, identity)).max().unwrap_or(Basis::Foreign)
    }

    /// The routes that decide which messages `topic` has: its own, and the earlier ones that take some of theirs.
    pub fn deciding(&self, topic: &str) -> Vec<&Route> {
        let decides = |(index, route): &(usize, &Route)| {
            let mut own = self.0[*index..].iter().filter(|later| later.leads_to(topic));
            own.any(|later| overlap(&route.filter, &later.filter))
        };
        self.0.iter().enumerate().filter(decides).map(|(_, route)| route).collect()
    }

    /// The routes that can be the first match for an MQTT topic that matches `wanted`.
    fn under<'a>(&'a self, wanted: &'a str) -> impl Iterator<Item = &'a Route> {
        let last = self.0.iter().position(|route| covers(&route.filter, wanted));
        let reachable = &self.0[..last.map_or(self.0.len(), |last| last + 1)];
        reachable.iter().filter(move |route| overlap(&route.filter, wanted))
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::Principal;

    use super::*;

    #[test]
    fn a_device_owns_only_the_names_and_filters_with_its_name_at_each_placeholder() {
        let text = "m/+/secret:t,m/%u/#:t,c/%c/%u:t,c/%c3%a4:t,legacy/#:t,#:strays";
        let routes = Routes::parse(text).unwrap();
        let meter = Identity::new(&Principal::user("17"), Some("CN=hall"));
        for (wanted, basis) in [
            ("m/17", Basis::Own),
            ("m/17/power/+", Basis::Own),
            ("c/hall/17", Basis::Own),
            ("m/17/secret", Basis::Login),
            ("m/17/#", Basis::Login),
            ("legacy/17", Basis::Login),
            ("m/18/power", Basis::Foreign),
            ("m/170/power", Basis::Foreign),
            ("m/%u/power", Basis::Foreign),
            ("m/+/power", Basis::Foreign),
            ("m/#", Basis::Foreign),
            ("c/hall/+", Basis::Foreign),
            ("#", Basis::Foreign),
        ] {
            assert_eq!(routes.basis(wanted, "t", &meter), basis, "{wanted}");
        }
        for (user, wanted) in [("ANONYMOUS", "m/ANONYMOUS/a"), ("+", "m/+/a"), ("#", "m/#")] {
            let identity = Identity::new(&Principal::user(user), None);
            assert_eq!(routes.basis(wanted, "t", &identity), Basis::Foreign, "{user}");
        }
        assert_eq!(routes.target_of("m/18/power"), &Target::Topic("t".into()));
        assert_eq!(routes.fallback_of("m/18/power", &"t".into()), None);
    }

    #[test]
    fn a_new_route_concerns_only_the_topics_whose_messages_it_takes() {
        let old = Routes::parse("a/#:a,b/#:b").unwrap();
        let new = Routes::parse("a/x:x,a/#:a,b/#:b,#:strays").unwrap();
        assert_ne!(old.deciding("a"), new.deciding("a"));
        assert_eq!(old.deciding("b"), new.deciding("b"));
        assert_ne!(old.deciding("strays"), new.deciding("strays"));
    }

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
            assert_eq!((&*routes.0[0].filter, routes.warnings()), (filter, Vec::new()));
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
            "a/meter-%u:t",
            "a/%c.x:t",
            "a:millrace-mqtt-rejected",
        ] {
            let error = Routes::parse(&format!("good:t,{entry}")).unwrap_err();
            assert!(error.contains(&format!("\"{entry}\"")), "{error}");
        }
        assert!(Routes::parse(" ").unwrap_err().contains("is empty"));
    }
}
