//! The subschemas of a JSON Schema, with the keywords of all drafts in one form.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::pattern::{PatternId, Patterns};
use crate::document::{Document, Json, Number, Shape};
use crate::error::Misfit;

/// An index of [`Schema::nodes`].
pub type NodeId = usize;

/// The subschema that stands for an absent keyword. It accepts everything.
pub const ANYTHING: NodeId = 0;

/// The subschema that refuses everything. It is part of no document.
pub const NOTHING: NodeId = 1;

/// A set of the types below.
pub type Types = u8;
pub const NULL: Types = 1;
pub const BOOLEAN: Types = 2;
pub const INTEGER: Types = 4;
pub const FRACTION: Types = 8;
pub const NUMBER: Types = INTEGER | FRACTION;
pub const STRING: Types = 16;
pub const ARRAY: Types = 32;
pub const OBJECT: Types = 64;
pub const ALL_TYPES: Types = 127;

pub const TYPE_NAMES: [(&str, Types); 7] = [
    ("string", STRING),
    ("integer", INTEGER),
    ("number", NUMBER),
    ("object", OBJECT),
    ("array", ARRAY),
    ("boolean", BOOLEAN),
    ("null", NULL),
];

/// A schema and its references.
pub struct Schema {
    pub(super) nodes: Vec<Node>,
    pub(super) root: NodeId,
    pub(super) patterns: Patterns,
    /// With the names of the references. The schema itself is the last, and has no name.
    pub(super) documents: Vec<(String, Document<'static>)>,
    /// The subschemas with a dynamic anchor, if a `$dynamicRef` or `$recursiveRef` can choose among several.
    pub(super) dynamic_targets: Vec<NodeId>,
    pub title: Option<String>,
}

#[derive(Default)]
pub struct Node {
    /// The document, and the value in it.
    pub place: (usize, usize),
    pub refused_types: Types,
    /// In draft 4, `1.0` is no integer.
    pub integers_have_no_point: bool,
    pub has_default: bool,
    /// The types that meet a keyword which cannot be checked, and the reason for a producer.
    pub unchecked: Vec<(Types, String)>,
    /// The keywords whose meaning is unknown, with a hash of each value. Only the same value is compatible.
    pub opaque: Vec<(String, u64)>,
    /// `enum` and `const`, as comparable texts with their indexes in the document.
    pub values: Option<BTreeMap<String, usize>>,
    /// The types that none of `values` has.
    pub absent_types: Types,
    /// With whether the bound itself is refused, so the larger pair is the stricter.
    pub minimum: Option<(Number, bool)>,
    /// With whether the bound itself is allowed, so the smaller pair is the stricter.
    pub maximum: Option<(Number, bool)>,
    pub multiple_of: Option<Number>,
    pub length: Count,
    pub pattern: Option<PatternId>,
    pub item_count: Count,
    pub first_items: Vec<NodeId>,
    pub other_items: NodeId,
    pub has_unique_items: bool,
    pub contains: Option<(NodeId, Count)>,
    /// From draft 2020-12 on, the items that fit `contains` count as evaluated.
    pub contains_evaluates: bool,
    pub unevaluated_items: NodeId,
    pub unevaluated_properties: NodeId,
    pub property_count: Count,
    pub properties: BTreeMap<String, NodeId>,
    /// Whether a property is constant. That is checked first, since it tells alternatives apart in few steps.
    pub has_tags: bool,
    pub pattern_properties: Vec<(PatternId, NodeId)>,
    pub other_properties: NodeId,
    pub property_names: NodeId,
    pub required: BTreeSet<String>,
    /// What the whole object must fit if it has a property.
    pub dependencies: Vec<(String, NodeId)>,
    /// `allOf` and `$ref`.
    pub all_of: Vec<NodeId>,
    pub any_of: Vec<NodeId>,
    pub one_of: Vec<NodeId>,
    /// If each alternative lists its values, the alternatives that list a value.
    pub choices_by_value: Option<BTreeMap<String, Vec<NodeId>>>,
    pub not: Option<NodeId>,
    pub condition: Option<NodeId>,
    pub then: NodeId,
    pub otherwise: NodeId,
}

/// The allowed counts of characters, items or properties.
#[derive(Clone, PartialEq, Eq)]
pub struct Count(pub Range<usize>);

impl Default for Count {
    fn default() -> Count {
        Count(0..usize::MAX)
    }
}

impl Node {
    pub fn is_constant(&self) -> bool {
        self.values.as_ref().is_some_and(|values| values.len() == 1)
    }

    /// The subschemas of all keywords, in a fixed order.
    pub fn children(&self) -> impl Iterator<Item = NodeId> {
        let lists = [&self.first_items, &self.all_of, &self.any_of, &self.one_of];
        let branches = self.condition.map(|condition| [condition, self.then, self.otherwise]);
        (self.properties.values().chain(lists.into_iter().flatten()).copied())
            .chain(self.pattern_properties.iter().map(|(_, id)| *id))
            .chain(self.dependencies.iter().map(|(_, id)| *id))
            .chain(self.contains.as_ref().map(|(id, _)| *id))
            .chain(self.not)
            .chain(branches.into_iter().flatten())
            .chain([self.other_items, self.other_properties, self.property_names])
            .chain([self.unevaluated_items, self.unevaluated_properties])
    }
}

impl Schema {
    /// The schema as it is written.
    pub fn json(&self) -> Json<'_> {
        self.documents[self.documents.len() - 1].1.root()
    }

    /// About the bytes of memory that do not follow from the size of the text.
    pub fn weight(&self) -> usize {
        self.nodes.len() * size_of::<Node>() + self.patterns.bytes
    }

    /// The first keyword that cannot be checked, with its path.
    pub fn unchecked(&self) -> Option<String> {
        used(&self.nodes, self.root).into_iter().find_map(|id| {
            self.nodes[id].unchecked.first().map(|(_, why)| Misfit::at(&self.path(id), why).0)
        })
    }

    /// Where a subschema is written, as `$ref` would name it.
    pub(super) fn path(&self, id: NodeId) -> String {
        let (document, index) = self.nodes[id].place;
        let (name, document) = &self.documents[document];
        format!("{name}#{}", document.at(index).path())
    }
}

/// The subschemas that a value can meet. A definition without a `$ref` to it is not among them.
pub fn used(nodes: &[Node], root: NodeId) -> BTreeSet<NodeId> {
    let mut used = BTreeSet::from([root]);
    let mut waiting = vec![root];
    while let Some(id) = waiting.pop() {
        waiting.extend(nodes[id].children().filter(|child| used.insert(*child)));
    }
    used
}

pub fn type_of(json: Json, integers_have_no_point: bool) -> Types {
    match json.shape() {
        Shape::Null => NULL,
        Shape::Boolean => BOOLEAN,
        Shape::String => STRING,
        Shape::Array => ARRAY,
        Shape::Object => OBJECT,
        Shape::Number if !json.raw().contains(['.', 'e', 'E']) => INTEGER,
        Shape::Number if integers_have_no_point => FRACTION,
        Shape::Number if json.number().is_some_and(Number::is_integer) => INTEGER,
        Shape::Number => FRACTION,
    }
}

/// The name of one of `types`.
pub fn type_name(types: Types) -> &'static str {
    TYPE_NAMES.iter().find(|(_, named)| named & types != 0).map_or("", |(name, _)| name)
}
