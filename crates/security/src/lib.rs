//! SASL mechanisms, JAAS entries and name mapping, without I/O.
