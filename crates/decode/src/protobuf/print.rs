//! Prints a descriptor as a `.proto` file. The descriptor may be invalid: the parser then says so.

mod part;

use std::collections::BTreeMap;

use protox::prost_reflect::DynamicMessage;
use protox::prost_reflect::prost_types::field_descriptor_proto::Label;

use self::part::{DescriptorView, quoted};
use super::schema::{COUNTS_ENTRIES, Scalar, json_name, scalar_name};
use crate::limits::MAX_NAME_BYTES;

/// The highest number of a field.
const LAST_FIELD: i32 = (1 << 29) - 1;

/// The order of what is printed. Messages keep theirs, because records name them by index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Parsing the text gives the descriptor back.
    Declared,
    /// Imports and ranges are sorted, and nested messages precede fields, which go by number.
    Normal,
}

struct Printer {
    order: Order,
    is_proto3: bool,
    /// Whether the index of a message depends on whether the entries of maps count.
    has_shifted_index: bool,
    depth: usize,
    text: String,
}

/// The messages that a file or message declares. Each is printed once.
struct Scope<'a> {
    /// With a dot before it, unless it is empty.
    name: String,
    positions: BTreeMap<&'a str, usize>,
    /// Those with a statement of their own.
    plain: BTreeMap<usize, DescriptorView<'a>>,
    /// The groups and entries of maps, which their fields declare.
    implied: BTreeMap<usize, DescriptorView<'a>>,
}

pub fn print(descriptor: &DynamicMessage, order: Order) -> String {
    let file = DescriptorView(descriptor);
    let is_proto3 = file.text("syntax") == "proto3";
    let mut printer =
        Printer { order, is_proto3, has_shifted_index: false, depth: 0, text: String::new() };
    printer.head(file);
    let package = file.text("package");
    let name = if package.is_empty() { String::new() } else { format!(".{package}") };
    printer.contents(file, Scope::of(file, "message_type", name));
    for service in file.parts("service") {
        printer.service(service);
    }
    if printer.has_shifted_index && order == Order::Declared {
        printer.line(COUNTS_ENTRIES);
    }
    printer.text
}

impl<'a> Scope<'a> {
    fn of(owner: DescriptorView<'a>, key: &str, mut name: String) -> Scope<'a> {
        // The parser refuses a longer name. Until then it must not be copied for each message.
        name.truncate(name.floor_char_boundary(2 * MAX_NAME_BYTES));
        let mut scope = Scope {
            name,
            positions: BTreeMap::new(),
            plain: BTreeMap::new(),
            implied: BTreeMap::new(),
        };
        for (position, message) in owner.parts(key).into_iter().enumerate() {
            scope.positions.insert(message.name(), position);
            scope.plain.insert(position, message);
        }
        for field in [owner.parts("field"), owner.parts("extension")].concat() {
            if let Some(position) = scope.position(field)
                && scope.plain.get(&position).is_some_and(|message| implies(field, *message))
            {
                scope.implied.extend(scope.plain.remove_entry(&position));
            }
        }
        scope
    }

    fn position(&self, field: DescriptorView) -> Option<usize> {
        let written = field.text("type_name");
        let (scope, name) = written.rsplit_once('.').unwrap_or(("", written));
        let is_here =
            if written.starts_with('.') { self.name == scope } else { self.name.ends_with(scope) };
        self.positions.get(name).copied().filter(|_| is_here)
    }

    /// The position of the message that `field` declares.
    fn implied_by(&self, field: DescriptorView) -> Option<usize> {
        let position = self.position(field)?;
        implies(field, *self.implied.get(&position)?).then_some(position)
    }
}

/// Whether an index can mean two of these messages, by whether it counts the entries of maps.
fn has_shifted_index(nested: &[DescriptorView]) -> bool {
    let is_written = |message: &&DescriptorView| !message.is_map_entry();
    let written = nested.iter().filter(is_written).count();
    written > 1 && nested.iter().take_while(is_written).count() < written
}

fn implies(field: DescriptorView, message: DescriptorView) -> bool {
    is_group(field)
        || message.is_map_entry()
            && message.list("field").len() == 2
            && field.number("label") == Label::Repeated as i32
            && message.name() == json_name(&format!("_{}Entry", field.name()))
}

fn is_group(field: DescriptorView) -> bool {
    field.number("type") == Scalar::Group as i32
}

impl Printer {
    fn line(&mut self, line: &str) {
        self.text.extend([&"  ".repeat(self.depth), line, "\n"]);
    }

    fn open(&mut self, head: &str) {
        self.text.extend((self.depth == 0).then_some('\n'));
        self.line(&format!("{head} {{"));
        self.depth += 1;
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line("}");
    }

    fn statements(&mut self, mut lines: Vec<String>) {
        if self.order == Order::Normal {
            lines.sort();
        }
        lines.iter().for_each(|line| self.line(line));
    }

    fn options(&mut self, owner: DescriptorView) {
        owner.options().iter().for_each(|option| self.line(&format!("option {option};")));
    }

    fn head(&mut self, file: DescriptorView) {
        self.line(if self.is_proto3 { "syntax = \"proto3\";" } else { "syntax = \"proto2\";" });
        if !file.text("package").is_empty() {
            self.line(&format!("package {};", file.text("package")));
        }
        let imports = (0..).zip(file.list("dependency")).map(|(position, name)| {
            let is_in = |key| file.list(key).iter().any(|listed| listed.as_i32() == Some(position));
            let kinds = [("public_dependency", "public "), ("weak_dependency", "weak ")];
            let kind = kinds.iter().find(|(key, _)| is_in(key)).map_or("", |(_, kind)| kind);
            format!("import {kind}{};", quoted(name.as_str().unwrap_or_default()))
        });
        self.statements(imports.collect());
        self.options(file);
    }

    fn message(&mut self, head: &str, message: DescriptorView, outer: &str) {
        self.open(head);
        self.options(message);
        self.ranges(message, LAST_FIELD, 1);
        self.contents(
            message,
            Scope::of(message, "nested_type", format!("{outer}.{}", message.name())),
        );
        self.close();
    }

    fn contents(&mut self, owner: DescriptorView, mut scope: Scope) {
        let mut fields = owner.parts("field");
        self.has_shifted_index |= has_shifted_index(&owner.parts("nested_type"));
        if self.order == Order::Normal && scope.implied.values().all(|part| part.is_map_entry()) {
            fields.sort_by_cached_key(|field| field.number("number"));
            self.messages_before(usize::MAX, &mut scope);
        }
        let declared = owner.parts("oneof_decl");
        let oneof_of = |field: DescriptorView| {
            let index = usize::try_from(field.get("oneof_index")?.as_i32()?).ok()?;
            (index < declared.len() && !field.is("proto3_optional")).then_some(index)
        };
        let mut oneofs = vec![Vec::new(); declared.len()];
        for field in &fields {
            oneof_of(*field).into_iter().for_each(|index| oneofs[index].push(*field));
        }
        for field in fields {
            let Some(index) = oneof_of(field) else {
                self.messages_before(scope.implied_by(field).unwrap_or(0), &mut scope);
                self.field(field, self.label(field), &mut scope);
                continue;
            };
            self.oneof(declared[index], &std::mem::take(&mut oneofs[index]), &mut scope);
        }
        for extension in owner.parts("extension") {
            self.messages_before(scope.implied_by(extension).unwrap_or(0), &mut scope);
            self.open(&format!("extend {}", extension.text("extendee")));
            self.field(extension, self.label(extension), &mut scope);
            self.close();
        }
        self.messages_before(usize::MAX, &mut scope);
        owner.parts("enum_type").into_iter().for_each(|declared| self.enumeration(declared));
    }

    fn messages_before(&mut self, position: usize, scope: &mut Scope) {
        while let Some(first) = scope.plain.first_entry().filter(|first| *first.key() < position) {
            let message = first.remove();
            self.message(&format!("message {}", message.name()), message, &scope.name);
        }
    }

    fn oneof(&mut self, oneof: DescriptorView, fields: &[DescriptorView], scope: &mut Scope) {
        if !fields.is_empty() {
            let group = fields.iter().find_map(|field| scope.implied_by(*field));
            self.messages_before(group.unwrap_or(0), scope);
            self.open(&format!("oneof {}", oneof.name()));
            self.options(oneof);
            fields.iter().for_each(|field| self.field(*field, "", scope));
            self.close();
        }
    }

    fn label(&self, field: DescriptorView) -> &'static str {
        match Label::try_from(field.number("label")) {
            Ok(Label::Repeated) => "repeated ",
            Ok(Label::Required) => "required ",
            _ if self.is_proto3 && !field.is("proto3_optional") => "",
            _ => "optional ",
        }
    }

    fn field(&mut self, field: DescriptorView, label: &str, scope: &mut Scope) {
        let name = field.name();
        let mut options = Vec::from_iter(default(field).map(|value| format!("default = {value}")));
        if !["", &json_name(name)].contains(&field.text("json_name"))
            && field.get("extendee").is_none()
        {
            options.push(format!("json_name = {}", quoted(field.text("json_name"))));
        }
        options.extend(field.options());
        let tail = format!("= {}{}", field.number("number"), bracketed(&options));
        match scope.implied_by(field).and_then(|position| scope.implied.remove(&position)) {
            Some(group) if is_group(field) => {
                self.message(&format!("{label}group {} {tail}", group.name()), group, &scope.name);
            }
            Some(entry) => {
                let types = Vec::from_iter(entry.parts("field").into_iter().map(type_name));
                self.line(&format!("map<{}> {name} {tail};", types.join(", ")));
            }
            None => self.line(&format!("{label}{} {name} {tail};", type_name(field))),
        }
    }

    /// The end of a message's range lies one `beyond` its last number, and that of an enum's does not.
    fn ranges(&mut self, owner: DescriptorView, highest: i32, beyond: i32) {
        let mut lines = Vec::new();
        for (key, word) in [("reserved_range", "reserved"), ("extension_range", "extensions")] {
            for range in owner.parts(key) {
                let start = range.number("start");
                let end = match range.number("end").saturating_sub(beyond) {
                    last if last == start => String::new(),
                    last if last >= highest => " to max".to_owned(),
                    last => format!(" to {last}"),
                };
                lines.push(format!("{word} {start}{end}{};", bracketed(&range.options())));
            }
        }
        let names = owner.list("reserved_name").iter().filter_map(|name| name.as_str());
        lines.extend(names.map(|name| format!("reserved {};", quoted(name))));
        self.statements(lines);
    }

    fn enumeration(&mut self, declared: DescriptorView) {
        self.open(&format!("enum {}", declared.name()));
        self.options(declared);
        self.ranges(declared, i32::MAX, 0);
        for value in declared.parts("value") {
            let options = bracketed(&value.options());
            self.line(&format!("{} = {}{options};", value.name(), value.number("number")));
        }
        self.close();
    }

    fn service(&mut self, service: DescriptorView) {
        self.open(&format!("service {}", service.name()));
        self.options(service);
        for method in service.parts("method") {
            let side = |streams, key| {
                [if method.is(streams) { "stream " } else { "" }, method.text(key)].concat()
            };
            let input = side("client_streaming", "input_type");
            let output = side("server_streaming", "output_type");
            let head = format!("rpc {}({input}) returns ({output})", method.name());
            if method.options().is_empty() {
                self.line(&format!("{head};"));
            } else {
                self.open(&head);
                self.options(method);
                self.close();
            }
        }
        self.close();
    }
}

fn default(field: DescriptorView) -> Option<String> {
    let text = field.get("default_value")?.as_str()?;
    Some(match (Scalar::try_from(field.number("type")), text.parse::<f64>()) {
        (Ok(Scalar::String), _) => quoted(text),
        // A descriptor has these bytes with their escapes.
        (Ok(Scalar::Bytes), _) => format!("\"{text}\""),
        (Ok(Scalar::Double), Ok(number)) => format!("{number:?}").to_lowercase(),
        (Ok(Scalar::Float), Ok(number)) => format!("{:?}", number as f32).to_lowercase(),
        _ => text.to_owned(),
    })
}

fn type_name(field: DescriptorView<'_>) -> &str {
    match (field.text("type_name"), Scalar::try_from(field.number("type"))) {
        ("", Ok(scalar)) => scalar_name(scalar),
        (name, _) => name,
    }
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}
