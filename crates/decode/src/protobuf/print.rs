//! Prints a syntax tree in the layout of Confluent's registry.
//!
//! Ids and GUIDs follow from this text, so each space counts. For example, an empty line inside a
//! nested message is indented.

use super::tree::{
    Enum, Field, File, ImportKind, LAST_FIELD, Label, Message, Origin, Range, Reserved, Service,
    Setting, Syntax, Value, Visibility,
};

struct Printer {
    text: String,
    depth: usize,
    max_bytes: usize,
    is_edition: bool,
}

/// `None` if the text has over `max_bytes`. Indentation can make it many times as long as its source.
pub fn print(file: &File, max_bytes: usize) -> Option<String> {
    let mut printer =
        Printer { text: String::new(), depth: 0, max_bytes, is_edition: file.is_edition() };
    printer.file(file);
    // An empty text is no schema.
    if printer.text.is_empty() {
        printer.write("syntax = \"proto2\";\n");
    }
    (printer.text.len() <= max_bytes).then_some(printer.text)
}

/// Bytes with the escapes of C, as a descriptor has the default of a field.
pub fn escaped_bytes(bytes: &[u8]) -> String {
    String::from_iter(bytes.iter().map(|byte| match byte {
        b'\n' | b'\r' | b'\t' | b'"' | b'\'' | b'\\' | b' '..=b'~' => {
            byte.escape_ascii().to_string()
        }
        _ => format!("\\{byte:03o}"),
    }))
}

impl Printer {
    fn write(&mut self, text: &str) {
        for line in text.split_inclusive('\n') {
            if self.text.len() > self.max_bytes {
                return;
            }
            if self.text.ends_with('\n') {
                self.text.extend(std::iter::repeat_n("  ", self.depth));
            }
            self.text.push_str(line);
        }
    }

    fn indented<T>(&mut self, items: &[T], mut print: impl FnMut(&mut Printer, &T)) {
        self.depth += 1;
        items.iter().for_each(|item| print(self, item));
        self.depth -= 1;
    }

    /// A line break and the indented items, if there are any.
    fn section<T>(&mut self, items: &[T], print: impl FnMut(&mut Printer, &T)) {
        self.break_if(!items.is_empty());
        self.indented(items, print);
    }

    fn break_if(&mut self, is_needed: bool) {
        if is_needed {
            self.write("\n");
        }
    }

    fn file(&mut self, file: &File) {
        match file.syntax {
            Some(Syntax::Proto2) => self.write("syntax = \"proto2\";\n"),
            Some(Syntax::Proto3) => self.write("syntax = \"proto3\";\n"),
            Some(Syntax::Edition(edition)) => {
                self.write(&format!("edition = \"{}\";\n", edition.name()));
            }
            None => {}
        }
        if !file.package.is_empty() {
            self.write(&format!("package {};\n", file.package));
        }
        // Confluent leaves weak imports out.
        self.break_if(file.imports.iter().any(|(kind, _)| *kind != ImportKind::Weak));
        for (wanted, word) in [(ImportKind::Plain, "import"), (ImportKind::Public, "import public")]
        {
            for (_, path) in file.imports.iter().filter(|(kind, _)| *kind == wanted) {
                self.write(&format!("{word} {};\n", quoted_name(path)));
            }
        }
        let body = &file.body;
        self.break_if(!body.options.is_empty());
        body.options.iter().for_each(|option| self.option_statement(option));
        self.break_if(has_types(body));
        self.types(body);
        self.break_if(!body.extends.is_empty());
        self.extends(body);
        self.break_if(!file.services.is_empty());
        file.services.iter().for_each(|service| self.service(service));
    }

    fn types(&mut self, owner: &Message) {
        for message in owner.messages.iter().filter(|message| message.origin == Origin::Statement) {
            self.visibility(message.visibility);
            self.write(&format!("message {} ", message.name));
            self.body(message);
        }
        owner.enums.iter().for_each(|declared| self.enumeration(declared));
    }

    fn visibility(&mut self, visibility: Option<Visibility>) {
        if let Some(visibility) = visibility {
            self.write(&format!("{} ", visibility.keyword()));
        }
    }

    fn extends(&mut self, owner: &Message) {
        for extend in &owner.extends {
            self.write(&format!("extend {} {{", extend.extendee));
            self.section(&extend.fields, |printer, field| printer.field(field, owner));
            self.write("}\n");
        }
    }

    fn body(&mut self, message: &Message) {
        let (plain, members) = message.fields_by_oneof();
        let (groups, fields) = groups_and_fields(&plain);
        self.write("{");
        self.section(&message.reserved, |printer, items| printer.reserved(items));
        self.section(&message.options, Printer::option_statement);
        self.section(&fields, |printer, field| printer.field(field, message));
        let oneofs = Vec::from_iter(message.oneofs.iter().zip(members));
        self.section(&oneofs, |printer, (oneof, members)| {
            let (groups, fields) = groups_and_fields(members);
            printer.write(&format!("oneof {} {{", oneof.name));
            printer.section(&oneof.options, Printer::option_statement);
            printer.section(&fields, |printer, field| printer.field(field, message));
            printer.section(&groups, |printer, group| printer.field(group, message));
            printer.write("}\n");
        });
        self.section(&groups, |printer, group| printer.field(group, message));
        self.section(&message.extension_ranges, |printer, statement| {
            let ranges = Vec::from_iter(statement.ranges.iter().copied().map(range));
            printer.write(&format!("extensions {}", ranges.join(", ")));
            printer.bracketed_options(&statement.options);
            printer.write(";\n");
        });
        self.break_if(!message.extends.is_empty());
        self.indented(&[message], |printer, message| printer.extends(message));
        self.break_if(has_types(message));
        self.indented(&[message], |printer, message| printer.types(message));
        self.write("}\n");
    }

    fn field(&mut self, field: &Field, owner: &Message) {
        self.write(match field.label {
            Some(Label::Optional) => "optional ",
            Some(Label::Required) => "required ",
            Some(Label::Repeated) => "repeated ",
            None => "",
        });
        if let Some(group) = field.implied.filter(|_| field.is_group) {
            let group = &owner.messages[group];
            self.write(&format!("group {} = {}", group.name, field.number));
            self.bracketed_options(&field.options);
            self.write(" ");
            self.body(group);
        } else {
            self.write(&format!("{} {} = {}", field.type_name, field.name, field.number));
            self.bracketed_options(&field.options);
            self.write(";\n");
        }
    }

    fn reserved(&mut self, items: &[Reserved]) {
        let items = Vec::from_iter(items.iter().map(|item| match item {
            Reserved::Numbers(numbers) => range(*numbers),
            Reserved::Name(name) if self.is_edition && is_identifier(name) => name.clone(),
            Reserved::Name(name) => quoted_name(name),
        }));
        self.write(&format!("reserved {};\n", items.join(", ")));
    }

    fn enumeration(&mut self, declared: &Enum) {
        self.visibility(declared.visibility);
        self.write(&format!("enum {} {{", declared.name));
        self.break_if(
            declared.reserved.len() + declared.options.len() + declared.constants.len() > 0,
        );
        self.indented(&declared.reserved, |printer, items| printer.reserved(items));
        self.indented(&declared.options, Printer::option_statement);
        self.indented(&declared.constants, |printer, constant| {
            printer.write(&format!("{} = {}", constant.name, constant.number));
            printer.bracketed_options(&constant.options);
            printer.write(";\n");
        });
        self.write("}\n");
    }

    fn service(&mut self, service: &Service) {
        self.write(&format!("service {} {{", service.name));
        self.section(&service.options, Printer::option_statement);
        self.section(&service.methods, |printer, method| {
            let [request, response] = [&method.request, &method.response].map(|payload| {
                [if payload.is_stream { "stream " } else { "" }, &payload.type_name].concat()
            });
            printer.write(&format!("rpc {} ({request}) returns ({response})", method.name));
            if !method.options.is_empty() {
                printer.write(" {");
                printer.section(&method.options, Printer::option_statement);
                printer.write("}");
            }
            printer.write(";\n");
        });
        self.write("}\n");
    }

    fn option_statement(&mut self, option: &Setting) {
        self.write("option ");
        self.option(option);
        self.write(";\n");
    }

    fn bracketed_options(&mut self, options: &[Setting]) {
        if !options.is_empty() {
            self.write(" ");
            self.bracketed(options, Printer::option);
        }
    }

    /// A single item stands on the line of its brackets.
    fn bracketed<T>(&mut self, items: &[T], print: fn(&mut Printer, &T)) {
        self.write("[");
        match items {
            [only] => print(self, only),
            _ => self.one_on_each_line(items, print),
        }
        self.write("]");
    }

    fn one_on_each_line<T>(&mut self, items: &[T], print: fn(&mut Printer, &T)) {
        let mut left = items.len();
        self.write("\n");
        self.indented(items, |printer, item| {
            left -= 1;
            print(printer, item);
            printer.write(if left > 0 { ",\n" } else { "\n" });
        });
    }

    fn option(&mut self, option: &Setting) {
        let [open, close] = if option.is_custom { ["(", ")"] } else { ["", ""] };
        self.write(&[open, &option.name, close].concat());
        if !matches!(option.value, Value::Part(_)) {
            self.write(" = ");
        }
        match &option.value {
            Value::List(elements) => self.bracketed(elements, Printer::value),
            value => self.value(value),
        }
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Text(text) => self.write(&quoted(&text.chars)),
            Value::Bytes(bytes) => self.write(&format!("\"{}\"", escaped_bytes(bytes))),
            Value::Number(word) | Value::Word(word) => self.write(word),
            Value::List(elements) => {
                self.write("[");
                self.one_on_each_line(elements, Printer::value);
                self.write("]");
            }
            Value::Map(entries) => {
                self.write("{");
                self.one_on_each_line(entries, |printer, (key, value)| {
                    printer.write(&format!("{key}: "));
                    printer.value(value);
                });
                self.write("}");
            }
            Value::Part(inner) => {
                self.write(".");
                self.option(inner);
            }
        }
    }
}

fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_')
}

fn has_types(owner: &Message) -> bool {
    !owner.enums.is_empty() || owner.messages.iter().any(|inner| inner.origin == Origin::Statement)
}

/// A group of a descriptor is printed as a field whose type is a message, as Confluent does.
fn groups_and_fields<'a>(fields: &[&'a Field]) -> (Vec<&'a Field>, Vec<&'a Field>) {
    fields.iter().partition(|field| field.is_group && field.implied.is_some())
}

fn range(Range { first, last }: Range) -> String {
    match last {
        None => first.to_string(),
        Some(LAST_FIELD..) => format!("{first} to max"),
        Some(last) => format!("{first} to {last}"),
    }
}

/// A reserved name or an import. Confluent escapes nothing there, so only those characters are
/// escaped that would be read differently.
fn quoted_name(name: &str) -> String {
    format!("\"{}\"", name.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
}

fn quoted(text: &str) -> String {
    let mut result = String::from('"');
    for char in text.chars() {
        match char {
            '\\' | '\'' | '"' => result.extend(['\\', char]),
            '\u{7}'..='\r' => result.extend(['\\', b"abtnvfr"[char as usize - 7].into()]),
            _ => result.push(char),
        }
    }
    result + "\""
}
