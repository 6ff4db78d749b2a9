//! The changes that `--add-config`, `--add-config-file` and `--delete-config` ask for.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::units;
use millrace_host::properties;

use crate::admin::Given;

/// The options of `--alter`.
#[derive(Args, Debug)]
pub struct ChangeArgs {
    /// Settings to set. Square brackets enclose a value with commas
    #[arg(long, value_name = "K1=V1,K2=[V1,V2]")]
    add_config: Option<String>,
    /// A properties file with settings to set
    #[arg(long, value_name = "FILE")]
    add_config_file: Option<PathBuf>,
    /// Settings to delete
    #[arg(long, value_name = "K1,K2", value_delimiter = ',')]
    delete_config: Vec<String>,
}

/// What changes in one entity.
pub struct Changes {
    /// New values by name.
    pub set: BTreeMap<String, String>,
    /// The names of the settings to delete.
    pub delete: Vec<String>,
}

impl ChangeArgs {
    /// The options of `--alter`, each with whether it is given.
    pub fn given(&self) -> [Given; 3] {
        [
            ("add-config", self.add_config.is_some()),
            ("add-config-file", self.add_config_file.is_some()),
            ("delete-config", !self.delete_config.is_empty()),
        ]
    }

    /// Parses the options and reads the file.
    pub fn read(&self) -> Result<Changes, Failure> {
        refuse_if(
            self.given().iter().all(|(_, is_given)| !is_given),
            "At least one of --add-config, --add-config-file, or --delete-config must be specified \
             with --alter",
        )?;
        let set = match (&self.add_config, &self.add_config_file) {
            (Some(_), Some(_)) => {
                return Err(Failure::new(
                    "Only one of --add-config or --add-config-file must be specified",
                ));
            }
            (Some(list), None) => parse_list(list)?,
            (None, Some(file)) => {
                properties::read_file(file).map_err(|error| Failure::new(error.to_string()))?
            }
            (None, None) => BTreeMap::new(),
        };
        for key in set.keys() {
            let is_valid = key.chars().all(|c| c.is_ascii_alphanumeric() || "$._-".contains(c));
            refuse_if(!is_valid, format!("Invalid character found for config key: {key}"))?;
        }
        let delete = self.delete_config.iter().filter(|key| !key.is_empty());
        Ok(Changes { set, delete: delete.map(|key| key.trim().to_owned()).collect() })
    }
}

impl Changes {
    /// The deletions, which have no value, and then the new values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let set = self.set.iter().map(|(key, value)| (key.as_str(), Some(value.as_str())));
        self.delete.iter().map(|key| (key.as_str(), None)).chain(set)
    }
}

/// Reads the list of `--add-config`. As in Kafka, a value loses all its brackets.
fn parse_list(list: &str) -> Result<BTreeMap<String, String>, Failure> {
    let parse = |pair| match split_outside_brackets(pair, '=')[..] {
        [key, value] => {
            let value = value.replace(['[', ']'], "").trim().to_owned();
            Ok((key.trim().to_owned(), units::plain_setting(key, &value).unwrap_or(value)))
        }
        _ => Err(Failure::new(
            "requirement failed: Invalid entity config: all configs to be added must be in the \
             format \"key=val\" or  \"key=[val1,val2]\" to group values which contain commas.",
        )),
    };
    split_outside_brackets(list.trim_end_matches(','), ',').into_iter().map(parse).collect()
}

/// Splits `text` at each separator outside brackets. A separator is inside brackets if the next
/// bracket after it closes.
fn split_outside_brackets(text: &str, separator: char) -> Vec<&str> {
    let mut is_inside = false;
    let mut parts = Vec::from_iter(text.rsplit(|c| {
        is_inside = c == ']' || (is_inside && c != '[');
        c == separator && !is_inside
    }));
    parts.reverse();
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_protect_commas_and_equals_signs() {
        let parsed = parse_list("a = 1,b=[x=1, y],c=,d=[],").unwrap();
        assert_eq!(format!("{parsed:?}"), r#"{"a": "1", "b": "x=1, y", "c": "", "d": ""}"#);
        for wrong in ["", "a", "a=x,y", "a=b=c", "a=1,,b=2", "a=x]"] {
            assert!(parse_list(wrong).is_err(), "{wrong}");
        }
    }
}
