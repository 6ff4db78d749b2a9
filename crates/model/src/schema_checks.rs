//! What a topic demands of the schemas of its records.

/// The checks of produced records against the schema registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SchemaChecks {
    /// How the subject of a key is named; `None` if keys are not checked.
    pub key: Option<SubjectStrategy>,
    /// How the subject of a value is named; `None` if values are not checked.
    pub value: Option<SubjectStrategy>,
    /// Whether the bytes must also fit their schema.
    pub content: bool,
    /// Whether a value without a schema id must fit the latest JSON Schema of its subject.
    pub plain_json: bool,
}

/// How the subject of a key or a value is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The full name of the record's type.
    Record,
    /// The topic, a dash, and the full name of the record's type.
    TopicRecord,
}

impl SchemaChecks {
    /// Whether anything is checked.
    #[inline]
    pub fn is_on(self) -> bool {
        self.key.is_some() || self.value.is_some()
    }
}

impl SubjectStrategy {
    /// The strategy of one of Confluent's classes, which may be named without its package.
    pub fn of_class(name: &str) -> SubjectStrategy {
        match name.rsplit('.').next() {
            Some("RecordNameStrategy") => SubjectStrategy::Record,
            Some("TopicRecordNameStrategy") => SubjectStrategy::TopicRecord,
            _ => SubjectStrategy::Topic,
        }
    }
}
