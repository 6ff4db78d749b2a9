//! Reads a JSON Schema. The parser recurses along the JSON, and follows each `$ref` afterwards.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use super::address;
use super::node::{
    ALL_TYPES, Count, NOTHING, Node, NodeId, OBJECT, STRING, Schema, TYPE_NAMES, Types, type_of,
    used,
};
use super::pattern::{PatternId, Patterns, is_balanced};
use super::text::standard_json;
use crate::document::{Document, Json, Number, Shape, Style};
use crate::error::SchemaError;
use crate::limits::{MAX_NAME_BYTES, MAX_SUBSCHEMAS};
use crate::source::{Checks, Referenced};

/// What holds at a place of a document.
#[derive(Clone)]
struct Scope {
    document: usize,
    /// 4, 6, 7, 2019 or 2020.
    draft: u16,
    base: Rc<str>,
    checks: Checks,
}

enum Problem<'a> {
    Expected(Json<'a>, &'static str),
    /// A value that the drafts forbid and Confluent's registry accepts, such as a negative length.
    Tolerated,
    TooLarge(Json<'a>),
}

type Parsed<'a, T = ()> = Result<T, Problem<'a>>;
type Members<'a> = BTreeMap<Cow<'a, str>, Json<'a>>;

#[derive(Default)]
struct Parser<'a> {
    nodes: Vec<Node>,
    patterns: Patterns,
    by_place: BTreeMap<(usize, usize), NodeId>,
    /// Documents, and subschemas with an id or an anchor, by their addresses.
    named: BTreeMap<String, (Json<'a>, Scope)>,
    /// The members of the values that pointers have passed.
    passed: BTreeMap<(usize, usize), Members<'a>>,
    /// Each `$ref` that waits to be followed.
    links: Vec<(NodeId, Json<'a>, Scope)>,
    /// The first invalid keyword of each subschema, and what was expected there. It is an error only if the subschema is used.
    invalid: BTreeMap<NodeId, (Json<'a>, &'static str)>,
    dynamic_anchors: Vec<NodeId>,
    has_dynamic_links: bool,
}

pub fn parse(text: &str, references: &[Referenced], checks: Checks) -> Result<Schema, SchemaError> {
    let mut documents = Vec::new();
    for Referenced { name, text } in references.iter().chain([&Referenced { name: "", text }]) {
        let document =
            Document::parse(standard_json(text).into()).map_err(|error| error.within(name))?;
        documents.push(((*name).to_owned(), document));
    }
    let nothing = Node { refused_types: ALL_TYPES, ..Node::default() };
    let mut parser = Parser { nodes: vec![Node::default(), nothing], ..Parser::default() };
    let mut root = 0;
    let own = documents[references.len()].1.root();
    for (index, (name, document)) in documents.iter().enumerate() {
        let json = document.root();
        let scope = Scope {
            document: index,
            draft: draft(json).or_else(|| draft(own)).unwrap_or(7),
            base: address::resolve("", address::split(name).0).into(),
            checks: if index == references.len() { checks } else { Checks::Forgiving },
        };
        root = parser.add(json, &scope).map_err(|problem| problem.error().within(name))?;
    }
    while let Some((id, link, scope)) = parser.links.pop() {
        let outcome = parser.follow(id, link, &scope);
        parser.note(outcome, id, "$ref", link, &scope).map_err(Problem::error)?;
    }
    if let Some((json, what)) =
        used(&parser.nodes, root).iter().find_map(|id| parser.invalid.get(id))
    {
        return Err(Problem::Expected(*json, what).error());
    }
    let has_choice = parser.has_dynamic_links && parser.dynamic_anchors.len() > 1;
    let dynamic_targets = if has_choice { parser.dynamic_anchors.clone() } else { Vec::new() };
    let title = own.get_string("title").map(Cow::into_owned);
    let nodes = std::mem::take(&mut parser.nodes);
    let patterns = std::mem::take(&mut parser.patterns);
    drop(parser);
    Ok(Schema { nodes, root, patterns, documents, dynamic_targets, title })
}

fn draft(json: Json) -> Option<u16> {
    let named = json.get_string("$schema")?;
    let drafts = [("-04", 4), ("-06", 6), ("-07", 7), ("2019-09", 2019), ("2020-12", 2020)];
    drafts.into_iter().find(|(mark, _)| named.contains(mark)).map(|(_, draft)| draft)
}

impl Problem<'_> {
    fn error(self) -> SchemaError {
        match self {
            Problem::Expected(json, what) => json.invalid(format!("expected {what}")),
            Problem::Tolerated => SchemaError::invalid("a keyword has an invalid value"),
            Problem::TooLarge(json) => SchemaError::too_large(json.invalid(format!(
                "a schema may have {MAX_SUBSCHEMAS} subschemas, and ids of {MAX_NAME_BYTES} bytes"
            ))),
        }
    }
}

impl<'a> Parser<'a> {
    fn new_node(&mut self, json: Json<'a>, scope: &Scope) -> Parsed<'a, NodeId> {
        if self.nodes.len() > MAX_SUBSCHEMAS + NOTHING {
            return Err(Problem::TooLarge(json));
        }
        let place = (scope.document, json.index);
        self.nodes.push(Node {
            place,
            integers_have_no_point: scope.draft == 4,
            ..Node::default()
        });
        Ok(self.nodes.len() - 1)
    }

    fn add(&mut self, json: Json<'a>, scope: &Scope) -> Parsed<'a, NodeId> {
        if let Some(id) = self.by_place.get(&(scope.document, json.index)) {
            return Ok(*id);
        }
        if !json.is(Shape::Boolean) {
            shaped(json, Shape::Object, "a schema: an object, true or false")?;
        }
        let id = self.new_node(json, scope)?;
        self.by_place.insert((scope.document, json.index), id);
        self.nodes[id].refused_types = if json.boolean() == Some(false) { ALL_TYPES } else { 0 };
        let scope = self.enter(json, scope)?;
        if json.get("$dynamicAnchor").or_else(|| json.get("$recursiveAnchor")).is_some() {
            self.dynamic_anchors.push(id);
        }
        let only_refers = scope.draft <= 7 && json.get("$ref").is_some();
        for (key, value) in json.by_name() {
            if only_refers && !["$ref", "definitions", "$defs", "default"].contains(&&*key) {
                continue;
            }
            let outcome = assertion(&mut self.nodes[id], &key, value, json, scope.draft)
                .and_then(|()| self.of_contents(id, &key, value, json, &scope))
                .and_then(|()| self.of_whole(id, &key, value, &scope));
            let is_idle = matches!(&*key, "definitions" | "$defs")
                || matches!(&*key, "then" | "else") && json.get("if").is_none();
            if !is_idle || matches!(outcome, Err(Problem::TooLarge(_))) {
                self.note(outcome, id, &key, value, &scope)?;
            }
        }
        self.nodes[id].choices_by_value = self.choices_by_value(&self.nodes[id]);
        Ok(id)
    }

    /// Notes a keyword that could not be read. Only a limit stops the parser.
    fn note(
        &mut self,
        outcome: Parsed<'a>,
        id: NodeId,
        key: &str,
        value: Json,
        scope: &Scope,
    ) -> Parsed<'a> {
        match outcome {
            Ok(()) | Err(Problem::TooLarge(_)) => return outcome,
            Err(Problem::Expected(json, what)) if scope.checks == Checks::Strict => {
                self.invalid.entry(id).or_insert((json, what));
            }
            Err(_) => {}
        }
        // Invalid keywords can lie within each other, so their whole texts would take too much memory.
        let mut hasher = DefaultHasher::new();
        value.text().hash(&mut hasher);
        self.nodes[id].opaque.push((key.to_owned(), hasher.finish()));
        let what = match value.string() {
            Some(link) if key == "$ref" => format!("$ref to {link}"),
            _ => format!("invalid \"{key}\""),
        };
        self.cannot_check(id, ALL_TYPES, &what);
        Ok(())
    }

    /// An enum whose values have titles is written as hundreds of alternatives.
    fn choices_by_value(&self, node: &Node) -> Option<BTreeMap<String, Vec<NodeId>>> {
        let mut index = BTreeMap::<String, Vec<NodeId>>::new();
        for choice in node.any_of.iter().chain(&node.one_of) {
            for value in self.nodes[*choice].values.as_ref()?.keys() {
                index.entry(value.clone()).or_default().push(*choice);
            }
        }
        (node.any_of.is_empty() != node.one_of.is_empty()).then_some(index)
    }

    /// Notes the names of a subschema, and returns the scope within it.
    fn enter(&mut self, json: Json<'a>, outer: &Scope) -> Parsed<'a, Scope> {
        let id = json.get_string(if outer.draft == 4 { "id" } else { "$id" }).unwrap_or_default();
        let (relative, fragment) = address::split(&id);
        let mut scope = outer.clone();
        let mut names = Vec::from_iter((json.index == 0).then(|| outer.base.to_string()));
        if !relative.is_empty() {
            scope.base = address::resolve(&outer.base, relative).into();
            names.push(scope.base.to_string());
        }
        if scope.base.len() > MAX_NAME_BYTES {
            return Err(Problem::TooLarge(json));
        }
        let anchors = ["$anchor", "$dynamicAnchor"].map(|key| json.get_string(key));
        for anchor in anchors.iter().flatten().map(|anchor| &**anchor).chain([fragment]) {
            names.extend((!anchor.is_empty()).then(|| format!("{}#{anchor}", scope.base)));
        }
        self.named.extend(names.into_iter().map(|name| (name, (json, scope.clone()))));
        Ok(scope)
    }

    /// The keywords about the characters, items and properties of a value.
    fn of_contents(
        &mut self,
        id: NodeId,
        key: &str,
        value: Json<'a>,
        json: Json<'a>,
        scope: &Scope,
    ) -> Parsed<'a> {
        let has_tuple = || json.get("items").is_some_and(|items| items.is(Shape::Array));
        match (key, scope.draft) {
            ("pattern", _) => {
                let text = string(value)?.text();
                self.nodes[id].pattern = Some(self.pattern(id, STRING, &text, value)?);
            }
            ("items", ..2020) if has_tuple() => {
                self.nodes[id].first_items = self.list(value, scope)?
            }
            ("prefixItems", 2020) => self.nodes[id].first_items = self.list(value, scope)?,
            ("items", _) => self.nodes[id].other_items = self.add(value, scope)?,
            ("additionalItems", ..2020) if has_tuple() => {
                self.nodes[id].other_items = self.add(value, scope)?
            }
            ("contains", 6..) => {
                let bound = |key| json.get(key).filter(|_| scope.draft > 7).map(count).transpose();
                let least = bound("minContains")?.unwrap_or(1);
                let end = bound("maxContains")?.map_or(usize::MAX, |most| most + 1);
                self.nodes[id].contains = Some((self.add(value, scope)?, Count(least..end)));
                self.nodes[id].contains_evaluates = scope.draft == 2020;
            }
            ("properties", _) => {
                for (name, inner) in object(value)?.by_name() {
                    let inner = self.add(inner, scope)?;
                    if self.nodes[inner].is_constant() {
                        self.nodes[id].has_tags = true;
                    }
                    self.nodes[id].properties.insert(name.into_owned(), inner);
                }
            }
            ("patternProperties", _) => {
                for (pattern, inner) in object(value)?.by_name() {
                    let pattern = self.pattern(id, OBJECT, &pattern, inner)?;
                    let entry = (pattern, self.add(inner, scope)?);
                    self.nodes[id].pattern_properties.push(entry);
                }
            }
            ("additionalProperties", _) => {
                self.nodes[id].other_properties = self.add(value, scope)?
            }
            ("propertyNames", 6..) => self.nodes[id].property_names = self.add(value, scope)?,
            ("unevaluatedItems", 2019..) => {
                self.nodes[id].unevaluated_items = self.add(value, scope)?
            }
            ("unevaluatedProperties", 2019..) => {
                self.nodes[id].unevaluated_properties = self.add(value, scope)?
            }
            _ => {}
        }
        Ok(())
    }

    /// The keywords whose subschemas apply to the value itself.
    fn of_whole(&mut self, id: NodeId, key: &str, value: Json<'a>, scope: &Scope) -> Parsed<'a> {
        match (key, scope.draft) {
            ("$ref", _) => self.links.push((id, string(value)?, scope.clone())),
            ("$recursiveRef", 2019) | ("$dynamicRef", 2020) => {
                // The check of compatibility follows the link as if it were a `$ref`.
                self.cannot_check(id, ALL_TYPES, key);
                self.has_dynamic_links = true;
                let scope = Scope { checks: Checks::Forgiving, ..scope.clone() };
                self.links.push((id, value, scope));
            }
            ("anyOf" | "oneOf", _) if value.is(Shape::Array) && value.size() == 1 => {
                return Err(Problem::Tolerated);
            }
            ("allOf", _) => self.nodes[id].all_of = self.list(value, scope)?,
            ("anyOf", _) => self.nodes[id].any_of = self.list(value, scope)?,
            ("oneOf", _) => self.nodes[id].one_of = self.list(value, scope)?,
            ("not", _) => self.nodes[id].not = Some(self.add(value, scope)?),
            ("if", 7..) => self.nodes[id].condition = Some(self.add(value, scope)?),
            ("then", 7..) => self.nodes[id].then = self.add(value, scope)?,
            ("else", 7..) => self.nodes[id].otherwise = self.add(value, scope)?,
            ("definitions" | "$defs", _) => {
                let definitions = object(value)?.members().map(|(_, inner)| inner);
                for inner in definitions.filter(|inner| inner.is(Shape::Object)) {
                    self.add(inner, scope)?;
                }
            }
            ("dependencies", ..=7) | ("dependentRequired" | "dependentSchemas", 2019..) => {
                for (name, inner) in object(value)?.by_name() {
                    let needed = if inner.is(Shape::Array) {
                        let needed = self.new_node(inner, scope)?;
                        self.nodes[needed].required = names(inner)?;
                        needed
                    } else {
                        self.add(inner, scope)?
                    };
                    self.nodes[id].dependencies.push((name.into_owned(), needed));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn list(&mut self, json: Json<'a>, scope: &Scope) -> Parsed<'a, Vec<NodeId>> {
        let mut ids = Vec::new();
        for inner in shaped(json, Shape::Array, "an array of schemas")?.children() {
            ids.push(self.add(inner, scope)?);
        }
        Ok(ids)
    }

    fn pattern(
        &mut self,
        id: NodeId,
        types: Types,
        text: &str,
        json: Json<'a>,
    ) -> Parsed<'a, PatternId> {
        if !is_balanced(text) {
            return Err(Problem::Expected(json, "a regular expression whose brackets pair up"));
        }
        let pattern = self.patterns.add(text);
        if !self.patterns.can_check(pattern) {
            self.cannot_check(id, types, &format!("pattern {text}"));
        }
        Ok(pattern)
    }

    fn cannot_check(&mut self, id: NodeId, types: Types, what: &str) {
        let unchecked = &mut self.nodes[id].unchecked;
        if unchecked.iter().all(|(known, _)| *known != types) {
            let why = format!("Millrace cannot check the schema's {what}; use a schema without it");
            unchecked.push((types, why));
        }
    }

    fn follow(&mut self, id: NodeId, link: Json<'a>, scope: &Scope) -> Parsed<'a> {
        let text = link.text();
        // Confluent's registry also finds the `definitions` of a document under the name `$defs`.
        let older = || text.replacen("#/$defs/", "#/definitions/", 1);
        match self.find(&text, scope).or_else(|| self.find(&older(), scope)) {
            Some((json, scope)) => {
                let target = self.add(json, &scope)?;
                self.nodes[id].all_of.push(target);
            }
            None if text.contains("://json-schema.org/") => return Err(Problem::Tolerated),
            None => {
                let what = "a part of this schema, or the name of a reference; nothing is fetched";
                return Err(Problem::Expected(link, what));
            }
        }
        Ok(())
    }

    fn find(&mut self, link: &str, scope: &Scope) -> Option<(Json<'a>, Scope)> {
        let (relative, fragment) = address::split(link);
        // A reference is often named as `$ref` spells it, whatever the id of the schema is.
        let mut addresses =
            [&scope.base, ""].into_iter().map(|base| address::resolve(base, relative));
        let (mut json, scope) = addresses.find_map(|address| self.named.get(&address))?.clone();
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return self.named.get(&format!("{}#{fragment}", scope.base)).cloned();
        }
        for part in fragment.split('/').skip(1) {
            let members = self.passed.entry((scope.document, json.index)).or_insert_with(|| {
                let mut members = json.by_name();
                let items = json.children().enumerate().filter(|_| json.is(Shape::Array));
                members.extend(items.map(|(position, item)| (position.to_string().into(), item)));
                members
            });
            json = *members.get(address::unescape(part).as_str())?;
        }
        Some((json, scope))
    }
}

/// The keywords without subschemas.
fn assertion<'a>(
    node: &mut Node,
    key: &str,
    value: Json<'a>,
    json: Json,
    draft: u16,
) -> Parsed<'a> {
    let number = || value.number().ok_or(Problem::Expected(value, "a number"));
    let is_exclusive = |flag| key == flag || json.get(flag).and_then(Json::boolean) == Some(true);
    match key {
        "type" => node.refused_types = ALL_TYPES & !types(value)?,
        "default" => node.has_default = true,
        "enum" => allow_only(node, &mut shaped(value, Shape::Array, "an array")?.children()),
        "const" if draft > 4 => allow_only(node, &mut [value].into_iter()),
        "exclusiveMinimum" | "exclusiveMaximum" if value.is(Shape::Boolean) => {}
        "minimum" | "exclusiveMinimum" => {
            node.minimum = node.minimum.max(Some((number()?, is_exclusive("exclusiveMinimum"))));
        }
        "maximum" | "exclusiveMaximum" => {
            let bound = (number()?, !is_exclusive("exclusiveMaximum"));
            node.maximum = Some(node.maximum.unwrap_or(bound).min(bound));
        }
        "multipleOf" if number()? > Number::default() => node.multiple_of = value.number(),
        "multipleOf" => return Err(Problem::Tolerated),
        "minLength" => node.length.0.start = count(value)?,
        "maxLength" => node.length.0.end = count(value)? + 1,
        "minItems" => node.item_count.0.start = count(value)?,
        "maxItems" => node.item_count.0.end = count(value)? + 1,
        "minProperties" => node.property_count.0.start = count(value)?,
        "maxProperties" => node.property_count.0.end = count(value)? + 1,
        "uniqueItems" => {
            node.has_unique_items = shaped(value, Shape::Boolean, "true or false")?.raw() == "true"
        }
        "required" => node.required = names(value)?,
        _ => {}
    }
    Ok(())
}

fn allow_only(node: &mut Node, values: &mut dyn Iterator<Item = Json>) {
    let mut allowed = BTreeMap::new();
    node.absent_types = ALL_TYPES;
    for value in values {
        let text = value.print(Style::Comparable);
        if node.values.as_ref().is_none_or(|earlier| earlier.contains_key(&text)) {
            node.absent_types &= !type_of(value, false);
            allowed.insert(text, value.index);
        }
    }
    node.values = Some(allowed);
}

fn types(json: Json) -> Parsed<Types> {
    let listed = if json.is(Shape::Array) { json.children().collect() } else { vec![json] };
    listed.into_iter().try_fold(0, |types, name| {
        let found = TYPE_NAMES.iter().find(|(known, _)| name.string().as_deref() == Some(known));
        let what = "string, integer, number, object, array, boolean or null, in double quotes";
        Ok(types | found.ok_or(Problem::Expected(name, what))?.1)
    })
}

fn names(json: Json) -> Parsed<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for name in shaped(json, Shape::Array, "an array of names")?.children() {
        names.insert(string(name)?.text().into_owned());
    }
    Ok(names)
}

fn count(json: Json) -> Parsed<usize> {
    shaped(json, Shape::Number, "an integer from 0 on")?;
    let count: u128 = json.integer().ok_or(Problem::Tolerated)?;
    Ok(count.min(usize::MAX as u128 - 1) as usize)
}

fn string(json: Json) -> Parsed<Json> {
    shaped(json, Shape::String, "a string")
}

fn object(json: Json) -> Parsed<Json> {
    shaped(json, Shape::Object, "an object")
}

fn shaped<'a>(json: Json<'a>, shape: Shape, what: &'static str) -> Parsed<'a, Json<'a>> {
    if json.is(shape) { Ok(json) } else { Err(Problem::Expected(json, what)) }
}
