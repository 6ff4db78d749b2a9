//! The routes of the REST interface, and the right that each needs (SCHEMA-15).

use std::fmt::Display;

use millrace_model::Operation;
use percent_encoding::percent_decode_str;
use serde_json::json;

use crate::limits::MAX_PATH_BYTES;
use crate::refusal::{Code, Result};
use crate::subject::Subject;

/// A method, a path and a query that the registry knows.
#[derive(Clone, Debug)]
pub struct Route {
    pub(crate) verb: Verb,
    /// The subject of the path. If it has none, this has only the context of the path.
    pub(crate) subject: Subject,
    /// The version, id, GUID or context of the path; else empty.
    pub(crate) item: String,
    query: Vec<(String, String)>,
}

/// The right that a broker checks before it asks the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// None, or one that depends on the state.
    Nothing,
    /// An operation on this topic.
    Topic(Operation, &'a str),
    /// An operation on the cluster.
    Cluster(Operation),
}

/// What a call does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Probe,
    Status,
    LegacyConflicts,
    ClusterId,
    Release,
    Types,
    Schemas,
    ById,
    TextById,
    SubjectsOfId,
    VersionsOfId,
    ByGuid,
    IdsOfGuid,
    Subjects,
    LookUp,
    DeleteSubject,
    ByMetadata,
    Versions,
    Register,
    Version,
    TextOfVersion,
    Referrers,
    DeleteVersion,
    Check,
    Config,
    SetConfig,
    DeleteConfig,
    Mode,
    SetMode,
    DeleteMode,
    Contexts,
    DeleteContext,
    Associations,
}

/// Method, path and verb. In a path, `S` stands for the subject and `*` for the item.
const ROUTES: &[(&str, &str, Verb)] = &[
    ("GET", "", Verb::Probe),
    ("POST", "", Verb::Probe),
    ("GET", "v1/status", Verb::Status),
    ("GET", "v1/conflicts", Verb::LegacyConflicts),
    ("GET", "v1/metadata/id", Verb::ClusterId),
    ("GET", "v1/metadata/version", Verb::Release),
    ("GET", "schemas", Verb::Schemas),
    ("GET", "schemas/types", Verb::Types),
    ("GET", "schemas/ids/*", Verb::ById),
    ("GET", "schemas/ids/*/schema", Verb::TextById),
    ("GET", "schemas/ids/*/subjects", Verb::SubjectsOfId),
    ("GET", "schemas/ids/*/versions", Verb::VersionsOfId),
    ("GET", "schemas/guids/*", Verb::ByGuid),
    ("GET", "schemas/guids/*/ids", Verb::IdsOfGuid),
    ("GET", "subjects", Verb::Subjects),
    ("POST", "subjects/S", Verb::LookUp),
    ("DELETE", "subjects/S", Verb::DeleteSubject),
    ("GET", "subjects/S/metadata", Verb::ByMetadata),
    ("GET", "subjects/S/versions", Verb::Versions),
    ("POST", "subjects/S/versions", Verb::Register),
    ("GET", "subjects/S/versions/*", Verb::Version),
    ("DELETE", "subjects/S/versions/*", Verb::DeleteVersion),
    ("GET", "subjects/S/versions/*/schema", Verb::TextOfVersion),
    ("GET", "subjects/S/versions/*/referencedby", Verb::Referrers),
    ("POST", "compatibility/subjects/S/versions", Verb::Check),
    ("POST", "compatibility/subjects/S/versions/*", Verb::Check),
    ("GET", "config", Verb::Config),
    ("PUT", "config", Verb::SetConfig),
    ("DELETE", "config", Verb::DeleteConfig),
    ("GET", "config/S", Verb::Config),
    ("PUT", "config/S", Verb::SetConfig),
    ("DELETE", "config/S", Verb::DeleteConfig),
    ("GET", "mode", Verb::Mode),
    ("PUT", "mode", Verb::SetMode),
    ("DELETE", "mode", Verb::DeleteMode),
    ("GET", "mode/S", Verb::Mode),
    ("PUT", "mode/S", Verb::SetMode),
    ("DELETE", "mode/S", Verb::DeleteMode),
    ("GET", "contexts", Verb::Contexts),
    ("DELETE", "contexts/*", Verb::DeleteContext),
    ("GET", "associations/resources/*/*", Verb::Associations),
];

impl Route {
    /// Finds the route of a call. Any path may begin with `/contexts/NAME`.
    ///
    /// # Errors
    /// If there is no such route, or the URL is malformed.
    pub fn parse(method: &str, url: &str) -> Result<Route> {
        if url.len() > MAX_PATH_BYTES {
            return Err(
                Code::Malformed.because(format!("The URL has more than {MAX_PATH_BYTES} bytes."))
            );
        }
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let parts = path.trim_matches('/').split('/').map(unescape).collect::<Result<Vec<_>>>()?;
        let (context, parts) = match &parts[..] {
            [first, context, rest @ ..] if first == "contexts" && !rest.is_empty() => {
                (context_named(context), rest)
            }
            all => ("", all),
        };
        let mut known = ROUTES.iter().filter(|(_, pattern, _)| fits(pattern, parts)).peekable();
        if known.peek().is_none() {
            return Err(Code::NoRoute
                .because(format!("The schema registry has no route {path:.200}; try /subjects.")));
        }
        let Some((_, pattern, verb)) = known.clone().find(|(wanted, ..)| *wanted == method) else {
            let methods = Vec::from_iter(known.map(|(method, ..)| *method)).join(" or ");
            return Err(
                Code::NoMethod.because(format!("This route takes {methods}, not {method:.20}."))
            );
        };
        let part =
            |mark| pattern.split('/').position(|word| word == mark).map_or("", |at| &parts[at]);
        let pairs = query.split('&').map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((unescape(name)?, unescape(&value.replace('+', " "))?))
        });
        Ok(Route {
            verb: *verb,
            subject: Subject::within(context, part("S")),
            item: part("*").to_owned(),
            query: pairs.collect::<Result<_>>()?,
        })
    }

    /// The right that the call needs in any state.
    pub fn need(&self) -> Need<'_> {
        let is_global = self.subject.name.is_empty();
        let operation = match self.verb {
            Verb::Register => Operation::Write,
            Verb::DeleteSubject | Verb::DeleteVersion => Operation::Delete,
            Verb::SetConfig
            | Verb::DeleteConfig
            | Verb::SetMode
            | Verb::DeleteMode
            | Verb::DeleteContext => Operation::AlterConfigs,
            Verb::Config | Verb::Mode if !is_global => Operation::Describe,
            Verb::LookUp
            | Verb::ByMetadata
            | Verb::Versions
            | Verb::Referrers
            | Verb::Check
            | Verb::LegacyConflicts
            | Verb::Status => Operation::Describe,
            _ => return Need::Nothing,
        };
        if is_global {
            Need::Cluster(operation)
        } else {
            Need::Topic(operation, self.subject.topic())
        }
    }

    /// Whether the call may take room in the registry.
    pub fn stores(&self) -> bool {
        matches!(self.verb, Verb::Register | Verb::SetConfig | Verb::SetMode)
    }

    /// The answer, if it is the same in any state and so needs no leader. Serializers ask for associations,
    /// and some take a 404 only from the last of their URLs, which may be down.
    pub fn fixed_answer(&self, cluster_id: impl Display) -> Option<String> {
        let answer = match self.verb {
            Verb::Associations => json!([]),
            Verb::ClusterId => {
                let clusters = json!({"kafka-cluster": cluster_id.to_string(), "schema-registry-cluster": "schema-registry"});
                json!({"scope": {"path": [], "clusters": clusters}, "id": ""})
            }
            Verb::Release => json!({"version": env!("CARGO_PKG_VERSION"), "commitId": "unknown"}),
            _ => return None,
        };
        Some(answer.to_string())
    }

    /// Whether brokers cache the answer (SCHEMA-8).
    pub fn is_cached(&self) -> bool {
        matches!(self.verb, Verb::ById | Verb::TextById | Verb::ByGuid)
            && self.parameter("fetchMaxId").is_none_or(|value| value == "false")
    }

    /// All values of a parameter of the query.
    pub(crate) fn parameters(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// A parameter, unless it is empty.
    pub(crate) fn parameter(&self, name: &'static str) -> Option<&str> {
        self.parameters(name).find(|value| !value.is_empty())
    }

    pub(crate) fn flag(&self, name: &'static str) -> Result<bool> {
        let Some(value) = self.parameter(name) else { return Ok(false) };
        let wrong =
            |_| Code::Malformed.because(format!("{name} is '{value}'; write true or false."));
        value.trim().to_ascii_lowercase().parse().map_err(wrong)
    }

    /// A parameter that counts; `None` if it is negative.
    pub(crate) fn count(&self, name: &'static str) -> Result<Option<usize>> {
        let Some(value) = self.parameter(name) else { return Ok(None) };
        let wrong =
            |_| Code::Malformed.because(format!("{name} is '{value}'; write a whole number."));
        Ok(value.trim().parse::<i64>().map_err(wrong)?.try_into().ok())
    }

    /// The version of the path; `None` for the latest.
    pub(crate) fn version(&self) -> Result<Option<i32>> {
        let text = self.item.trim();
        match text.parse() {
            Ok(number @ 1..) => Ok(Some(number)),
            Ok(-1) => Ok(None),
            _ if text.eq_ignore_ascii_case("latest") => Ok(None),
            _ => Err(Code::InvalidVersion.because(format!(
                "The version is '{text}'; write a number from 1 to {}, or latest.",
                i32::MAX
            ))),
        }
    }
}

/// The context that a path names, with or without its dot and colons.
pub fn context_named(text: &str) -> &str {
    let text = text.trim_matches(':');
    text.strip_prefix('.').unwrap_or(text)
}

fn fits(pattern: &str, parts: &[String]) -> bool {
    let is_alike = |(word, part): (&str, &String)| {
        word == part || (matches!(word, "S" | "*") && !part.is_empty())
    };
    pattern.split('/').zip(parts).all(is_alike) && pattern.split('/').count() == parts.len()
}

fn unescape(text: &str) -> Result<String> {
    let wrong = |_| Code::Malformed.because(format!("'{text:.100}' in the URL is not UTF-8."));
    Ok(percent_decode_str(text).decode_utf8().map_err(wrong)?.into_owned())
}
