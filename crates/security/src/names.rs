//! Rules that turn the subject of a certificate, or a Kerberos principal, into a user's name.

mod java_regex;
pub(crate) mod kerberos;
pub(crate) mod ssl;

/// The flag at the end of a rule.
#[derive(Clone, Copy, Debug)]
enum Case {
    Keep,
    Lower,
    Upper,
}

impl Case {
    fn parse(flag: &str) -> Option<Case> {
        match flag {
            "" => Some(Case::Keep),
            "L" => Some(Case::Lower),
            "U" => Some(Case::Upper),
            _ => None,
        }
    }

    fn apply(self, name: String) -> String {
        match self {
            Case::Keep => name,
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        }
    }
}
