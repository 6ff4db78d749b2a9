//! Distinguished names as Java's `X500Principal.getName` prints them (RFC 2253). ACLs and mapping
//! rules match this text, so every character counts.

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The name with its last part first.
pub(super) fn print(name: &X509Name<'_>) -> String {
    let parts = name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

/// An attribute as names are compared: without differences of letter case, blanks and string types.
pub(super) fn canonical(part: &AttributeTypeAndValue<'_>) -> String {
    let Some(text) = text(part.attr_value()) else { return attribute(part) };
    let words = Vec::from_iter(text.split_whitespace());
    format!("{} {}", part.attr_type(), words.join(" ").to_lowercase())
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Some(text)) = (keyword, text(attribute.attr_value())) {
        return format!("{keyword}={}", escape(&text));
    }
    let encoded = attribute.attr_value().to_der_vec().unwrap_or_default();
    let hex: Vec<String> = encoded.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}=#{}", keyword.unwrap_or(&oid), hex.concat())
}

/// The value if it is a well-formed string. Nothing is replaced: two names must not become one.
fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes))
                .map(Result::ok)
                .collect()
        }
        _ => None,
    }
}

fn escape(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let leading = text.len() - text.trim_start_matches(BLANKS).len();
    let inner = leading..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (at, char) in text.char_indices() {
        match char {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(char) || !inner.contains(&at) => {
                escaped.extend(['\\', char]);
            }
            _ => escaped.push(char),
        }
    }
    escaped
}
