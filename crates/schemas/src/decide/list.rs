//! Calls that list. Each leaves out what the caller may not see, and takes `offset` and `limit`.

use millrace_model::set_of;
use serde_json::{Value, json};

use super::Draft;
use crate::limits::MAX_LIST_BYTES;
use crate::refusal::{Code, Result};
use crate::route::Verb;
use crate::schema::Version;
use crate::subject::Subject;

impl<'a> Draft<'a> {
    pub(super) fn list_schemas(&mut self) -> Result<String> {
        let mut versions = self.with_prefix(self.route.flag("deleted")?);
        if self.route.flag("latestOnly")? {
            versions = versions.chunk_by(same_subject).filter_map(<[_]>::last).copied().collect();
        }
        self.page(versions, Version::json)
    }

    pub(super) fn list_subjects(&mut self) -> Result<String> {
        let only_deleted = self.route.flag("deletedOnly")?;
        let versions = self.with_prefix(only_deleted || self.route.flag("deleted")?);
        let subjects = versions.chunk_by(same_subject);
        let wanted =
            subjects.filter(|own| !only_deleted || own.iter().all(|version| version.is_deleted));
        self.page(wanted, |own| own[0].subject.to_string().into())
    }

    pub(super) fn list_versions(&self) -> Result<String> {
        let only_deleted = self.route.flag("deletedOnly")?;
        let mut versions = self.versions(only_deleted || self.route.flag("deleted")?)?;
        versions.retain(|version| version.is_deleted || !only_deleted);
        self.page(versions, |version| version.number.into())
    }

    /// Where an id or a GUID is registered.
    pub(super) fn list_uses(&mut self) -> Result<String> {
        let mut versions = self.uses()?;
        self.readable(&versions)?;
        let with_deleted = self.route.flag("deleted")? || self.route.verb == Verb::IdsOfGuid;
        versions.retain(|version| {
            (with_deleted || !version.is_deleted) && self.access.sees(&version.subject)
        });
        versions.sort_by_key(|version| version.place());
        match self.route.verb {
            Verb::SubjectsOfId => self.page(versions.chunk_by(same_subject), |own| own[0].subject.to_string().into()),
            Verb::IdsOfGuid => {
                let ids = set_of(versions.iter().map(|version| (&version.subject.context, version.id)));
                self.page(ids, |(context, id)| json!({"context": format!(".{context}"), "id": id}))
            }
            _ => self.page(versions, |version| json!({"subject": version.subject.to_string(), "version": version.number})),
        }
    }

    /// The ids of the schemas that reference a version.
    pub(super) fn list_referrers(&mut self) -> Result<String> {
        let version = self.named_version(self.route.version()?.is_some())?;
        let referrers = self.registry.referrers_of(version.place());
        let shown =
            referrers.filter(|version| !version.is_deleted && self.access.sees(&version.subject));
        let ids = set_of(shown.map(|version| version.id));
        self.page(ids, Value::from)
    }

    pub(super) fn list_contexts(&mut self) -> Result<String> {
        let subjects = self.registry.all().map(|version| &version.subject);
        let shown =
            subjects.filter(|subject| !subject.context.is_empty() && self.access.sees(subject));
        let contexts = set_of(shown.map(|subject| &*subject.context).chain([""]));
        self.page(contexts, |context| format!(".{context}").into())
    }

    /// The versions of the subjects that begin with `subjectPrefix`. Its context `:*:` stands for all.
    fn with_prefix(&mut self, with_deleted: bool) -> Vec<&'a Version> {
        let context = &self.route.subject.context;
        let given = self.route.parameter("subjectPrefix").unwrap_or(":*:");
        let anywhere = given.strip_prefix(":*:");
        let prefix = Subject::within(context, anywhere.unwrap_or(given));
        let has_any_context = anywhere.is_some() && context.is_empty();
        let wanted = self.registry.all().filter(|Version { subject, is_deleted, .. }| {
            (with_deleted || !is_deleted)
                && (has_any_context || subject.context == prefix.context)
                && subject.name.starts_with(&*prefix.name)
                && self.access.sees(subject)
        });
        wanted.collect()
    }

    fn page<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        show: impl Fn(T) -> Value,
    ) -> Result<String> {
        let offset = self.route.count("offset")?.unwrap_or(0);
        let limit = self.route.count("limit")?.filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let mut list = "[".to_owned();
        for (count, item) in items.into_iter().skip(offset).take(limit).enumerate() {
            list.extend((count > 0).then_some(','));
            list += &show(item).to_string();
            if list.len() > MAX_LIST_BYTES {
                return Err(Code::TooLarge.because(format!("The list has more than {MAX_LIST_BYTES} bytes; read it in parts, with offset and limit={count}.")));
            }
        }
        Ok(list + "]")
    }
}

fn same_subject(one: &&Version, other: &&Version) -> bool {
    one.subject == other.subject
}
