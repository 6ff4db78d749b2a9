//! Bounds on the stack, memory and time that one record or schema may take.

/// The longest text of one key or value, whatever the caller allows.
pub const MAX_OUTPUT_BYTES: usize = 4 << 20;

/// The size of the registry's answers for a schema and all its references together. Escapes make
/// them longer than the texts.
pub const MAX_ANSWER_BYTES: usize = 3 * MAX_SCHEMA_BYTES;

/// The size of one `.proto` file without comments. Its parser needs many times as much memory.
pub(crate) const MAX_PROTO_FILE_BYTES: usize = 128 << 10;

/// What a `.proto` file may grow to as a descriptor, and the decoded options of a descriptor. One
/// byte of a descriptor may stand for a long name, such as that of an enum's constant.
pub(crate) const MAX_EXPANDED_PROTO_BYTES: usize = 8 << 20;

/// The references of a schema, indirect ones included. Each costs a request to the registry.
pub const MAX_REFERENCES: usize = 100;

/// How deeply values may nest; the default of Protobuf's own libraries.
pub(crate) const MAX_DEPTH: usize = 100;

/// The fields of a Protobuf record, nested ones included. Fields are sorted in memory.
pub(crate) const MAX_FIELDS: usize = 1 << 19;

/// The fields that are examined for default values in one Protobuf record. Some print no text.
pub(crate) const MAX_EXAMINED_FIELDS: u64 = 1 << 24;

/// The size of a coordinator's key or value that is shown. Its tree takes many times as much memory.
pub(crate) const MAX_COORDINATOR_BYTES: usize = 1 << 20;

/// The length of a type's full name. Each use of a type compares such names.
pub(crate) const MAX_NAME_BYTES: usize = 512;

/// The aliases of an Avro schema's types, each counted as the full name of its type. Printing gives
/// each alias its namespace.
pub(crate) const MAX_ALIAS_BYTES: usize = 8 << 20;

/// The parts of a Protobuf name. Each use of a type searches that many scopes.
pub(crate) const MAX_NAME_PARTS: usize = 24;

/// The size of a decimal, whose conversion takes quadratic time. A larger one is shown as bytes.
pub(crate) const MAX_DECIMAL_BYTES: usize = 64;

/// The length of an error about a schema, which may quote the schema.
pub(crate) const MAX_ERROR_BYTES: usize = 300;

/// The text of a schema and all its references together.
pub const MAX_SCHEMA_BYTES: usize = 1 << 20;

/// The comparisons of types, fields and names that the checks of one registration may take.
pub const MAX_COMPATIBILITY_STEPS: u64 = 10_000_000;

/// The reasons that a check of compatibility lists.
pub(crate) const MAX_FINDINGS: usize = 20;

/// The steps that validation may take for each byte of a record.
pub(crate) const STEPS_PER_BYTE: u64 = 16;

/// Validation counts a record as this much longer, so that `{}` can meet many alternatives.
pub(crate) const FREE_BYTES: u64 = 64;

/// The steps of encoding a record, beyond those of its bytes. Defaults take steps and no input.
pub(crate) const FREE_ENCODING_STEPS: u64 = 20_000;

/// The bytes that one step scans, compares or copies.
pub(crate) const BYTES_PER_STEP: usize = 16;

/// How deeply arrays and objects of JSON may nest.
pub(crate) const MAX_JSON_DEPTH: usize = 128;

/// The values and keys of a JSON text. Its index takes 16 bytes for each.
pub(crate) const MAX_JSON_VALUES: usize = 1 << 20;

/// The subschemas of a JSON Schema. Each takes half a kilobyte.
pub(crate) const MAX_SUBSCHEMAS: usize = 30_000;

/// How many subschemas may be open at once while `$ref` is followed.
pub(crate) const MAX_SUBSCHEMA_DEPTH: usize = 300;

/// How many pairs of subschemas a check of compatibility may have open at once.
pub(crate) const MAX_COMPARISON_DEPTH: usize = 150;

/// The text of one regular expression.
pub(crate) const MAX_PATTERN_BYTES: usize = 4 << 10;

/// The automaton of one regular expression.
pub(crate) const MAX_AUTOMATON_BYTES: usize = 4 << 20;

/// The automata of one JSON Schema together.
pub(crate) const MAX_AUTOMATA_BYTES: usize = 12 << 20;

/// What a class such as `\p{L}` counts in that limit, before it is compiled.
pub(crate) const UNICODE_CLASS_BYTES: usize = 16 << 10;

/// What a look-ahead or look-behind counts in that limit, besides its automaton.
pub(crate) const LOOK_AROUND_BYTES: usize = 8 << 10;

/// The notes that the check of one record keeps for `unevaluatedItems` and `unevaluatedProperties`.
pub(crate) const MAX_EVALUATED: usize = 1 << 20;

/// The different regular expressions of one JSON Schema.
pub(crate) const MAX_PATTERNS: usize = 1_000;

/// The states of an automaton that one step visits.
pub(crate) const STATES_PER_STEP: usize = 4;

/// How deeply the brackets of a `.proto` file may nest. The parser recurses along them.
pub(crate) const MAX_PROTO_DEPTH: usize = 40;

/// The nested messages that are searched for a record whose index names the entry of a map.
pub(crate) const MAX_RECOUNTED_MESSAGES: usize = 100;

/// The reserved and extension ranges of a message or enum. Protobuf's libraries try each for each field.
pub(crate) const MAX_RANGES: usize = 500;

/// The ranges of an `extensions` statement with options, which a descriptor repeats for each range.
pub(crate) const MAX_RANGES_WITH_OPTIONS: usize = 4;

/// How deep in a key the defaults and aliases of fields are applied when keys are compared.
pub(crate) const MAX_KEY_DEPTH: usize = 16;

/// The fields of one schema whose defaults and aliases are applied. A small schema can repeat a type exponentially often.
pub(crate) const MAX_KEY_FIELDS: usize = 1_000;
