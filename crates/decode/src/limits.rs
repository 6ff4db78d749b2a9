//! Bounds on the stack, memory and time that one record or schema may take.

/// The longest text of one key or value, whatever the caller allows.
pub const MAX_OUTPUT_BYTES: usize = 4 << 20;

/// The size of the registry's answers for a schema and all its references together.
pub const MAX_ANSWER_BYTES: usize = 1 << 20;

/// The size of one `.proto` file without comments. Its parser needs many times as much memory.
pub(crate) const MAX_PROTO_FILE_BYTES: usize = 128 << 10;

/// The text of a `.proto` statement before its brace, which the parser may copy for each field.
pub(crate) const MAX_BLOCK_HEAD_BYTES: usize = 1 << 10;

/// The references of a schema, indirect ones included. Each costs a request to the registry.
pub(crate) const MAX_REFERENCES: usize = 100;

/// How deeply values may nest; the default of Protobuf's own libraries.
pub(crate) const MAX_DEPTH: usize = 100;

/// The fields of a Protobuf record, nested ones included. Fields are sorted in memory.
pub(crate) const MAX_FIELDS: usize = 1 << 19;

/// The size of a coordinator's key or value that is shown. Its tree takes many times as much memory.
pub(crate) const MAX_COORDINATOR_BYTES: usize = 1 << 20;

/// The length of a type's full name. Each use of a type compares such names.
pub(crate) const MAX_NAME_BYTES: usize = 512;

/// The parts of a Protobuf name. Each use of a type searches that many scopes.
pub(crate) const MAX_NAME_PARTS: usize = 24;

/// The size of a decimal, whose conversion takes quadratic time. A larger one is shown as bytes.
pub(crate) const MAX_DECIMAL_BYTES: usize = 64;

/// The length of an error about a schema, which may quote the schema.
pub(crate) const MAX_ERROR_BYTES: usize = 300;
