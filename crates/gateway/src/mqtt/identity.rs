//! The names by which a route gives a device its own MQTT topics. Pure.

use millrace_model::Principal;
use millrace_model::mqtt_routes::Placeholder;

/// The names that a device has proved. One that is not a whole level of an MQTT topic is left out.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    user: Option<Box<str>>,
    common_name: Option<Box<str>>,
}

impl Identity {
    /// The identity of a login, and of the `subject` of a verified certificate in the form of RFC 2253.
    pub fn new(principal: &Principal, subject: Option<&str>) -> Identity {
        let is_level = |name: &&str| !name.is_empty() && !name.contains(['/', '+', '#']);
        let user = (!principal.is_anonymous()).then(|| principal.name());
        let common_name = subject.and_then(common_name_in);
        Identity {
            user: user.filter(is_level).map(Box::from),
            common_name: common_name.as_deref().filter(is_level).map(Box::from),
        }
    }

    /// The name that a placeholder stands for.
    pub fn name(&self, placeholder: Placeholder) -> Option<&str> {
        match placeholder {
            Placeholder::User => self.user.as_deref(),
            Placeholder::CommonName => self.common_name.as_deref(),
        }
    }
}

/// The common name of a subject that has exactly one. An escaped comma, as in `OU=x\,CN=17`, begins no attribute.
fn common_name_in(subject: &str) -> Option<String> {
    let mut attributes = vec![String::new()];
    let mut letters = subject.chars();
    while let Some(letter) = letters.next() {
        match letter {
            ',' | '+' => attributes.push(String::new()),
            '\\' => {
                // A byte in hexadecimal must not pass for the name that has those digits.
                let escaped = letters.next().filter(|next| !next.is_ascii_hexdigit());
                attributes.last_mut()?.push(escaped.unwrap_or('#'));
            }
            _ => attributes.last_mut()?.push(letter),
        }
    }
    let mut names = attributes.iter().filter_map(|attribute| attribute.strip_prefix("CN="));
    let first = names.next()?;
    names.next().is_none().then(|| first.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_common_name_that_is_a_whole_level_counts() {
        for (subject, name) in [
            ("CN=17,OU=meter", Some("17")),
            ("OU=meter+CN=17", Some("17")),
            (r"CN=Hall\, east,O=a", Some("Hall, east")),
            (r"OU=x\,CN=17", None),
            ("CN=17,CN=18", None),
            ("CN=17/a", None),
            (r"CN=\+", None),
            (r"CN=1\07", None),
            ("CN=", None),
        ] {
            let identity = Identity::new(&Principal::anonymous(), Some(subject));
            assert_eq!(identity.name(Placeholder::CommonName), name, "{subject}");
            assert_eq!(identity.name(Placeholder::User), None);
        }
    }
}
