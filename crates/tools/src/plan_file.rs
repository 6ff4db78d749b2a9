//! Reset plans as CSV, which `--export` prints and `--from-file` reads: a line `TOPIC,PARTITION,OFFSET`
//! for each partition, with the group's id before it where there are several groups.
//!
//! Spreadsheets save CSV with a byte-order mark, as UTF-16, or with semicolons or tabs instead of
//! commas, and add a header, empty cells and lines. All of these are read.

use std::collections::BTreeMap;
use std::path::Path;

use csv::{ReaderBuilder, StringRecord, WriterBuilder};
use millrace_client::TopicPartition;
use millrace_command_support::failure::Failure;
use millrace_model::Offset;
use serde_json::{Value, json};

use crate::text_file;

/// The new offset of each partition.
pub type Plan = BTreeMap<TopicPartition, Offset>;

/// What may stand between two cells.
const DELIMITERS: [u8; 3] = [b',', b';', b'\t'];

/// Writes plans as CSV. With `with_groups`, each line begins with the group's id.
pub fn to_csv(plans: &BTreeMap<String, Plan>, with_groups: bool) -> Result<String, csv::Error> {
    let mut writer = WriterBuilder::new().from_writer(Vec::new());
    for (group, plan) in plans {
        for ((topic, partition), offset) in plan {
            let cells = [group, topic, &partition.to_string(), &offset.to_string()];
            writer.write_record(&cells[usize::from(!with_groups)..])?;
        }
    }
    let bytes = writer.into_inner().map_err(|error| error.into_error())?;
    Ok(String::from_utf8(bytes).expect("every cell is text"))
}

/// A plan as `-o json` prints it.
pub fn to_json(plan: &Plan) -> Value {
    let rows = plan.iter().map(|((topic, partition), offset)| json!({"topic": topic, "partition": partition, "offset": offset.get()}));
    rows.collect()
}

/// Reads the plan of each group. Lines without a group's id belong to `only_group`.
pub fn read(file: &Path, only_group: Option<&str>) -> Result<BTreeMap<String, Plan>, Failure> {
    let name = file.display();
    parse(&text_file::read(file)?, only_group)
        .map_err(|problem| Failure::new(format!("{name}, {problem}")))
}

fn parse(text: &str, only_group: Option<&str>) -> Result<BTreeMap<String, Plan>, String> {
    // Excel may name the delimiter in the first line. Its line end stays, for the line numbers.
    let named = text.strip_prefix("sep=").and_then(|rest| rest.get(1..));
    let text = named.filter(|rest| rest.starts_with(['\r', '\n'])).unwrap_or(text);
    let delimiter = DELIMITERS.into_iter().find(|delimiter| {
        let first = records(text, *delimiter).next();
        first.is_some_and(|first| first.is_ok_and(|(_, cells)| matches!(cells.len(), 3 | 4)))
    });
    let mut plans: BTreeMap<String, Plan> = BTreeMap::new();
    for record in records(text, delimiter.unwrap_or(DELIMITERS[0])) {
        let (line, cells) = record?;
        let cells: Vec<&str> = cells.iter().map(String::as_str).collect();
        let (group, [topic, partition, offset]) = match (&cells[..], only_group) {
            ([topic, partition, offset], Some(group)) => (group, [*topic, *partition, *offset]),
            ([group, topic, partition, offset], _) => (*group, [*topic, *partition, *offset]),
            (_, Some(_)) => return Err(format!("line {line}: expected TOPIC,PARTITION,OFFSET")),
            (_, None) => {
                return Err(format!("line {line}: expected GROUP,TOPIC,PARTITION,OFFSET"));
            }
        };
        if plans.is_empty() && partition.trim().eq_ignore_ascii_case("partition") {
            continue;
        }
        // `1.2E+05` has lost digits and `1.000` has two meanings, so only `1.0` is read.
        let number = |what: &str, cell: &str| {
            let cell = cell.trim();
            let number: Result<i64, _> = cell.strip_suffix(".0").unwrap_or(cell).parse();
            number.map_err(|_| {
                format!("line {line}: the {what} '{cell}' is not a whole number in plain digits")
            })
        };
        let index = i32::try_from(number("partition", partition)?).ok().filter(|index| *index >= 0);
        let index =
            index.ok_or_else(|| format!("line {line}: there is no partition {partition}"))?;
        let offset = Offset(number("offset", offset)?);
        let plan = plans.entry(group.to_owned()).or_default();
        plan.insert((topic.trim().to_owned(), index), offset);
    }
    Ok(plans)
}

/// The cells of each line that has any, with the line's number.
fn records(
    text: &str,
    delimiter: u8,
) -> impl Iterator<Item = Result<(u64, Vec<String>), String>> + '_ {
    let reader = ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(delimiter)
        .from_reader(text.as_bytes());
    let records = reader.into_records().map(|record| {
        let record = record.map_err(|error| error.to_string())?;
        Ok((record.position().map_or(0, csv::Position::line), filled_cells(&record)))
    });
    records.filter(|record| !matches!(record, Ok((_, cells)) if cells.is_empty()))
}

/// The cells without the empty ones that spreadsheets add at the end.
fn filled_cells(record: &StringRecord) -> Vec<String> {
    let mut cells: Vec<String> = record.iter().map(str::to_owned).collect();
    while cells.last().is_some_and(|cell| cell.trim().is_empty()) {
        cells.pop();
    }
    cells
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUPS: [&str; 6] =
        ["plain", "a,b", "say \"hi\"", "two\nlines", "semi;colon", " blanks and ü "];

    fn parse(bytes: &[u8], only_group: Option<&str>) -> Result<BTreeMap<String, Plan>, String> {
        let text = millrace_host::text::decode(bytes).map_err(|error| error.to_string())?;
        super::parse(&text, only_group)
    }

    fn plans() -> BTreeMap<String, Plan> {
        let plan =
            Plan::from([(("t".to_owned(), 0), Offset(5)), (("u.v-w_x".to_owned(), 11), Offset(0))]);
        GROUPS.into_iter().map(|group| (group.to_owned(), plan.clone())).collect()
    }

    #[test]
    fn every_name_survives_export_and_import() {
        let csv = to_csv(&plans(), true).unwrap();
        assert_eq!(parse(csv.as_bytes(), None), Ok(plans()));
        for group in GROUPS {
            let one = BTreeMap::from([(group.to_owned(), plans().remove(group).unwrap())]);
            let csv = to_csv(&one, false).unwrap();
            assert_eq!(csv, "t,0,5\nu.v-w_x,11,0\n");
            assert_eq!(parse(csv.as_bytes(), Some(group)), Ok(one));
        }
    }

    #[test]
    fn what_a_spreadsheet_makes_of_a_plan_is_read() {
        let expected = BTreeMap::from([(
            "a,b".to_owned(),
            Plan::from([(("t".to_owned(), 0), Offset(5)), (("t".to_owned(), 1), Offset(6))]),
        )]);
        let utf_16: Vec<u8> = "\u{feff}\"a,b\"\tt\t0\t5\r\n\"a,b\"\tt\t1\t6\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        let texts: [&[u8]; 6] = [
            b"sep=;\r\nGroup;Topic;Partition;Offset\r\na,b;t;0.0;5.0\r\na,b;t;1;6\r\n",
            b"\xef\xbb\xbf\"a,b\",t,0,5\r\n\"a,b\",t,1,6\r\n",
            b"a,b;t;0;5\r\na,b;t;1;6\r\n",
            b"\"a,b\",t,0,5,,\n,,,,,\n\"a,b\",t,1,6,,\n\n",
            b"\"a,b\", t, 0, 5\n\"a,b\", t, 1, 6",
            &utf_16,
        ];
        for text in texts {
            assert_eq!(parse(text, None).as_ref(), Ok(&expected), "{}", text.escape_ascii());
        }
    }

    #[test]
    fn what_cannot_be_read_names_line_and_cause() {
        for (text, problem) in [
            (&b"t,0\n"[..], "line 1: expected TOPIC,PARTITION,OFFSET"),
            (b"t,0,5\nt,x,5\n", "line 2: the partition 'x' is not a whole number in plain digits"),
            (
                b"t,0,5\nt,1,1E+05\n",
                "line 2: the offset '1E+05' is not a whole number in plain digits",
            ),
            (b"t,0,5\n\xfc,1,5\n", "line 2: a character is not UTF-8; save the file as UTF-8"),
            (b"t,-1,5\n", "line 1: there is no partition -1"),
        ] {
            assert_eq!(parse(text, Some("g")), Err(problem.to_owned()));
        }
        assert!(parse(b"t,0,5\n", None).unwrap_err().contains("GROUP,TOPIC,PARTITION,OFFSET"));
    }
}
