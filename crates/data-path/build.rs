//! Turns each row of the catalog of metrics into a constant whose type has the number of its labels.

use std::error::Error;
use std::fmt::Write;
use std::path::Path;
use std::{env, fs};

const CATALOG: &str = "src/telemetry/metrics/catalog.tsv";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={CATALOG}");
    let mut code = String::new();
    for (place, row) in fs::read_to_string(CATALOG)?.lines().skip(1).enumerate() {
        let [name, kind, labels, meaning] = Vec::from_iter(row.split('\t'))[..] else {
            return Err(format!("{CATALOG}: not four columns: {row}").into());
        };
        let labels = Vec::from_iter(labels.split_terminator(','));
        let wrapper = if kind == "histogram" { "HistogramMetric" } else { "Metric" };
        writeln!(
            code,
            "#[doc = {meaning:?}]
            pub const {}: {wrapper}<{}> = {wrapper}(&CatalogRow {{
                place: {place}, name: {name:?}, kind: {kind:?}, labels: &{labels:?}, meaning: {meaning:?}
            }});",
            name.to_uppercase(),
            labels.len(),
        )?;
    }
    fs::write(Path::new(&env::var("OUT_DIR")?).join("catalog.rs"), code)?;
    Ok(())
}
