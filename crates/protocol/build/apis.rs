//! Writes the table of API keys from `schema/apis.tsv` and the schemas of the extension APIs.

use crate::schema::Message;

/// The enum of API keys and the facts of each.
pub fn table(tsv: &str, extensions: &[Message]) -> String {
    let requests = extensions.iter().filter(|message| message.kind == "request");
    let own: Vec<String> = requests.map(extension_row).collect();
    let lines = tsv.lines().skip(1).chain(own.iter().map(String::as_str));
    let rows: Vec<Vec<&str>> = lines.map(|line| line.split('\t').collect()).collect();
    let (of_kafka, of_millrace) = rows.split_at(rows.len() - own.len());
    let mut text = "/// A request type of Kafka 4.4 or of Millrace, by its key on the wire.\n\
                    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]\n\
                    #[repr(i16)]\npub enum ApiKey {\n"
        .to_owned();
    for row in &rows {
        text += &format!("/// API key {}.\n{} = {},\n", row[0], row[1], row[0]);
    }
    text += "}\n\nimpl ApiKey {\n/// Every key of Kafka, in the order of the numbers.\n\
             pub const ALL: &[ApiKey] = &[\n";
    for row in of_kafka {
        text += &format!("ApiKey::{},\n", row[1]);
    }
    text += "];\n/// The keys of Millrace's own APIs, in the order of the numbers.\n\
             pub const EXTENSIONS: &[ApiKey] = &[\n";
    for row in of_millrace {
        text += &format!("ApiKey::{},\n", row[1]);
    }
    text += "];\n}\n\nconst FACTS: &[ApiFacts] = &[\n";
    for row in &rows {
        text += &facts(row);
    }
    text + "];\n"
}

/// The row that `apis.tsv` would have for an extension API. All its versions are flexible and stable.
fn extension_row(request: &Message) -> String {
    let name = request.name.strip_suffix("Request").expect("a request is named so");
    let versions = format!("{}-{}", request.versions.low, request.versions.high);
    format!("{}\t{name}\t\t{versions}\t{versions}\t0\tno\t\tno\tno\t0", request.api_key)
}

fn facts(row: &[&str]) -> String {
    let or_never = |text: &str| text.parse().unwrap_or(i16::MAX);
    let flexible_from = or_never(row[5]);
    let response_from = or_never(row[10]);
    let listener = |name: &str| row[2].split(',').any(|word| word == name);
    format!(
        "ApiFacts {{ name: \"{}\", valid: {}, stable: {}, flexible_from: {flexible_from}, \
         response_header_1_from: {response_from}, on_broker: {}, on_controller: {}, \
         forwardable: {} }},\n",
        row[1],
        versions(row[3]),
        versions(row[4]),
        listener("broker"),
        listener("controller"),
        row[9] == "yes",
    )
}

fn versions(text: &str) -> String {
    match text.split_once('-') {
        Some((low, high)) => format!("({low}, {high})"),
        None => "(0, -1)".to_owned(),
    }
}
