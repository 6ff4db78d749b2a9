//! Turns each row of `properties.tsv` that is obeyed into a typed constant, one module for each scope.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write;
use std::path::Path;
use std::{env, fs};

const TABLE: &str = "src/properties.tsv";

/// The scopes whose values this crate reads. The crate `metadata` reads those of users and addresses.
const SCOPES: [&str; 4] = ["broker", "topic", "group", "client-metrics"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={TABLE}");
    let mut modules = BTreeMap::from(SCOPES.map(|scope| (scope, String::new())));
    for row in fs::read_to_string(TABLE)?.lines().skip(1) {
        let columns = Vec::from_iter(row.split('\t'));
        let [scope, name, kind, default, valid, _, _, _, effect, _] = columns[..] else {
            return Err(format!("{TABLE}: not ten columns: {row}").into());
        };
        let Some(module) = modules.get_mut(scope).filter(|_| effect == "yes") else { continue };
        let constant = name.replace('.', "_").to_uppercase();
        let kind = kind_of(name, kind, valid).ok_or_else(|| format!("{TABLE}: no type: {row}"))?;
        let kind = format!("crate::key::{kind}");
        let kind = if default == "null" { format!("Option<{kind}>") } else { kind };
        writeln!(module, "/// `{name}`.")?;
        writeln!(module, "pub const {constant}: crate::Key<{kind}> = crate::Key::new({name:?});")?;
    }
    for (scope, module) in modules {
        fs::write(Path::new(&env::var("OUT_DIR")?).join(format!("{scope}.rs")), module)?;
    }
    Ok(())
}

/// The type in `key.rs` that stands for the values of a row.
fn kind_of(name: &str, kind: &str, valid: &str) -> Option<&'static str> {
    let may_be_negative = !valid.starts_with('[') || valid.contains('-');
    let is_time = name.ends_with(".ms");
    Some(match kind {
        "boolean" => "Boolean",
        "string" | "class" | "password" => "Text",
        "list" => "List",
        "double" => "Double",
        "short" => "Short",
        "int" if may_be_negative => "Int",
        "int" if is_time => "Millis",
        "int" => "Count",
        "long" if may_be_negative => "Long",
        "long" if is_time => "LongMillis",
        "long" => "LongCount",
        _ => return None,
    })
}
