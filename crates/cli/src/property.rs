//! `millrace property`: one value of a properties file, for scripts.

use std::path::PathBuf;

use clap::Args;
use millrace_command_support::failure::Failure;
use millrace_command_support::properties::GivenProperties;

/// Print the value that a file gives to a property, if it has one.
#[derive(Args, Debug)]
pub struct PropertyArgs {
    /// The properties file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The name of the property
    #[arg(value_name = "NAME")]
    name: String,
}

/// Runs `millrace property`.
pub fn run(args: &PropertyArgs) -> Result<(), Failure> {
    let properties = GivenProperties::read(Some(&args.file))?;
    if let Some(value) = properties.peek(&args.name) {
        println!("{value}");
    }
    Ok(())
}
