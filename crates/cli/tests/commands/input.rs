//! Input as editors and other commands write it.

use crate::Node;

#[test]
fn produce_stores_what_its_input_means_or_fails() {
    let node = Node::start("");
    let check = |line: &str, status, expected: &[&str]| {
        node.check(&format!("export MILLRACE_BOOTSTRAP_SERVER=$SERVER; {line}"), status, expected)
    };
    let produce = "millrace produce t --property parse.key=true";
    check("millrace topics create t --partitions 1", 0, &[]);
    check(&format!(r"printf 'k\tv\n' | iconv -t UTF-16 | {produce}"), 1, &["is UTF-16"]);
    check(&format!(r"printf 'k\tnull\n' | {produce}"), 1, &["value null on line 1 is ambiguous"]);
    check(&format!(r"printf 'null\tv\n' | {produce}"), 1, &["key null on line 1 is ambiguous"]);
    check(&format!(r"printf '\nk\n' | {produce}"), 1, &["No key separator found on line number 2"]);

    check(
        &format!(r"printf '\xef\xbb\xbfa\t1\rb\t\xff\xfe\0\r\nc\tnullable\n\n' | {produce}"),
        0,
        &[],
    );
    check(&format!(r"printf 'd\tnull\n' | {produce} --property null.marker=null"), 0, &[]);
    let stock = "./kafka-console-producer.sh --bootstrap-server $SERVER --topic t";
    let link = "ln -s $(command -v millrace) kafka-console-producer.sh";
    check(&format!(r"{link} && printf 'e\tnull\n' | {stock} --property parse.key=true"), 0, &[]);
    let read = "millrace consume t --from-beginning --max-messages 5 --property print.key=true \
                --property null.literal=- --property key.separator== | cat -v";
    check(read, 0, &["a=1 b=M-^?M-~^@ c=nullable d=- e=null"]);

    // As in Kafka, the marker can stand for all headers.
    let marked = "--property parse.headers=true --property null.marker=-";
    check(&format!(r"printf -- '-\tf\t1\n' | {produce} {marked}"), 0, &[]);
    let read = "millrace consume t --partition 0 --offset 5 --max-messages 1";
    check(&format!("{read} --property print.headers=true"), 0, &["NO_HEADERS 1"]);

    // An empty file is harmless where the address is given.
    check("touch empty && millrace topics list --command-config empty", 0, &["t"]);
}
