//! Fuzzes the entry point of the same name.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| millrace_protocol_fuzz::packed(input));
