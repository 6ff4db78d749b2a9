//! What a broker asks the registry's leader, and the reply. Between brokers both are JSON, so the names of
//! fields and variants must stay.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::refusal::{Code, Refusal};

/// What a broker asks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Question {
    /// A client's call.
    Call(Call),
    /// What a check of records needs to know about an id or a GUID.
    Sources {
        /// The id or the GUID, as text.
        id: String,
        /// Whether the reply must be proved to be the newest, since a record may be refused for it.
        is_final: bool,
    },
    /// The same about the latest version of a subject of the default context.
    LatestSources {
        /// The subject.
        subject: String,
        /// As in [`Question::Sources`].
        is_final: bool,
    },
    /// Whether any broker knows a topic `_schemas`. It replies [`Reply::NoTopic`] if not.
    HasTopic,
}

/// A call of the REST interface.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Call {
    /// The HTTP method.
    pub method: String,
    /// The path with its query, percent-encoded.
    pub path: String,
    /// JSON, or nothing.
    pub body: String,
    /// The caller's rights; `None` if it has all.
    pub rights: Option<Rights>,
}

/// What the asking broker has found out about its caller (SCHEMA-16).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Rights {
    /// Topics that the caller may describe.
    pub topics: BTreeSet<String>,
    /// Whether other topics are denied. If not, the leader asks for those that matter.
    pub is_complete: bool,
    /// Whether the caller may choose ids, and use all the room of the registry.
    pub may_import: bool,
    /// The caller.
    pub principal: Option<String>,
}

/// What the leader replies.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The call has succeeded.
    Answered(Answer),
    /// The call has failed, or no schema has the id.
    Refused(Refusal),
    /// The caller lacks Describe on this topic; or with `None`, AlterConfigs on the cluster.
    Denied(Option<String>),
    /// The answer depends on which of these topics the caller may describe.
    NeedsRights(BTreeSet<String>),
    /// The schema of an id.
    Sources(Sources),
    /// There is no topic `_schemas`, and the call would write to it.
    NoTopic,
    /// Nothing has happened, for this reason. The question may be asked again.
    Unavailable(String),
}

/// The answer to a call that has succeeded.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Answer {
    /// JSON, or the bare text of a schema. It is empty with status 204.
    pub body: String,
    /// What the call has changed, for the audit log.
    pub change: Option<String>,
    /// The topic whose right has let the caller read a schema.
    pub granted_by: Option<String>,
}

/// A schema with all that it references.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sources {
    pub(crate) kind: String,
    pub(crate) text: String,
    /// Names and texts.
    pub(crate) references: Vec<(String, String)>,
    /// The subjects of the default context that have the schema.
    pub(crate) subjects: BTreeSet<String>,
}

impl Question {
    /// The bytes for another broker.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a question has no maps")
    }

    /// Reads what [`Question::encode`] has written.
    pub fn decode(bytes: &[u8]) -> Option<Question> {
        serde_json::from_slice(bytes).ok()
    }

    /// Whether asking twice is the same as asking once. A second deletion of `latest` would take another version.
    pub fn may_repeat(&self) -> bool {
        !matches!(self, Question::Call(call) if call.method == "DELETE")
    }

    /// Whether the answer may need a parsed schema, which can take long.
    pub fn may_parse(&self) -> bool {
        let Question::Call(call) = self else { return false };
        let marks = ["format=", "warn=", "v1/conflicts"];
        call.method == "POST" || marks.iter().any(|mark| call.path.contains(mark))
    }

    /// Whether this reply may leave only with the proof that its state is the newest (SCHEMA-7).
    pub fn needs_proof(&self, reply: &Reply) -> bool {
        match (self, reply) {
            (
                Question::Sources { is_final: true, .. }
                | Question::LatestSources { is_final: true, .. },
                _,
            )
            | (_, Reply::Denied(_)) => true,
            (_, Reply::Refused(refusal)) => {
                !matches!(refusal.code, Code::Malformed | Code::TooLarge)
            }
            _ => false,
        }
    }
}

impl Reply {
    /// The bytes for another broker.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a reply has no maps")
    }

    /// Reads what [`Reply::encode`] has written.
    pub fn decode(bytes: &[u8]) -> Option<Reply> {
        serde_json::from_slice(bytes).ok()
    }
}
