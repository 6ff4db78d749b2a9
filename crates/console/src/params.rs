//! The fields of a query or of a JSON body, and the paging that all lists share.

use std::str::FromStr;

use axum::body::{Body, to_bytes};
use axum::extract::Query;
use axum::http::Uri;
use millrace_model::{BrokerId, set_of};
use serde_json::{Map, Value};
use tokio::time::timeout;

use crate::error::{Error, Kind, Result};
use crate::limits::{DEFAULT_PAGE_ROWS, MAX_BODY_ENTRIES, MAX_PAGE_ROWS, READ_TIMEOUT};

/// Named values. A field that is null counts as missing.
pub struct Params(Map<String, Value>);

impl Params {
    /// The fields of an object. `known` lists their names, separated by spaces.
    pub fn new(object: Value, known: &str) -> Result<Params> {
        let Value::Object(fields) = object else {
            return Err(Kind::Invalid.because("Send a JSON object."));
        };
        match fields.keys().find(|name| !known.split_whitespace().any(|known| known == *name)) {
            Some(name) => Err(invalid(&format!("{name:.50}"), "is unknown here")),
            None => Ok(Params(fields)),
        }
    }

    /// The fields of a URL's query.
    pub fn of_query(uri: &Uri, known: &str) -> Result<Params> {
        let query = Query::<Vec<(String, String)>>::try_from_uri(uri);
        let Query(pairs) = query.map_err(|error| Kind::Invalid.because(error.body_text()))?;
        Params::new(Value::from_iter(pairs), known)
    }

    /// The fields of a body, which must arrive in time and have at most `max_bytes`.
    pub async fn receive(body: Body, max_bytes: usize, known: &str) -> Result<Params> {
        match timeout(READ_TIMEOUT, to_bytes(body, max_bytes)).await {
            Ok(Ok(bytes)) => Params::of_body(&bytes, known),
            Ok(Err(_)) => Err(Kind::TooLarge
                .because(format!("The request body is limited to {max_bytes} bytes."))),
            Err(_) => Err(Kind::Invalid.because("The body did not arrive in time.")),
        }
    }

    fn of_body(body: &[u8], known: &str) -> Result<Params> {
        if count_entries(body) > MAX_BODY_ENTRIES {
            return Err(Kind::TooLarge.because("The request has too many entries; split it."));
        }
        let not_json = |error| Kind::Invalid.because(format!("The body is not JSON: {error}."));
        Params::new(serde_json::from_slice(body).map_err(not_json)?, known)
    }

    fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    /// A string of any length.
    pub fn optional_text(&self, name: &str) -> Result<Option<&str>> {
        let text = self.get(name).map(Value::as_str);
        text.map(|text| text.ok_or_else(|| invalid(name, "must be a string"))).transpose()
    }

    /// A string that Kafka's protocol can carry.
    pub fn text(&self, name: &str) -> Result<&str> {
        let text = self.optional_text(name)?.ok_or_else(|| invalid(name, "is missing"))?;
        i16::try_from(text.len()).map(|_| text).map_err(|_| invalid(name, "is too long"))
    }

    /// An integer, written as a number or as a string.
    pub fn optional_number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let parsed = value.as_str().map_or_else(|| value.to_string().parse(), str::parse);
        parsed.map(Some).map_err(|_| invalid(name, "must be a whole number within its range"))
    }

    /// A required integer, written as a number or as a string.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<T> {
        self.optional_number(name)?.ok_or_else(|| invalid(name, "is missing"))
    }

    /// Distinct ids of brokers, at least one, in a string with commas between them.
    pub fn brokers(&self, name: &str) -> Result<Vec<BrokerId>> {
        let ids = self.text(name)?.split(',').map(|id| id.trim().parse().ok().map(BrokerId));
        ids.collect::<Option<Vec<_>>>()
            .filter(|ids| set_of(ids).len() == ids.len())
            .ok_or_else(|| invalid(name, "must be different ids of brokers, as in 1,2,3"))
    }

    /// The meaning of a word. The first choice is the default.
    pub fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<T> {
        let given = self.optional_text(name)?;
        let found = choices.iter().find(|(word, _)| given.is_none_or(|given| given == *word));
        found.map(|(_, meaning)| *meaning).ok_or_else(|| {
            let words = Vec::from_iter(choices.iter().map(|(word, _)| *word));
            invalid(name, &format!("must be one of {}", words.join(", ")))
        })
    }

    /// A required word that `parse` knows.
    pub fn word<T>(&self, name: &str, parse: fn(&str) -> Option<T>) -> Result<T> {
        parse(self.text(name)?).ok_or_else(|| invalid(name, "has an unknown value"))
    }

    /// A switch of a query; off by default.
    pub fn flag(&self, name: &str) -> Result<bool> {
        self.choice(name, &[("false", false), ("true", true)])
    }

    /// Takes out an array of objects with the fields `known`; empty by default.
    pub fn take_list(&mut self, name: &str, known: &str) -> Result<Vec<Params>> {
        match self.0.remove(name) {
            None | Some(Value::Null) => Ok(Vec::new()),
            Some(Value::Array(items)) => {
                items.into_iter().map(|item| Params::new(item, known)).collect()
            }
            Some(_) => Err(invalid(name, "must be an array")),
        }
    }

    /// An object whose values are strings or null; empty by default.
    pub fn pairs(&self, name: &str) -> Result<Vec<(&str, Option<&str>)>> {
        match self.get(name) {
            None => Ok(Vec::new()),
            Some(Value::Object(pairs))
                if pairs.values().all(|value| value.is_string() || value.is_null()) =>
            {
                Ok(pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect())
            }
            Some(_) => Err(invalid(name, "must be an object of strings")),
        }
    }

    /// Tells whether a name contains the field `q`, in any case.
    pub fn filter(&self) -> Result<impl Fn(&str) -> bool + use<>> {
        let part = self.optional_text("q")?.unwrap_or_default().to_lowercase();
        Ok(move |name: &str| part.is_empty() || name.to_lowercase().contains(&part))
    }

    /// The size of a page.
    pub fn limit(&self) -> Result<usize> {
        match self.optional_number("limit")?.unwrap_or(DEFAULT_PAGE_ROWS) {
            limit @ 1..=MAX_PAGE_ROWS => Ok(limit),
            _ => Err(invalid("limit", &format!("must be from 1 to {MAX_PAGE_ROWS}"))),
        }
    }

    /// The number of all rows, and the rows that `descending`, `skip` and `limit` select.
    pub fn page<T>(&self, mut rows: Vec<T>) -> Result<(usize, Vec<T>)> {
        if self.flag("descending")? {
            rows.reverse();
        }
        let skip = self.optional_number("skip")?.unwrap_or(0);
        Ok((rows.len(), rows.into_iter().skip(skip).take(self.limit()?).collect()))
    }
}

/// Refuses a field.
pub fn invalid(name: &str, problem: &str) -> Error {
    Kind::Invalid.because(format!("The field {name} {problem}."))
}

/// Counts brackets and commas outside of strings.
fn count_entries(json: &[u8]) -> usize {
    let mut bytes = json.iter();
    let mut in_string = false;
    let mut entries = 0;
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => in_string = !in_string,
            b'{' | b'[' | b',' if !in_string => entries += 1,
            _ => {}
        }
    }
    entries
}
