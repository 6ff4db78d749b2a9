//! Cargo.toml names this library only for its features, and Cargo warns about a library that no code uses.

use indexmap as _;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
