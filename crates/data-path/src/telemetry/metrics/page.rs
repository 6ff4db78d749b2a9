//! A page in the OpenMetrics text format. `catalog.tsv` has the type, labels and meaning of each metric.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use millrace_host::Histogram;

use super::catalog::{CatalogRow, HistogramMetric, Metric};

/// The values of a sample's labels, in the order of the catalog.
pub type Labels<'a, const COUNT: usize> = &'a [&'a dyn Display; COUNT];

/// Takes samples in any order, and writes them in the order of the catalog.
#[derive(Default)]
pub struct Page(BTreeMap<usize, String>);

impl Page {
    /// The value of a metric without labels.
    pub fn set(&mut self, Metric(row): Metric<0>, value: impl Display) {
        self.write(row, "", &[], None, &value);
    }

    /// One sample of a gauge or counter.
    pub fn add<const LABELS: usize>(
        &mut self,
        Metric(row): Metric<LABELS>,
        labels: Labels<'_, LABELS>,
        value: impl Display,
    ) {
        self.write(row, "", labels, None, &value);
    }

    /// The samples of a histogram, in seconds.
    pub fn histogram<const LABELS: usize>(
        &mut self,
        HistogramMetric(row): HistogramMetric<LABELS>,
        labels: Labels<'_, LABELS>,
        histogram: &Histogram,
    ) {
        let mut count = 0;
        for (bound, up_to_bound) in histogram.cumulative() {
            // One division, so that the bound is printed with few digits.
            let seconds = bound.map(|bound| (bound.as_micros() as f64 / 1e6).to_string());
            count = up_to_bound;
            self.write(row, "_bucket", labels, seconds.as_deref().or(Some("+Inf")), &count);
        }
        self.write(row, "_sum", labels, None, &histogram.sum().as_secs_f64());
        self.write(row, "_count", labels, None, &count);
    }

    /// The text of the page, with the line that marks its end.
    pub fn finish(self) -> String {
        String::from_iter(self.0.into_values()) + "# EOF\n"
    }

    fn write(
        &mut self,
        row: &CatalogRow,
        suffix: &str,
        values: &[&dyn Display],
        bound: Option<&str>,
        value: &dyn Display,
    ) {
        let CatalogRow { place, name, kind, labels, meaning } = row;
        let text = self.0.entry(*place).or_insert_with(|| {
            format!("# HELP millrace_{name} {meaning}.\n# TYPE millrace_{name} {kind}\n")
        });
        text.extend(["millrace_", name, if *kind == "counter" { "_total" } else { suffix }]);
        let bound = bound.as_ref().map(|bound| ("le", bound as &dyn Display));
        let labels = labels.iter().copied().zip(values.iter().copied());
        let mut separator = "{";
        // Writing to a string cannot fail.
        for (label, value) in bound.into_iter().chain(labels) {
            text.extend([std::mem::replace(&mut separator, ","), label, "=\""]);
            let _ = write!(Escaped(text), "{value}");
            text.push('"');
        }
        let _ = writeln!(text, "{} {value}", if separator == "," { "}" } else { "" });
    }
}

/// A page of OpenMetrics in Prometheus' text format 0.0.4. Only the comments differ: a counter is
/// declared with `_total`, `unknown` is called `untyped`, and no line marks the end.
pub fn to_text_format(page: &str) -> String {
    let mut text = String::with_capacity(page.len());
    let mut help = None;
    for line in page.split_inclusive('\n') {
        let comment = |kind: &str| line.strip_prefix(kind)?.trim_end().split_once(' ');
        if let Some((_, meaning)) = comment("# HELP ") {
            help = Some(meaning);
        } else if let Some((name, kind)) = comment("# TYPE ") {
            let suffix = if kind == "counter" { "_total" } else { "" };
            if let Some(meaning) = help.take() {
                text.extend(["# HELP ", name, suffix, " ", meaning, "\n"]);
            }
            let kind = if kind == "unknown" { "untyped" } else { kind };
            text.extend(["# TYPE ", name, suffix, " ", kind, "\n"]);
        } else if line != "# EOF\n" {
            text.push_str(line);
        }
    }
    text
}

/// Escapes the value of a label. Clients choose the names of groups, and one malformed line makes
/// Prometheus discard the page.
struct Escaped<'a>(&'a mut String);

impl Write for Escaped<'_> {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        for character in text.chars() {
            match character {
                '\\' | '"' => self.0.extend(['\\', character]),
                '\n' => self.0.push_str("\\n"),
                // Control characters become Unicode's pictures of them, so that different names
                // stay different.
                '\0'..' ' => self.0.extend(char::from_u32(0x2400 + u32::from(character))),
                _ => self.0.push(character),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::telemetry::metrics::catalog;

    #[test]
    fn the_text_format_has_its_own_comments() {
        let open = "# HELP a Of a.\n# TYPE a counter\na_total 1\n# TYPE b unknown\nb 2\n# EOF\n";
        let text =
            "# HELP a_total Of a.\n# TYPE a_total counter\na_total 1\n# TYPE b untyped\nb 2\n";
        assert_eq!(to_text_format(open), text);
    }

    #[test]
    fn buckets_are_cumulative_and_labels_are_escaped() {
        let mut page = Page::default();
        let histogram = Histogram::default();
        for micros in [100, 400, 59_999_500] {
            histogram.observe(Duration::from_micros(micros));
        }
        page.histogram(catalog::LOG_SYNC_SECONDS, &[&"a\"\\\n\0"], &histogram);
        let text = page.finish().replace(r#"directory="a\"\\\n␀""#, "D");
        for line in [
            "bucket{le=\"0.0001\",D} 1",
            "bucket{le=\"0.0004\",D} 2",
            "bucket{le=\"26.2144\",D} 2",
            "bucket{le=\"+Inf\",D} 3",
            "sum{D} 60",
            "count{D} 3",
        ] {
            assert!(text.contains(&format!("\nmillrace_log_sync_seconds_{line}\n")), "{text}");
        }
    }
}
