//! The query of a URL. A key may have any bytes; all else is UTF-8.

use std::collections::BTreeMap;

use super::error::{Error, Result};

/// The parameters by name. The value of `key` keeps its escapes, since `key_encoding` decides about them.
pub fn parse(query: &str) -> Result<BTreeMap<String, String>> {
    let mut parameters = BTreeMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = text(name)?;
        let value = if name == "key" { value.to_owned() } else { text(value)? };
        if parameters.get(&name).is_some_and(|earlier| *earlier != value) {
            return Err(Error::invalid(format!("The parameter '{name}' has two values.")));
        }
        parameters.insert(name, value);
    }
    Ok(parameters)
}

/// The bytes that a text with `%XX` stands for. Any other percent sign stands for itself.
pub fn unescape(text: &str) -> Vec<u8> {
    percent_encoding::percent_decode_str(text).collect()
}

fn text(escaped: &str) -> Result<String> {
    String::from_utf8(unescape(&escaped.replace('+', " ")))
        .map_err(|_| Error::invalid("The query of the URL is not UTF-8."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_lose_no_byte() {
        assert_eq!(unescape("M%FCller%2b+%%4%"), b"M\xfcller++%%4%");
        assert_eq!(parse("topic=a+%C3%BC&&lines").unwrap()["topic"], "a ü");
        assert!(parse("topic=%FC").is_err() && parse("key=a&key=b").is_err());
    }
}
