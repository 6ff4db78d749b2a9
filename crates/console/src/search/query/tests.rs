//! What queries find, what they refuse, and that no text breaks them.

use millrace_decode::{Decoded, Format, guess};
use millrace_testkit::cases;
use proptest::prelude::*;

use super::*;
use crate::limits::{MAX_COLUMNS, MAX_QUERY_CHARS, MAX_QUERY_DEPTH, MAX_QUERY_TERMS};

const ORDER: &str = r#"{"id":9007199254740993,"n":1.10, "amount" : 250,"city":"Lima","state":"PAID",
    "paid":true,"note":null,"total":"12.50","day":"2026-03-01","to":{"city":"Reykjav\u00edk"},
    "http.status":404,"first name":"Ada \"A\"","tags":["new",["gift"]],"none":[],"log":"user=ada",
    "items":[{"sku":"A-1","price":5},{"sku":"B-2","price":70.5}]}"#;

fn content(text: &str) -> Option<Content<'_>> {
    Some(Content::new(text.as_bytes(), guess(text.as_bytes(), usize::MAX)))
}

fn message(value: Option<Content<'_>>) -> Message<'_> {
    let headers = vec![
        ("trace.id".into(), content("t-7")),
        ("try".into(), content("1")),
        ("try".into(), content("2")),
        ("gone".into(), None),
    ];
    Message { key: content(r#"{"shop":42}"#), value, headers }
}

/// Each line is a query. The record matches those of `found`, and none of `missed`.
#[track_caller]
fn check(value: Option<Content<'_>>, found: &str, missed: &str) {
    let message = message(value);
    for (lines, expected) in [(found, true), (missed, false)] {
        for line in lines.lines() {
            let query = Query::parse(line).unwrap().unwrap();
            assert_eq!(query.matches(&message), expected, "{line}\n{query:?}");
        }
    }
}

#[test]
fn all_words_must_be_there_in_any_part_order_and_case() {
    let found =
        "Lima PAID\n paid\u{a0}LIMA \nlima t-7 shop trace.id\nREYKJAVÍK\n\"first name\"\nuser=ada";
    check(content(ORDER), found, "Lima OPEN\n\"Lima PAID\"\nuser=bob\nuser = ada");
    let line = "[INFO] O'Brien and co: GET /a?b=c android";
    check(content(line), "[info] o'brien\n'and co'\n/a?b=c\nandroid", "[WARN]\nnotes\norder");
}

#[test]
fn fields_are_compared() {
    let found = r#"amount > 100 and city = "Lima"
        amount>=250&&amount<=250.0 amount<1e3 amount == 250 amount != 25 amount <> null
        city = Lima city = 'Lima' city = “Lima” city contains IM city > "Kyoto"
        paid = true note = null total > 9 total = 12.5 amount = "250" day >= 2026-02-28
        to.city = Reykjavík to["city"] contains vík to contains city value.to.city != Lima
        http.status = 404 "first name" = "Ada \"A\""
        items.price > 70 items[0].sku = A-1 tags = gift tags != old tags[1][0] = gift none != 1
        key.shop = 42 header.trace.id = t-7 headers.try = 1 header.try > 1 header.gone = null"#;
    let missed = r#"amount > 250
        city = lima
        city > 5
        total = "12.5"
        to > "a"
        missing != 1
        missing = null
        note != null
        price = 5
        items[0].price > 70
        items[2].price > 0
        tags != new
        header.trace = t-7
        value = null"#;
    check(content(ORDER), found, missed);
    check(None, "value = null", "value != null\namount = null");
    check(content("17"), "value > 9", "value > 17");
    check(content(r#"{"key":1,"value":2}"#), "key = 1 value = 2 key.shop = 42", "key = 2");
    check(content(r#"[{"a":1},{"a":2}]"#), "a = 2 [0].a = 1", "[0].a = 2");
}

#[test]
fn a_number_is_not_ordered_by_its_characters() {
    check(content(ORDER), "amount > '99'\namount != many", "amount < '99'\nid > 2026-03-01");
}

#[test]
fn not_binds_before_and_and_that_before_or() {
    let found = "Lima or Oslo and Rome\nNOT Oslo AND Lima\nnot (Lima Oslo)\nnot not Lima\nOslo||Lima\nnot x = 1";
    check(content(ORDER), found, "(Lima or Oslo) and Rome\nnot Lima Oslo\nnot(Oslo or Lima)");
}

#[test]
fn large_numbers_keep_their_digits() {
    let found =
        "id = 9007199254740993\nid > 9007199254740992\nid < 9007199254740993.0000000001\nn = 1.1";
    check(content(ORDER), found, "id = 9007199254740992\nid >= 9007199254740994");
    for text in ["", "-", ".", "1e", "e1", "1.2.3", "1,000", "0x10", "--1", "1e99999999999", "٣"] {
        assert!(Number::parse(text).is_none(), "{text}");
    }
}

#[test]
fn pasted_json_is_found_whatever_its_layout() {
    let found = r#""n": 1.10
        "n": 1.10,   "amount": 250,
        {   "id": 9007199254740993,
        "to": {     "city": "Reykjavík"   },
        "city": "Reykjav\u00edk"
        "price": 70.5,
        "none": [],
        ("paid": true) and Lima "note": null
        "Lima","#;
    let missed = r#""n": 1.1
        "amount": 25
        "price": 70
        "city": "PAID"
        "n": 1.10 Oslo"#;
    check(content(ORDER), found, missed);
    check(content(r#"got {"n": 1.10, "m":2}"#), "\"n\": 1.10\n\"m\": 2", "\"n\": 2");
}

#[test]
fn a_field_that_is_cut_off_is_not_compared() {
    let text = r#"{"a":1,"b":1234}"#;
    let cut = Content::new(text.as_bytes(), guess(text.as_bytes(), 13));
    check(Some(cut), "a = 1\n1234", "b = 12\nb < 100");
}

#[test]
fn deep_json_does_not_exhaust_the_stack() {
    let deep = format!(r#"{{"a":{}1{},"b":2}}"#, "[".repeat(100_000), "]".repeat(100_000));
    check(content(&deep), "a = 1 b = 2", "a.c = 1");
}

#[test]
fn a_mistake_is_named_with_its_place() {
    let deep = "(".repeat(MAX_QUERY_DEPTH + 2);
    let negated = "not ".repeat(MAX_QUERY_DEPTH + 2);
    let many = "a ".repeat(MAX_QUERY_TERMS + 1);
    let long = "ü".repeat(MAX_QUERY_CHARS + 1);
    for (text, character, problem) in [
        ("größe >", 8, "a value is missing"),
        ("a = and b", 5, "a value is missing"),
        ("a => 1", 4, "a value is missing"),
        ("a > 1,000", 5, "this is not a number"),
        ("a > 1 and < 5", 11, "a field is missing"),
        ("city = \"Lima", 8, "this quote is not closed"),
        ("\"city\": \"Li", 9, "this quote is not closed"),
        ("a and (b or c", 7, "this ( is not closed"),
        ("a) b", 2, "this ) has no matching ("),
        ("a or", 5, "a word or a condition is missing"),
        ("and a", 1, "a word or a condition is missing"),
        ("()", 2, "a word or a condition is missing"),
        (deep.as_str(), MAX_QUERY_DEPTH + 2, "the nesting is deeper than"),
        (negated.as_str(), 4 * MAX_QUERY_DEPTH + 5, "the nesting is deeper than"),
        (many.as_str(), 2 * MAX_QUERY_TERMS + 1, "there are over"),
        (long.as_str(), MAX_QUERY_CHARS + 1, "the text is longer than"),
    ] {
        let sentence = Query::parse(text).unwrap_err().to_string();
        let expected = format!("At character {character} of the search, {problem}");
        assert!(sentence.starts_with(&expected), "{text}: {sentence}");
    }
    assert!(Query::parse("\u{feff} \r\n").unwrap().is_none());
}

#[test]
fn columns_show_fields_as_they_are_written() {
    let message = message(content(ORDER));
    let cells = |text: &str, max_bytes| {
        let paths = Path::parse_list(text).unwrap();
        let cell = |path: &Path| path.cell(&message, max_bytes).unwrap_or_else(|| "-".to_owned());
        Vec::from_iter(paths.iter().map(cell)).join(" ")
    };
    assert_eq!(
        cells("id,n , to items.price, missing, note, header.trace.id,", 100),
        r#"9007199254740993 1.10 {"city":"Reykjavík"} [5,70.5] - null "t-7""#
    );
    assert_eq!(cells("id", 4), r#""9007…""#);
    let refusal = |text: &str| Path::parse_list(text).unwrap_err().to_string();
    assert!(refusal("a, b[x]").starts_with("At character 6 of the columns, a field is expected"));
    assert!(refusal(&"a,".repeat(MAX_COLUMNS + 1)).contains("there are over"));
}

/// Texts that are dense with what the parser and the walk of JSON care about.
fn tricky_text() -> impl Strategy<Value = String> {
    let pieces = r#"( ) [ ] { } " " ' “ ” \ \u00e . , : = != < >= && || & ! and or not contains null key header a city 0 1.5 e - ü İ"#;
    let spaces = [" ", " ", " ", "\u{a0}", "\u{feff}"];
    let piece = prop::sample::select(Vec::from_iter(pieces.split(' ').chain(spaces)));
    let dense = prop::collection::vec(piece, 0..14).prop_map(|pieces| pieces.concat());
    prop_oneof![9 => dense, 1 => any::<String>()]
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: cases::count(3000),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_text_makes_a_query_panic(text in tricky_text(), value in tricky_text()) {
        let shown = Decoded { format: Format::Json, text: value.clone(), truncated: true };
        let messages = [message(Some(Content::new(value.as_bytes(), shown))), message(content(ORDER))];
        match Query::parse(&text) {
            Ok(query) => {
                let negated = Query::parse(&format!("not ({} )", text.trim_start_matches('\u{feff}')));
                if let (Some(query), Ok(Some(negated))) = (query, negated) {
                    for message in &messages {
                        prop_assert_ne!(query.matches(message), negated.matches(message));
                    }
                }
            }
            Err(mistake) => prop_assert!(mistake.to_string().starts_with("At character ")),
        }
        for path in Path::parse_list(&text).unwrap_or_default() {
            for message in &messages {
                path.cell(message, 5);
            }
        }
    }

    #[test]
    fn numbers_are_ordered_by_their_value(
        left in -2000..2000_i64,
        right in -2000..2000_i64,
        shift in 0..4_u32,
    ) {
        let scale = 10_i64.pow(shift);
        let sign = if left < 0 { "-" } else { "" };
        let with_point = format!("{sign}{}.{:03}", left.abs() / 1000, left.abs() % 1000);
        for right in [right, left] {
            let with_exponent = format!("{}e-{}", right * scale, 3 + shift);
            let order = Number::parse(&with_point).unwrap().compare(&Number::parse(&with_exponent).unwrap());
            prop_assert_eq!(order, left.cmp(&right));
        }
    }
}
