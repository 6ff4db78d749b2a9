//! Reads the plans that people give to commands, as editors and spreadsheets save them.

use std::path::Path;

use millrace_command_support::failure::Failure;
use millrace_host::properties::read_bytes;
use millrace_model::limits::MAX_PLAN_FILE_BYTES;

/// The text of a file or pipe in UTF-8, or in UTF-16 with a byte-order mark. Errors name the file.
pub fn read(path: &Path) -> Result<String, Failure> {
    let name = path.display();
    let bytes = read_bytes(path, MAX_PLAN_FILE_BYTES)
        .map_err(|error| Failure::new(format!("cannot read {name}: {error}")))?;
    decode(&bytes).map_err(|problem| Failure::new(format!("{name}, {problem}")))
}

pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let utf_16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> =
            bytes.chunks(2).map(|pair| unit([pair[0], *pair.get(1).unwrap_or(&0)])).collect();
        String::from_utf16(&units).map_err(|_| "line 1: the file is damaged UTF-16".to_owned())
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => match std::str::from_utf8(rest) {
            Ok(text) => Ok(text.to_owned()),
            Err(error) => {
                let before = &rest[..error.valid_up_to()];
                let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
                Err(format!("line {line}: a character is not UTF-8; save the file as UTF-8"))
            }
        },
    }
}
