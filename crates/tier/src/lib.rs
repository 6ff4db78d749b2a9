//! The older records of a partition in a store of objects.
