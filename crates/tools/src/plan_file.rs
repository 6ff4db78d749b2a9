//! Reset plans as CSV, which `--export` prints and `--from-file` reads: a line `TOPIC,PARTITION,OFFSET`
//! for each partition, with the group's id before it where there are several groups.
//!
//! Spreadsheets save CSV with a byte-order mark, as UTF-16, or with semicolons or tabs instead of
//! commas, and add a header, empty cells and lines. All of these are read. A header names the columns,
//! which may then have any order, and stand among others.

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
const DELIMITERS: [u8; 3] = *b",;\t";

/// What a header may call the column of the partition.
const PARTITION_NAMES: [&str; 2] = ["partition", "partitionid"];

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
        let first = records(text, *delimiter).next().and_then(Result::ok);
        first.is_some_and(|(_, cells)| matches!(cells.len(), 3 | 4) || is_header(&cells))
    });
    let mut plans: BTreeMap<String, Plan> = BTreeMap::new();
    let mut header = None;
    for record in records(text, delimiter.unwrap_or(DELIMITERS[0])) {
        let (line, cells) = record?;
        let in_line = |problem: String| format!("line {line}: {problem}");
        if is_header(&cells) {
            header = Some(Columns::named(&cells, only_group).map_err(in_line)?);
            continue;
        }
        let columns = header.map_or_else(|| Columns::unnamed(cells.len(), only_group), Ok);
        let row = columns.and_then(|columns| columns.row(&cells, only_group));
        let (group, partition, offset) = row.map_err(in_line)?;
        let earlier = plans.entry(group.to_owned()).or_default().insert(partition, offset);
        if let Some(earlier) = earlier.filter(|earlier| *earlier != offset) {
            return Err(in_line(format!(
                "an earlier line gives this partition the offset {earlier}; keep one of the two lines"
            )));
        }
    }
    Ok(plans)
}

/// The positions of the cells in a line.
#[derive(Clone, Copy)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
    /// The number of columns, with those that mean nothing here.
    count: usize,
}

impl Columns {
    /// The columns of a line with `count` cells, in a file without a header.
    fn unnamed(count: usize, only_group: Option<&str>) -> Result<Columns, String> {
        match (count, only_group) {
            (3, Some(_)) => Ok(Columns { group: None, topic: 0, partition: 1, offset: 2, count }),
            (4, _) => Ok(Columns { group: Some(0), topic: 1, partition: 2, offset: 3, count }),
            (_, Some(_)) => Err("expected TOPIC,PARTITION,OFFSET".to_owned()),
            (_, None) => Err("expected GROUP,TOPIC,PARTITION,OFFSET".to_owned()),
        }
    }

    /// The columns that a header names.
    fn named(header: &[String], only_group: Option<&str>) -> Result<Columns, String> {
        let names = Vec::from_iter(header.iter().map(|cell| column_name(cell)));
        let find = |spellings: &[&str]| {
            let mut found = (0..names.len()).filter(|place| spellings.contains(&&*names[*place]));
            match (found.next(), found.next()) {
                (Some(one), Some(other)) => Err(format!(
                    "both '{}' and '{}' may be the column of the {}; remove one",
                    header[one], header[other], spellings[0]
                )),
                (found, _) => Ok(found),
            }
        };
        let missing = |name: &str| format!("the header has no column '{name}'; add or rename one");
        let require = |spellings: &[&str]| find(spellings)?.ok_or_else(|| missing(spellings[0]));
        let topic = require(&["topic", "topicname"])?;
        let partition = require(&PARTITION_NAMES)?;
        let offset = match find(&["offset", "newoffset", "targetoffset"])? {
            Some(place) => place,
            None => require(&["offset", "currentoffset", "committedoffset"])?,
        };
        // In the order of `--export`, the first column is the group under any name.
        let is_exported = (names.len(), topic, partition, offset) == (4, 1, 2, 3);
        let group = find(&["group", "groupid", "groupname", "consumergroup"])?;
        let group = group.or_else(|| (is_exported && !names[0].is_empty()).then_some(0));
        if group.is_none() && only_group.is_none() {
            return Err(missing("group"));
        }
        Ok(Columns { group, topic, partition, offset, count: names.len() })
    }

    fn row<'a>(
        self,
        cells: &'a [String],
        only_group: Option<&'a str>,
    ) -> Result<(&'a str, TopicPartition, Offset), String> {
        if cells.len() > self.count {
            return Err("there are more cells than the header has columns".to_owned());
        }
        let cell = |place: usize| cells.get(place).map_or("", String::as_str);
        let index = i32::try_from(number("partition", cell(self.partition))?).ok();
        let index = index.filter(|index| *index >= 0);
        let index =
            index.ok_or_else(|| format!("there is no partition {}", cell(self.partition)))?;
        let offset = Offset(number("offset", cell(self.offset))?);
        let group = self.group.map(cell).or(only_group).unwrap_or_default();
        Ok((group, (cell(self.topic).trim().to_owned(), index), offset))
    }
}

/// Whether a line names columns. A topic or a group may be called `partition`, but its line has numbers.
fn is_header(cells: &[String]) -> bool {
    cells.iter().any(|cell| PARTITION_NAMES.contains(&&*column_name(cell)))
        && cells.iter().all(|cell| number("cell", cell).is_err())
}

/// A header's cell without case, spaces and punctuation, such as `newoffset` for `NEW-OFFSET`.
fn column_name(cell: &str) -> String {
    cell.to_lowercase().replace(|character: char| !character.is_alphanumeric(), "")
}

/// `1.2E+05` has lost digits and `1.000` has two meanings, so only `1.0` is read.
fn number(what: &str, cell: &str) -> Result<i64, String> {
    let cell = cell.trim();
    let number = cell.strip_suffix(".0").unwrap_or(cell).parse();
    number.map_err(|_| format!("the {what} '{cell}' is not a whole number in plain digits"))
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
    fn the_header_names_the_columns() {
        let plan = Plan::from([(("t".to_owned(), 1), Offset(5))]);
        let expected = BTreeMap::from([("g".to_owned(), plan)]);
        for text in [
            "topic,offset,partition\nt,5,1",
            "Topic,Partition,Offset,Comment\nt,1,5,late\nt,1,5",
            "note;NEW-OFFSET;CURRENT-OFFSET;Group ID;partition;topic\na,b;5;9;g;1;t",
            "GROUP,TOPIC,PARTITION,CURRENT-OFFSET,LOG-END-OFFSET,LAG\ng,t,1,5,9,4",
            ",topic,partition,offset\n0,t,1,5",
            "consumer,topic,partition,offset\ng,t,1,5",
        ] {
            assert_eq!(parse(text.as_bytes(), Some("g")).as_ref(), Ok(&expected), "{text}");
        }
        assert_eq!(parse(b"partition,1,5", Some("g")).unwrap()["g"].len(), 1);
        for (text, problem) in [
            ("topic,partition,lag\nt,1,5", "line 1: the header has no column 'offset'"),
            (
                "topic,partition,offset,new offset\nt,1,5,6",
                "line 1: both 'offset' and 'new offset'",
            ),
            ("topic,partition,offset\nt,1,5,000", "line 2: there are more cells"),
            ("t,1,5\nt,1,6", "line 2: an earlier line gives this partition the offset 5"),
        ] {
            let refusal = parse(text.as_bytes(), Some("g")).unwrap_err();
            assert!(refusal.starts_with(problem), "{refusal}");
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
