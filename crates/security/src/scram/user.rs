//! The argument of `format --add-scram` (KIP-900).

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use millrace_model::Secret;

use super::{DEFAULT_ITERATIONS, SCRAM_ITERATIONS, ScramCredential, ScramHash, random_text};
use crate::SettingError;

const FORM: &str =
    "expected SCRAM-SHA-256=[name=NAME,password=PASSWORD], or the same with SCRAM-SHA-512";

/// A user that a cluster has from its first start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramUser {
    /// The name without `User:`.
    pub name: String,
    /// The mechanism that the credential is for.
    pub hash: ScramHash,
    /// What the cluster keeps of the password.
    pub credential: ScramCredential,
}

impl ScramUser {
    /// Reads `MECHANISM=[key=value,...]` with the keys `name`, `password` or `saltedpassword`,
    /// `salt` and `iterations`. Without a `salt`, one is made from `random`.
    ///
    /// # Errors
    /// If the argument is malformed. The error repeats no part of it.
    pub fn parse(argument: &str, random: &[u8]) -> Result<ScramUser, SettingError> {
        parse(argument, random).map_err(|problem| SettingError(problem.to_owned()))
    }
}

fn parse(argument: &str, random: &[u8]) -> Result<ScramUser, &'static str> {
    let (mechanism, list) = argument.trim().split_once("=[").ok_or(FORM)?;
    let hash = ScramHash::parse(mechanism).ok_or(FORM)?;
    let mut fields = list.strip_suffix(']').and_then(split_fields).ok_or(FORM)?;
    let name = fields.remove("name");
    let password = fields.remove("password");
    let salted = fields.remove("saltedpassword");
    let salt = fields.remove("salt");
    let iterations = fields.remove("iterations");
    if !fields.is_empty() {
        return Err(
            "unknown key; the keys are name, password, saltedpassword, salt and iterations",
        );
    }
    let name = name.filter(|name| !name.is_empty()).ok_or("name is missing")?;
    let iterations = iterations
        .map_or(Some(DEFAULT_ITERATIONS), |text| text.parse().ok())
        .filter(|count| SCRAM_ITERATIONS.contains(count))
        .ok_or("iterations must be a number from 4096 to 16384")?;
    let decode = |text: &str| STANDARD_PAD_INDIFFERENT.decode(text).ok().filter(|b| !b.is_empty());
    let salt = salt.map(|text| decode(text).ok_or("salt is not base64")).transpose()?;
    let credential = match (password, salted) {
        (Some(password), None) if !password.is_empty() => {
            let salt = salt.unwrap_or_else(|| random_text(random).into_bytes());
            ScramCredential::from_password(hash, &password.into(), &salt, iterations)
        }
        (None, Some(salted)) => {
            let salt = salt.ok_or("saltedpassword needs the salt that it was created with")?;
            let salted = decode(salted).filter(|bytes| bytes.len() == hash.output_len());
            let salted = Secret::new(salted.ok_or("saltedpassword is not one hash in base64")?);
            ScramCredential::from_salted_password(hash, salted.expose(), &salt, iterations)
        }
        _ => return Err("give either password or saltedpassword"),
    };
    Ok(ScramUser { name: name.to_owned(), hash, credential })
}

/// A value in double quotes may contain commas.
fn split_fields(mut list: &str) -> Option<BTreeMap<&str, &str>> {
    let mut fields = BTreeMap::new();
    while !list.is_empty() {
        let (key, rest) = list.split_once('=')?;
        let (value, rest) = match rest.strip_prefix('"') {
            Some(quoted) => {
                quoted.split_once("\",").or_else(|| Some((quoted.strip_suffix('"')?, "")))?
            }
            None => rest.split_once(',').unwrap_or((rest, "")),
        };
        fields.insert(key.trim(), value);
        list = rest;
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_and_its_salted_form_give_the_same_user() {
        let plain =
            r#"SCRAM-SHA-256=[name="al",password="a,b=c]",iterations=8192,salt="c2FsdA=="]"#;
        let salted = ScramHash::Sha256.salted_password(&"a,b=c]".into(), b"salt", 8192);
        let salted = STANDARD_PAD_INDIFFERENT.encode(salted.expose());
        let salted =
            format!("SCRAM-SHA-256=[name=al,salt=c2FsdA,saltedpassword={salted},iterations=8192]");
        let user = parse(plain, b"1").unwrap();
        assert_eq!((user.name.as_str(), user.credential.iterations), ("al", 8192));
        assert_eq!(user, parse(&salted, b"2").unwrap());
        let unsalted = "SCRAM-SHA-512=[name=al,password=x]";
        assert_ne!(parse(unsalted, b"1").unwrap(), parse(unsalted, b"2").unwrap());
    }

    #[test]
    fn mistakes_are_named() {
        assert_eq!(parse("SCRAM-SHA-1=[name=a,password=b]", b"1"), Err(FORM));
        for (list, expected) in [
            ("password=b", "name is missing"),
            ("name=a", "either password or"),
            ("name=a,password=", "either password or"),
            ("name=a,password=b,c", "expected SCRAM"),
            ("name=a,password=b,c=d", "unknown key"),
            ("name=a,password=b,iterations=4095", "from 4096"),
            ("name=a,password=b,iterations=16385", "from 4096"),
            ("name=a,saltedpassword=YQ==", "needs the salt"),
            ("name=a,saltedpassword=YQ==,salt=YQ==", "not one hash"),
        ] {
            let error = parse(&format!("SCRAM-SHA-256=[{list}]"), b"1").unwrap_err();
            assert!(error.contains(expected), "{list}: {error}");
        }
    }
}
