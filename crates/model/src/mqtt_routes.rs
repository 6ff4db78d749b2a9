//! The syntax of the setting with the routes of the MQTT gateway. The controller checks changes by it too.

use crate::mqtt_topics::source_of_retained;
use crate::topic_names::is_fixed_own_topic;

/// The setting that lists the routes.
pub const ROUTES: &str = "millrace.gateway.mqtt.routes";

/// Stands in a route in place of a topic, which cannot have this name.
pub const DROP: &str = "!drop";

/// One route, as it is written.
#[derive(Clone, Copy, Debug)]
pub struct WrittenRoute<'a> {
    /// The MQTT filter, in which a whole level may be a [`Placeholder`].
    pub filter: &'a str,
    /// The topic; `None` for [`DROP`].
    pub topic: Option<&'a str>,
}

/// A level of a filter that stands for a name of the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placeholder {
    /// `%u`: the authenticated user.
    User,
    /// `%c`: the common name of the client certificate.
    CommonName,
}

impl Placeholder {
    /// The placeholder that a level is, if any.
    pub fn of(level: &str) -> Option<Placeholder> {
        match level {
            "%u" => Some(Placeholder::User),
            "%c" => Some(Placeholder::CommonName),
            _ => None,
        }
    }
}

/// Reads `FILTER:TOPIC,FILTER:TOPIC`. A filter may hold colons, since a topic cannot.
///
/// # Errors
/// A sentence for the operator.
pub fn parse(text: &str) -> Result<Vec<WrittenRoute<'_>>, String> {
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let routes = entries.map(|entry| {
        parse_route(entry).map_err(|advice| format!("{ROUTES} has \"{entry}\"; {advice}."))
    });
    let routes = routes.collect::<Result<Vec<_>, _>>()?;
    if routes.is_empty() {
        return Err(format!("{ROUTES} is empty; name a route, such as sensors/#:readings."));
    }
    Ok(routes)
}

fn parse_route(entry: &str) -> Result<WrittenRoute<'_>, &'static str> {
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
    if filter.split('/').any(has_inner_placeholder) {
        return Err("write %u or %c as a whole level, as in meters/%u/#");
    }
    if topic == DROP {
        return Ok(WrittenRoute { filter, topic: None });
    }
    if matches!(topic, "" | "." | "..") || topic.len() > 249 || !topic.chars().all(is_legal) {
        return Err("name a topic of up to 249 letters, digits, dots, underscores and hyphens");
    }
    if is_fixed_own_topic(topic) || source_of_retained(topic).is_some() {
        return Err("name a topic of your own, because Millrace itself writes to this one");
    }
    Ok(WrittenRoute { filter, topic: Some(topic) })
}

/// Whether `level` is like `meter-%u`. The escapes of a URL, such as `%c3`, are ordinary text.
fn has_inner_placeholder(level: &str) -> bool {
    let is_escape = |rest: &str| rest.starts_with(|letter: char| letter.is_ascii_hexdigit());
    Placeholder::of(level).is_none()
        && (level.contains("%u") || level.split("%c").skip(1).any(|rest| !is_escape(rest)))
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
pub fn may_lack_comma(filter: &str) -> bool {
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
