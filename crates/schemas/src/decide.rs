//! Answers a question from one state of the registry. A change is returned as records.

mod candidate;
mod compatibility;
mod configure;
mod delete;
mod identity;
mod list;
mod read;
mod register;
mod rights;

use millrace_decode::{Definition, Referenced};
use millrace_model::set_of;
use serde::Deserialize;
use serde_json::{Value, json};

use self::rights::Access;
use crate::question::{Answer, Call, Question, Reply, Sources};
use crate::record::Record;
use crate::refusal::{Code, Refusal, Result};
use crate::registry::Registry;
use crate::route::{Route, Verb};
use crate::schema::{Version, parse_guid};
use crate::settings::{Loss, Mode};
use crate::subject::Subject;

/// What a decision knows beside the registry.
#[derive(Clone, Copy, Debug)]
pub struct Circumstances {
    /// The most bytes that the registry may hold.
    pub max_bytes: usize,
    /// The last event in which the topic may have lost records.
    pub loss: Option<Loss>,
    /// False while a broker of 0.5.0 may still become the leader, which cannot serve Protobuf editions (SCHEMA-11).
    pub has_editions: bool,
}

/// A reply, which holds once its records are committed.
#[derive(Debug)]
pub struct Decision {
    /// The reply.
    pub reply: Reply,
    /// The change; mostly none.
    pub records: Vec<Record>,
}

/// A call under way.
struct Draft<'a> {
    registry: &'a Registry,
    route: &'a Route,
    body: &'a str,
    access: Access<'a>,
    max_bytes: usize,
    has_editions: bool,
    records: Vec<Record>,
    change: Option<String>,
}

/// Answers a question. This may parse and compare schemas, which takes long.
pub fn decide(registry: &Registry, question: &Question, circumstances: Circumstances) -> Decision {
    let unchanged = |reply| Decision { reply, records: Vec::new() };
    let decided = match question {
        Question::Call(call) => decide_call(registry, call, circumstances),
        Question::Sources { id, .. } => sources(registry, id).map(Reply::Sources).map(unchanged),
        Question::LatestSources { subject, .. } => {
            let latest = registry.versions_of(&Subject::of(subject), false).next_back();
            sources_of(registry, latest.as_slice(), subject).map(Reply::Sources).map(unchanged)
        }
        Question::HasTopic => Ok(unchanged(Reply::Answered(Answer::default()))),
    };
    decided.unwrap_or_else(|refusal| unchanged(Reply::Refused(refusal)))
}

fn decide_call(registry: &Registry, call: &Call, circumstances: Circumstances) -> Result<Decision> {
    let route = Route::parse(&call.method, &call.path)?;
    let skips = circumstances.loss.map(|seen| registry.after_loss(seen)).unwrap_or_default();
    let mut registry = registry.clone();
    skips.iter().for_each(|record| registry.apply(record.clone()));
    let mut draft = Draft {
        registry: &registry,
        route: &route,
        body: call.body.trim_start_matches('\u{feff}'),
        access: Access::new(call.rights.as_ref()),
        max_bytes: circumstances.max_bytes,
        has_editions: circumstances.has_editions,
        records: Vec::new(),
        change: None,
    };
    let body = draft.answer();
    let Draft { access, mut records, change, .. } = draft;
    let granted_by = access.granted_by.clone();
    if let Some(reply) = access.objection() {
        return Ok(Decision { reply, records: Vec::new() });
    }
    if !records.is_empty() {
        records.splice(0..0, skips);
    }
    Ok(Decision { reply: Reply::Answered(Answer { body: body?, change, granted_by }), records })
}

fn sources(registry: &Registry, id: &str) -> Result<Sources> {
    let mut versions = match (parse_guid(id), id.parse()) {
        (Some(guid), _) => Vec::from_iter(registry.with_guid(guid)),
        (None, Ok(number)) => registry.with_id("", number),
        (None, Err(_)) => Vec::new(),
    };
    versions.retain(|version| version.subject.context.is_empty());
    sources_of(registry, &versions, id)
}

/// The schema that `versions` share. `name` is what was asked for.
fn sources_of(registry: &Registry, versions: &[&Version], name: &str) -> Result<Sources> {
    let first = versions.first().ok_or_else(|| no_schema(name))?;
    // With a reference missing, the schema does not parse, but its id still counts.
    let references = registry.resolve(&first.subject, &first.schema.references).unwrap_or_default();
    Ok(Sources {
        kind: first.schema.kind.name().to_owned(),
        text: first.schema.text.clone(),
        references: references
            .into_iter()
            .map(|(name, text)| (name.to_owned(), text.to_owned()))
            .collect(),
        subjects: set_of(versions.iter().map(|version| version.subject.to_string())),
    })
}

fn no_schema(id: &str) -> Refusal {
    Code::NoSchema.because(format!("Schema {id} not found."))
}

/// Parses a stored version.
pub(crate) fn definition_of(registry: &Registry, version: &Version) -> Result<Definition> {
    let schema = &version.schema;
    let references = referenced(registry.resolve(&version.subject, &schema.references)?);
    Ok(Definition::parse_stored(schema.kind, &schema.text, &references)?)
}

pub(crate) fn referenced<'a>(texts: Vec<(&'a str, &'a str)>) -> Vec<Referenced<'a>> {
    texts.into_iter().map(|(name, text)| Referenced { name, text }).collect()
}

impl<'a> Draft<'a> {
    fn answer(&mut self) -> Result<String> {
        let json = match self.route.verb {
            // Brokers answer the last three themselves, with `Route::fixed_answer`.
            Verb::Probe | Verb::Associations | Verb::ClusterId | Verb::Release => json!({}),
            Verb::Status => self.status(),
            Verb::LegacyConflicts => self.legacy_conflicts(),
            Verb::Types => json!(["JSON", "PROTOBUF", "AVRO"]),
            Verb::ById | Verb::ByGuid => self.by_id()?,
            Verb::TextById => return self.by_id().map(bare_text),
            Verb::Version => self.by_version()?,
            Verb::TextOfVersion => return self.by_version().map(bare_text),
            Verb::ByMetadata => self.by_metadata()?,
            Verb::Schemas => return self.list_schemas(),
            Verb::Subjects => return self.list_subjects(),
            Verb::Versions => return self.list_versions(),
            Verb::SubjectsOfId | Verb::VersionsOfId | Verb::IdsOfGuid => return self.list_uses(),
            Verb::Referrers => return self.list_referrers(),
            Verb::Contexts => return self.list_contexts(),
            Verb::LookUp => self.look_up()?,
            Verb::Register => self.register()?,
            Verb::Check => self.check()?,
            Verb::DeleteSubject => self.delete_subject()?,
            Verb::DeleteVersion => self.delete_version()?,
            Verb::DeleteContext => return self.delete_context().map(|()| String::new()),
            Verb::Config => self.config()?,
            Verb::SetConfig => self.set_config()?,
            Verb::DeleteConfig => self.delete_config()?,
            Verb::Mode => self.mode()?,
            Verb::SetMode => self.set_mode()?,
            Verb::DeleteMode => self.delete_mode()?,
        };
        Ok(json.to_string())
    }

    fn status(&self) -> Value {
        let size = self.registry.size();
        json!({
            "versions": size.versions,
            "bytes": size.bytes,
            "maxBytes": self.max_bytes,
            "uncleanElection": self.registry.own_config("").loss.filter(|loss| loss.event > 0),
        })
    }

    /// Reads the body. `code` is that of JSON which does not fit the route.
    fn read_body<T: Deserialize<'a>>(&self, code: Code, example: &str) -> Result<T> {
        let advice = format!("send JSON such as {example}");
        if !self.body.trim_start().starts_with('{') {
            return Err(Code::Malformed.because(format!("The body is no JSON object; {advice}.")));
        }
        serde_json::from_str(self.body).map_err(|why| {
            let code = if why.is_data() { code } else { Code::Malformed };
            code.because(format!("The body cannot be read: {:.300}; {advice}.", why.to_string()))
        })
    }

    /// Refuses a change while the subject is read-only.
    fn check_writable(&self) -> Result<()> {
        if matches!(self.registry.mode_of(&self.route.subject), Mode::Readwrite | Mode::Import) {
            return Ok(());
        }
        Err(Code::NotPermitted.because(format!(
            "The mode of {} is read-only; set it to READWRITE first.",
            self.scope()
        )))
    }

    /// Refuses to store further bytes in a full registry, or beyond the caller's share (SCHEMA-22).
    /// Settings have no owner, so all of them count for a caller that `adds_setting`.
    fn check_room(&self, bytes: usize, adds_setting: bool) -> Result<()> {
        let limit = self.max_bytes;
        let Some(free) = limit.checked_sub(self.registry.size().bytes + bytes) else {
            return Err(Code::TooLarge.because(format!("The registry is full: it holds at most {limit} bytes; delete unused subjects permanently.")));
        };
        let Some(owner) = self.access.owner() else { return Ok(()) };
        let settings = if adds_setting { self.registry.setting_bytes } else { 0 };
        let held = self.registry.bytes_of(owner) + settings + bytes;
        if held <= free {
            return Ok(());
        }
        Err(Code::TooLarge.because(format!(
            "Your share of the registry is used up: you would hold {held} bytes, and leave only {free} \
             free; delete unused subjects permanently."
        )))
    }

    /// What the call is about, for messages.
    fn scope(&self) -> String {
        let subject = &self.route.subject;
        match (&*subject.context, &*subject.name) {
            ("", "") => "the registry".to_owned(),
            (context, "") => format!("the context '.{context}'"),
            _ => format!("the subject '{subject}'"),
        }
    }
}

/// Adds to an answer what content validation could not check.
fn warn(answer: &mut Value, definition: &Definition) {
    if let Some(why) = definition.unchecked() {
        answer["warning"] = format!("Topics with content validation refuse the records that meet this part of the schema: {why}.").into();
    }
}

fn bare_text(version: Value) -> String {
    version["schema"].as_str().unwrap_or_default().to_owned()
}
