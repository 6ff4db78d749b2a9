//! Habits that make a line hard to read: an argument whose name says nothing, several values packed
//! into one `let` or argument, and a planted bug that hides in a real condition.

use crate::source::{Tree, blank_words};

/// Closure arguments that are named `it` or `of`.
pub fn unnamed_arguments(tree: &Tree) -> Vec<String> {
    findings(tree, "|", is_unnamed, "name the closure's argument after what it is")
}

/// Statements of the form `let (a, b) = (x, y);`.
pub fn packed_lets(tree: &Tree) -> Vec<String> {
    findings(tree, "let (", is_packed, "write one `let` for each value, so that it is by its name")
}

/// Arguments of the form `(a, b): (A, B)`. A tuple with a name of its own is one value, and passes.
pub fn packed_arguments(tree: &Tree) -> Vec<String> {
    findings(tree, "): (", is_packed_argument, "give the function one argument for each value")
}

/// Planted bugs that `&&` or `||` joins to a real condition. `if bug && when { .. }` is allowed,
/// because that whole statement belongs to the bug.
pub fn planted_terms(tree: &Tree) -> Vec<String> {
    let why = "make the planted bug a statement of its own, so that the real condition reads alone";
    findings(tree, ".is_here()", is_term, why)
}

/// Each `mark` in code, tests included, for which `is_bad` holds of the code before and after it.
fn findings(tree: &Tree, mark: &str, is_bad: fn(&str, &str) -> bool, why: &str) -> Vec<String> {
    let mut found = Vec::new();
    for source in tree.sources() {
        let code = blank_words(&source.text);
        for (at, _) in code.match_indices(mark) {
            if is_bad(&code[..at], &code[at + mark.len()..]) {
                let line = code[..at].matches('\n').count() + 1;
                found.push(format!("{}:{line}: {why}", source.path.display()));
            }
        }
    }
    found
}

fn is_unnamed(before: &str, after: &str) -> bool {
    let before = before.trim_end();
    let opens = ["(", ",", "=", "{", "move", "async"].iter().any(|end| before.ends_with(end));
    let arguments = after.split('|').next().unwrap_or_default();
    let mut names = arguments.split(|char: char| !char.is_alphanumeric() && char != '_');
    opens && names.any(|name| matches!(name, "it" | "of"))
}

fn is_packed(before: &str, after: &str) -> bool {
    let before = before.trim_end();
    let is_condition = ["if", "while", "&&"].iter().any(|end| before.ends_with(end));
    let statement = after.split(';').next().unwrap_or_default();
    let Some((_, value)) = statement.split_once('=') else { return false };
    !is_condition && is_tuple(value.trim())
}

fn is_packed_argument(before: &str, _: &str) -> bool {
    let pattern = before.rsplit_once('(').filter(|(_, names)| names.contains(','));
    let Some((before, _)) = pattern else { return false };
    // A closure's argument follows a bar, and that of a function follows `fn` with no body between them.
    let signature = before.rsplit(['{', '}', ';', '|']).next().unwrap_or_default();
    signature.split_whitespace().any(|word| word == "fn")
}

/// Whether an expression is one pair of parentheses with a comma directly inside.
fn is_tuple(value: &str) -> bool {
    let Some(inside) = value.strip_prefix('(') else { return false };
    let mut depth = 0usize;
    let mut has_comma = false;
    for (at, char) in inside.char_indices() {
        match char {
            ')' | ']' | '}' if depth == 0 => return has_comma && at + 1 == inside.len(),
            ')' | ']' | '}' => depth -= 1,
            '(' | '[' | '{' => depth += 1,
            ',' if depth == 0 => has_comma = true,
            _ => {}
        }
    }
    false
}

fn is_term(before: &str, after: &str) -> bool {
    let is_path = |char: char| char.is_alphanumeric() || matches!(char, '_' | ':');
    let before = before.trim_end().trim_end_matches(is_path).trim_end();
    let after = after.trim_start();
    if before.ends_with("if") && after.starts_with("&&") {
        return after.split('{').next().unwrap_or_default().contains("||");
    }
    let before = before.trim_end_matches(['!', '(']).trim_end();
    ["&&", "||"].iter().any(|operator| before.ends_with(operator) || after.starts_with(operator))
}
