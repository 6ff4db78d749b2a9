//! Secrets are compared by `subtle` alone, as `==` of two `Secret`s does. A comparison that stops at
//! the first difference tells by its duration how much of a guess was right (CVE-2021-38153).
//!
//! The rule reads text. It sees an exposed secret in a comparison, directly or through one `let`.

use crate::source::Tree;

const EXPOSE: &str = ".expose()";

/// Calls whose result is still the secret.
const VIEWS: &[&str] = &[".as_bytes()", ".as_ref()", ".to_vec()", ".to_owned()", ".trim()", "[..]"];

const COMPARISONS: &[&str] =
    &["==", "!=", ".eq(", ".ne(", ".cmp(", ".eq_ignore_ascii_case(", ".starts_with("];

/// Comparisons of exposed secrets.
pub fn compared_openly(tree: &Tree) -> Vec<String> {
    let mut findings = Vec::new();
    for source in tree.production_sources() {
        for (at, _) in source.code.match_indices(EXPOSE) {
            let (before, after) = around(&source.code, at, EXPOSE);
            if is_compared(before, after) || is_compared_later(before, after) {
                findings.push(format!(
                    "{}: an exposed secret is compared; compare two `Secret`s, which takes the \
                     same time wherever they differ",
                    source.at(at)
                ));
            }
        }
    }
    findings
}

/// The code before and after the operand that has `part` at `at`.
fn around<'a>(code: &'a str, at: usize, part: &str) -> (&'a str, &'a str) {
    let before = code[..at].trim_end_matches(|char| is_word(char) || ".&*".contains(char));
    let mut after = code[at + part.len()..].trim_start();
    while let Some(rest) = VIEWS.iter().find_map(|view| after.strip_prefix(view)) {
        after = rest.trim_start();
    }
    (before.trim_end(), after)
}

fn is_compared(before: &str, after: &str) -> bool {
    let is_whole = !after.starts_with('.');
    COMPARISONS.iter().any(|sign| after.starts_with(sign) || (is_whole && before.ends_with(sign)))
}

/// Whether the operand is given a name, and the rest of the function compares that name.
fn is_compared_later(before: &str, after: &str) -> bool {
    let binding = before.strip_suffix(" =").filter(|_| after.starts_with(';'));
    let Some((_, name)) = binding.and_then(|binding| binding.rsplit_once(' ')) else {
        return false;
    };
    let rest = after.split("fn ").next().unwrap_or_default();
    rest.match_indices(name).any(|(at, _)| {
        let is_part = rest[..at].ends_with(is_word) || rest[at + name.len()..].starts_with(is_word);
        let (before, after) = around(rest, at, name);
        !is_part && is_compared(before, after)
    })
}

fn is_word(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}
