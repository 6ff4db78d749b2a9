//! Compiles every file of the repository's `proto/` into services and messages; needs no protoc.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    // Read at run time, since the checkout may have moved after this script was compiled.
    let top = Path::new(&env::var("CARGO_MANIFEST_DIR")?).join("../../proto");
    println!("cargo::rerun-if-changed={}", top.display());
    let mut files: Vec<PathBuf> = fs::read_dir(&top)?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()?;
    files.retain(|file| file.extension().is_some_and(|end| end == "proto"));
    files.sort();
    let descriptors = protox::compile(&files, [&top])?;
    tonic_prost_build::configure()
        .bytes(".")
        .include_file("packages.rs")
        .build_transport(false)
        .emit_rerun_if_changed(false)
        .compile_fds(descriptors)?;
    Ok(())
}
