//! Topics by regular expression, as the stock tools take them.

use millrace_model::mqtt_topics::source_of_retained;
use regex::Regex;

use crate::failure::Failure;

/// A regular expression over whole topic names, in which a comma means "or" (Kafka class
/// `TopicFilter.IncludeList`).
#[derive(Debug)]
pub struct TopicFilter {
    regex: Regex,
    prefix: String,
}

impl TopicFilter {
    /// Reads an expression.
    pub fn new(text: &str) -> Result<TopicFilter, Failure> {
        let trimmed = text.trim().replace(',', "|").replace(' ', "");
        let trimmed = trimmed.trim_matches(['"', '\'']);
        let regex = Regex::new(&format!("^(?:{trimmed})$"));
        let refuse = |_| Failure::new(format!("{text} is an invalid regex."));
        Ok(TopicFilter { regex: regex.map_err(refuse)?, prefix: literal_prefix(trimmed) })
    }

    /// Whether the whole name of a topic matches the expression.
    pub fn matches(&self, topic: &str) -> bool {
        self.regex.is_match(topic)
    }

    /// A text with which all matching names begin, so that only a part of the topics is listed.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }
}

/// Whether a selection or an exclusion covers a topic. The copies of a topic's retained MQTT messages go with that topic.
pub fn covers(topic: &str, matches: impl Fn(&str) -> bool) -> bool {
    matches(topic) || source_of_retained(topic).is_some_and(matches)
}

fn literal_prefix(expression: &str) -> String {
    let mut prefix = String::new();
    let mut rest = if expression.contains(['|', ')']) { "" } else { expression }.chars();
    while let Some(next) = rest.next() {
        match next {
            'a'..='z' | 'A'..='Z' | '0'..='9' | '-' | '_' => prefix.push(next),
            '\\' if rest.next() == Some('.') => prefix.push('.'),
            '*' | '?' | '{' | '+' => {
                prefix.pop();
                break;
            }
            _ => break,
        }
    }
    prefix
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_excludes_no_match() {
        for (filter, prefix) in [
            ("orders", "orders"),
            ("device-1.*", "device-1"),
            ("a\\.b\\d", "a.b"),
            ("ab?", "a"),
            ("ab{0}", "a"),
            ("a,b", ""),
            ("(?i)a", ""),
            ("a)?(b", ""),
        ] {
            assert_eq!(TopicFilter::new(filter).unwrap().prefix(), prefix, "{filter}");
        }
    }

    #[test]
    fn names_are_matched_whole() {
        let check = |filter: &str, topic: &str, expected: bool| {
            let matched = TopicFilter::new(filter).unwrap().matches(topic);
            assert_eq!(matched, expected, "{filter} against {topic}");
        };
        check("orders", "orders", true);
        check("orders", "orders-2", false);
        check("order.*", "orders-2", true);
        check("a, b", "b", true);
        check("'a'", "a", true);
        assert!(TopicFilter::new("(").is_err());
    }
}
