//! `kafka-delegation-tokens.sh`.

use crate::Case;
use crate::bench::Bench;
use crate::secured::{SCRAM, delegation_token};
use crate::tool_admin::expect_json;
use crate::transcript::Transcript;

pub const CASES: &[Case] = &[("secured_tokens_are_created_renewed_and_expired", tokens)];

const TOOL: &str = "kafka-delegation-tokens.sh";
const DESCRIBE: &str = "--describe --owner-principal User:alice";
const CREATE: &str = "--create --max-life-time-period -1";

/// The length of an HMAC-SHA-512 in base64.
const HMAC_LETTERS: usize = 88;

/// A delegation token.
pub struct Token {
    pub id: String,
    pub hmac: String,
}

impl Token {
    /// Asks for a token as `admin`, with these arguments more.
    pub fn create(bench: &mut Bench, arguments: &str) -> Token {
        Token::printed_in(
            &bench.run(TOOL, &format!("{CREATE} {arguments}")).expect_success().output,
        )
    }

    fn printed_in(output: &str) -> Token {
        let words: Vec<&str> = output.split_whitespace().collect();
        let pair = words.windows(2).find(|pair| pair[1].len() == HMAC_LETTERS);
        let pair = pair.unwrap_or_else(|| panic!("no token in: {output}"));
        Token { id: pair[0].to_owned(), hmac: pair[1].to_owned() }
    }
}

fn tokens(bench: &mut Bench) {
    let mut transcript = Transcript::new(bench, "delegation-tokens", alike);
    transcript.log_in_as("alice");
    transcript.run(TOOL, DESCRIBE);
    transcript.run(TOOL, &format!("{CREATE} --owner-principal User:bob"));
    transcript.run(TOOL, &format!("{CREATE} --renewer-principal Group:ops"));
    let created = transcript.run(TOOL, &format!("{CREATE} --renewer-principal User:admin"));
    let Token { id, hmac } = Token::printed_in(&created);
    transcript.name(&hmac, "<hmac>");
    let renew = format!("--renew --renew-time-period 3600000 --hmac {hmac}");
    let expire = format!("--expire --expiry-time-period -1 --hmac {hmac}");
    transcript
        .run_all(TOOL, &[DESCRIBE, "--describe", "--describe --owner-principal User:bob", &renew]);

    transcript.log_in_as("bob");
    transcript.run_all(TOOL, &[DESCRIBE, &renew, &expire]);
    transcript.log_in("the token", delegation_token(SCRAM, &id, &hmac));
    transcript.run("kafka-topics.sh", "--list");
    transcript.run_all(TOOL, &[CREATE, DESCRIBE, &renew]);

    transcript.log_in_as("admin");
    transcript.run_all(TOOL, &[&renew, &expire, DESCRIBE, &renew]);
    transcript.run(TOOL, &format!("{CREATE} --owner-principal User:bob"));
    transcript.run(TOOL, "--describe --owner-principal User:bob");
    transcript.log_in("the expired token", delegation_token(SCRAM, &id, &hmac));
    transcript.run("kafka-topics.sh", "--list");
    transcript.finish();
    bench.both_each(
        TOOL,
        &[
            "",
            "--create",
            "--create --max-life-time-period -1 --renewer-principal bob",
            "--renew --hmac AAAA",
            "--expire --expiry-time-period -1",
            "--describe --hmac AAAA",
        ],
    );
    expect_json(
        bench,
        TOOL,
        "--describe --owner-principal User:bob",
        r#""requester":"User:admin""#,
    );
}

/// Hides HMACs, and dates such as `2030-01-31T12:00`.
fn alike(output: &str) -> String {
    let hidden = |word| match str::len(word) {
        HMAC_LETTERS if word.ends_with("==") => "<hmac>",
        16 if word.starts_with("20") => "<date>",
        _ => word,
    };
    let lines = output.lines().map(|line| line.split_whitespace().map(hidden).collect::<Vec<_>>());
    lines.map(|words| words.join(" ") + "\n").collect()
}
