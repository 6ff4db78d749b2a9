//! The files that a registry knows, so that schemas use them without a reference.

use std::sync::LazyLock;

use super::names::Names;
use super::parse::{Extent, parse};
use super::schema::{Counting, Schema, link};
use super::source::Files;
use super::tree::File;

/// The file that declares Confluent's options.
pub const META: &str = "confluent/meta.proto";

/// The folders, each with the names of its files. Confluent's clients for Python and Go import
/// `Decimal` from `confluent/types`.
const PATHS: [(&str, &str); 5] = [
    ("confluent", "meta"),
    ("confluent/type", "decimal variant"),
    ("confluent/types", "decimal"),
    (
        "google/protobuf",
        "any api descriptor duration empty field_mask source_context struct timestamp type wrappers",
    ),
    (
        "google/type",
        "calendar_period color date datetime dayofweek decimal expr fraction interval latlng money \
         month phone_number postal_address quaternion timeofday",
    ),
];

/// The declarations of all built-in files. The last are those of [`META`].
pub static FILES: LazyLock<Vec<File>> = LazyLock::new(|| {
    let texts = include_str!("built_in.proto").split("\nsyntax").skip(1);
    let files = texts.map(|text| parse(&format!("syntax{text}"), Extent::Everything));
    files.collect::<Result<_, _>>().expect("the built-in files are valid")
});

pub static NAMES: LazyLock<Names> =
    LazyLock::new(|| Names::of(FILES.iter()).expect("the built-in names are short"));

/// The built-in types alone. They describe the standard options and Confluent's.
pub static SCHEMA: LazyLock<Schema> =
    LazyLock::new(|| link(&Files::default(), &Names::default(), Counting::Statements, &FILES));

/// Whether a Protobuf schema may import the file `name` without a reference.
pub fn is_built_in_import(name: &str) -> bool {
    let parts = name.strip_suffix(".proto").and_then(|path| path.rsplit_once('/'));
    parts.is_some_and(|(folder, stem)| {
        PATHS
            .iter()
            .any(|(known, stems)| *known == folder && stems.split(' ').any(|one| one == stem))
    })
}
