//! A persistent map from resource patterns, searched by the name of a resource.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use millrace_model::{PatternKind, ResourceKind};

use super::{Acl, WILDCARD};

/// Names are bytes, because two names can differ in the middle of a character.
type ByName<T> = OrdMap<Arc<[u8]>, T>;

/// A value for each pattern. Default values are not stored.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Patterns<T>(BTreeMap<(ResourceKind, PatternKind), ByName<T>>);

impl<T: Clone + Default + PartialEq> Patterns<T> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, kind: ResourceKind, pattern: PatternKind, name: &str) -> Option<&T> {
        self.0.get(&(kind, pattern))?.get(name.as_bytes())
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.0.values().flat_map(OrdMap::values)
    }

    pub fn of_kind(&self, kind: ResourceKind) -> impl Iterator<Item = &T> {
        let maps = self.0.range((kind, PatternKind::Literal)..=(kind, PatternKind::Prefixed));
        maps.flat_map(|(_, names)| names.values())
    }

    /// The values of the patterns that cover a resource: its name, its prefixes, the wildcard.
    pub fn covering(&self, kind: ResourceKind, name: &str) -> impl Iterator<Item = &T> {
        let literal = |name| self.get(kind, PatternKind::Literal, name);
        let prefixed = self.0.get(&(kind, PatternKind::Prefixed));
        let prefixes = prefixed.into_iter().flat_map(|names| prefixes_of(names, name.as_bytes()));
        literal(name).into_iter().chain(prefixes).chain(literal(WILDCARD))
    }

    /// Changes the value of the pattern of `acl`.
    pub fn edit(&mut self, acl: &Acl, change: impl FnOnce(&mut T)) {
        let names = self.0.entry((acl.kind, acl.pattern)).or_default();
        let value = names.entry(acl.name.as_bytes().into()).or_default();
        change(value);
        if *value == T::default() {
            names.remove(acl.name.as_bytes());
        }
        if names.is_empty() {
            self.0.remove(&(acl.kind, acl.pattern));
        }
    }
}

/// The values whose keys are prefixes of `name`, the longest first.
///
/// Each step finds the greatest key up to `name`. If that key is not a prefix, no prefix is longer
/// than the part that both share, so the search continues with that part.
fn prefixes_of<'a, T>(names: &'a ByName<T>, name: &[u8]) -> impl Iterator<Item = &'a T> {
    let mut rest = Some(name);
    std::iter::from_fn(move || {
        loop {
            let name = rest?;
            let (key, value) = names.get_prev(name)?;
            let shared = key.iter().zip(name).take_while(|(a, b)| a == b).count();
            if shared == key.len() {
                rest = shared.checked_sub(1).map(|shorter| &name[..shorter]);
                return Some(value);
            }
            rest = Some(&name[..shared]);
        }
    })
}
