//! `sasl.kerberos.principal.to.local.rules` (Kafka's `KerberosShortNamer`, KIP-203, KIP-309).

use super::Case;
use super::java_regex::{Pattern, Substitution};
use crate::error::shown;
use crate::{LoginError, SettingError};

const FORM: &str = "expected DEFAULT or RULE:[n:format](filter)s/pattern/replacement/ with an \
                    optional g, and /L or /U";

/// A list of rules. The first that applies to a principal gives the name.
#[derive(Clone, Debug)]
pub struct KerberosRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// The first component of a principal of the default realm.
    Default,
    Custom(Box<CustomRule>),
}

#[derive(Clone, Debug)]
struct CustomRule {
    components: usize,
    /// `$0` is the realm, `$1` and `$2` are the components.
    format: String,
    filter: Option<Pattern>,
    substitution: Option<Substitution>,
    replace_all: bool,
    case: Case,
}

impl KerberosRules {
    /// Reads rules with commas between them.
    ///
    /// # Errors
    /// With the number of the first rule that is malformed.
    pub fn parse(text: &str) -> Result<KerberosRules, SettingError> {
        let texts = text.split(',').map(str::trim).filter(|rule| !rule.is_empty());
        let rules = texts.zip(1..).map(|(rule, number)| match rule {
            "DEFAULT" => Ok(Rule::Default),
            _ => CustomRule::parse(rule)
                .map(|rule| Rule::Custom(Box::new(rule)))
                .map_err(|problem| SettingError(format!("rule {number}: {problem}"))),
        });
        rules.collect::<Result<_, _>>().map(KerberosRules)
    }

    /// The user's name for `name[/host]@REALM`. A name without a realm stays as it is.
    ///
    /// # Errors
    /// If no rule applies, or if the first that applies leaves a `/` or `@` in the name.
    pub fn apply(&self, principal: &str, default_realm: &str) -> Result<String, LoginError> {
        let refuse = |problem: &str| {
            LoginError::new(format!(
                "sasl.kerberos.principal.to.local.rules {problem} '{}'",
                shown(principal)
            ))
            .of_user(principal)
        };
        let Some((name, realm)) = principal.split_once('@') else {
            return Ok(principal.to_owned());
        };
        let parts: Vec<&str> = [realm].into_iter().chain(name.splitn(3, '/')).collect();
        if parts.len() > 3 || realm.contains(['/', '@']) {
            return Err(refuse("cannot take apart the principal"));
        }
        let name = self.0.iter().find_map(|rule| match rule {
            Rule::Default => (realm == default_realm).then(|| parts[1].to_owned()),
            Rule::Custom(rule) => rule.apply(&parts),
        });
        match name {
            None => Err(refuse("has no rule for")),
            Some(name) if name.is_empty() || name.contains(['/', '@']) => {
                Err(refuse("gives no simple name for"))
            }
            Some(name) => Ok(name),
        }
    }
}

impl Default for KerberosRules {
    fn default() -> KerberosRules {
        KerberosRules(vec![Rule::Default])
    }
}

impl CustomRule {
    fn parse(text: &str) -> Result<CustomRule, String> {
        let (head, mut rest) =
            text.strip_prefix("RULE:[").and_then(|rule| rule.split_once(']')).ok_or(FORM)?;
        let (components, format) = head.split_once(':').ok_or(FORM)?;
        let components = usize::from(components.parse::<u8>().map_err(|_| FORM)?);
        if fill(format, &vec![""; components + 1]).is_none() {
            return Err(format!("the format may use only $0 to ${components}"));
        }
        let mut filter = None;
        let mut substitution = None;
        let mut replace_all = false;
        if let Some(after) = rest.strip_prefix('(') {
            let (pattern, after) = after.split_once(')').ok_or(FORM)?;
            filter = Some(Pattern::new(pattern)?);
            rest = after;
        }
        if let Some(after) = rest.strip_prefix("s/") {
            let (pattern, after) = after.split_once('/').ok_or(FORM)?;
            let (replacement, after) = after.split_once('/').ok_or(FORM)?;
            substitution = Some(Substitution::new(pattern, replacement)?);
            replace_all = after.starts_with('g');
            rest = after.strip_prefix('g').unwrap_or(after);
        }
        let case = Case::parse(rest.strip_prefix('/').unwrap_or(rest)).ok_or(FORM)?;
        Ok(CustomRule {
            components,
            format: format.to_owned(),
            filter,
            substitution,
            replace_all,
            case,
        })
    }

    /// `parts` are the realm and then the components.
    fn apply(&self, parts: &[&str]) -> Option<String> {
        let base = fill(&self.format, parts).filter(|_| parts.len() == self.components + 1)?;
        if self.filter.as_ref().is_some_and(|filter| !filter.matches(&base)) {
            return None;
        }
        Some(self.case.apply(match &self.substitution {
            // An empty name refuses the login, where `None` would try the next rule.
            Some(substitution) => substitution.apply(&base, self.replace_all).unwrap_or_default(),
            None => base,
        }))
    }
}

/// Puts `parts[n]` in the place of each `$n`.
fn fill(format: &str, parts: &[&str]) -> Option<String> {
    let mut pieces = format.split('$');
    let mut filled = pieces.next()?.to_owned();
    for piece in pieces {
        let (index, text) = piece.split_at(piece.bytes().take_while(u8::is_ascii_digit).count());
        filled.extend([*parts.get(index.parse::<usize>().ok()?)?, text]);
    }
    Some(filled)
}
