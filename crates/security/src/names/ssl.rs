//! `ssl.principal.mapping.rules` (KIP-371, Kafka's `SslPrincipalMapper`).

use super::Case;
use super::java_regex::Substitution;
use crate::SettingError;

const FORM: &str = "expected DEFAULT or RULE:pattern/replacement/ with an optional L or U";

/// A list of rules. The first whose pattern matches the whole subject gives the name.
#[derive(Clone, Debug)]
pub struct SslRules(Vec<Rule>);

#[derive(Clone, Debug)]
struct Rule {
    text: String,
    /// `None` for `DEFAULT`, which keeps the subject.
    change: Option<(Substitution, Case)>,
}

impl SslRules {
    /// Reads rules with commas between them. A comma within a pattern needs no escape.
    ///
    /// # Errors
    /// With the number of the first rule that is malformed.
    pub fn parse(mut text: &str) -> Result<SslRules, SettingError> {
        let mut rules = Vec::new();
        loop {
            text = text.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
            if text.is_empty() {
                return Ok(SslRules(rules));
            }
            let rule = Rule::first_of(text)
                .map_err(|problem| SettingError(format!("rule {}: {problem}", rules.len() + 1)))?;
            text = &text[rule.text.len()..];
            rules.push(rule);
        }
    }

    /// The user's name for a subject in the form of RFC 2253. `None` refuses the certificate.
    pub fn apply(&self, distinguished_name: &str) -> Option<String> {
        self.explain(distinguished_name).map(|(name, _)| name)
    }

    /// Like [`SslRules::apply`], with the text of the rule that gave the name.
    pub fn explain(&self, subject: &str) -> Option<(String, &str)> {
        let rule = self.0.iter().find(|rule| {
            rule.change.as_ref().is_none_or(|(change, _)| change.pattern.matches(subject))
        })?;
        let name = match &rule.change {
            Some((substitution, case)) => case.apply(substitution.apply(subject, true)?),
            None => subject.to_owned(),
        };
        Some((name, &rule.text))
    }
}

impl Default for SslRules {
    fn default() -> SslRules {
        SslRules(vec![Rule { text: "DEFAULT".to_owned(), change: None }])
    }
}

impl Rule {
    fn first_of(text: &str) -> Result<Rule, String> {
        if before_comma(text) == "DEFAULT" {
            return Ok(Rule { text: "DEFAULT".to_owned(), change: None });
        }
        let (pattern, rest) = text.strip_prefix("RULE:").and_then(split_at_slash).ok_or(FORM)?;
        let (replacement, rest) = split_at_slash(rest).ok_or(FORM)?;
        let flag = before_comma(rest);
        let change = (Substitution::new(pattern, replacement)?, Case::parse(flag).ok_or(FORM)?);
        Ok(Rule { text: format!("RULE:{pattern}/{replacement}/{flag}"), change: Some(change) })
    }
}

fn before_comma(text: &str) -> &str {
    text.split(',').next().unwrap_or(text).trim_end()
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut escaped = false;
    text.split_once(|character| {
        let found = character == '/' && !escaped;
        escaped = character == '\\' && !escaped;
        found
    })
}
