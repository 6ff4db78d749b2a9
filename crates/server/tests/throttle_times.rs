//! A quota writes its throttle time into a response that is encoded already.

use millrace_data_path::access::quota::throttle_time_position;
use millrace_protocol::api::ApiKey;
use millrace_server::api::{API_TABLE, Api};

/// The position of the throttle time in a response of 100 bytes, from the protocol's schema.
fn position_in_schema(key: ApiKey, version: i16) -> Option<usize> {
    let has = |range: &str| {
        let Some((from, to)) = range.split_once(['-', '+']) else {
            return range == version.to_string();
        };
        (from.parse().unwrap()..=to.parse().unwrap_or(i16::MAX)).contains(&version)
    };
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../protocol/schema/extensions");
    let mut schema = include_str!("../../protocol/schema/responses.txt").to_owned();
    for file in std::fs::read_dir(folder).unwrap() {
        schema += &std::fs::read_to_string(file.unwrap().path()).unwrap();
    }
    let mut lines = schema.split_once(&format!("\n{}Response ", key.name())).unwrap().1.lines();
    let is_flexible = has(lines.next().unwrap().split(' ').nth(3).unwrap());
    let fields =
        lines.map_while(|line| line.strip_prefix("  ")).map(|line| Vec::from_iter(line.split(' ')));
    let fields: Vec<_> =
        fields.filter(|words| !["", "struct"].contains(&words[0]) && has(words[2])).collect();
    let at = fields.iter().position(|words| words[0] == "ThrottleTimeMs")?;
    if fields[..at].iter().all(|words| words[1] == "int16") {
        return Some(2 * at);
    }
    assert_eq!(at, fields.len() - 1, "{key:?} has no fixed position");
    Some(96 - usize::from(is_flexible))
}

#[test]
fn the_throttle_time_is_found_in_every_response() {
    let is_encoded_whole = |key| matches!(key, ApiKey::Produce | ApiKey::ApiVersions);
    for &Api { key, versions: (oldest, newest), .. } in
        API_TABLE.iter().filter(|api| !is_encoded_whole(api.key))
    {
        for version in oldest..=newest {
            let expected = position_in_schema(key, version);
            assert_eq!(throttle_time_position(key, version, 100), expected, "{key:?} {version}");
        }
    }
}
