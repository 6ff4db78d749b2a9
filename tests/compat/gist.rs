//! What counts when our commands are compared with Kafka's: everything but the JVM's stack traces,
//! its log, the list of options after a mistake, and advice to use newer options.

/// A golden text without those parts. Standard error follows `-- standard error` or `2>`.
pub fn gist(text: &str) -> String {
    let mut kept = String::new();
    let mut in_errors = false;
    let mut in_usage = false;
    let mut in_synopsis = false;
    let mut in_trace = false;
    let mut previous = "";
    for whole in text.lines() {
        if whole.starts_with("$ ") || whole.starts_with("exit status ") {
            in_errors = false;
            in_usage = false;
        }
        let marked = whole.strip_prefix("2> ").or_else(|| whole.strip_prefix("2>"));
        let line = marked.unwrap_or(whole);
        let is_error = in_errors || marked.is_some();
        in_errors |= line == "-- standard error";
        in_usage |= is_error && line.starts_with("Option ") && line.ends_with(" Description");
        in_synopsis =
            is_error && line.starts_with("usage: ") || in_synopsis && line.starts_with(' ');
        let message = exception_message(line);
        let is_frame = ["\tat ", "\t...", "\t\t", "\tSuppressed: ", "Caused by: "]
            .iter()
            .any(|start| line.starts_with(start));
        in_trace = message.is_some() || in_trace && (is_frame || line.is_empty());
        let adds_nothing = in_trace && message.is_none_or(|message| previous.contains(message));
        if in_usage || in_synopsis || adds_nothing || is_advice(line) || is_error && is_log(line) {
            continue;
        }
        if !["", "-- standard error"].contains(&line) {
            previous = line;
        }
        kept.extend([if is_error { "2> " } else { "" }, without_wrapper(line), "\n"]);
    }
    kept
}

/// The class and the rest of the first line of a stack trace.
fn split_exception(line: &str) -> Option<(&str, &str)> {
    let (class, rest) =
        line.trim_start_matches("Exception in thread \"main\" ").split_once(": ")?;
    (class.ends_with("Exception") && !class.contains(' ')).then_some((class, rest))
}

fn exception_message(line: &str) -> Option<&str> {
    split_exception(line).map(|(_, rest)| exception_message(rest).unwrap_or(rest))
}

/// Scripts look for the classes of the protocol's errors, so only these stay.
fn without_wrapper(line: &str) -> &str {
    match split_exception(line) {
        Some((class, rest)) if !class.contains(".common.errors.") => without_wrapper(rest),
        _ => line,
    }
}

fn is_log(line: &str) -> bool {
    line.is_empty()
        || ["WARN", "ERROR ", "[20", "Try --help", "Caused by: "]
            .iter()
            .any(|start| line.starts_with(start))
}

fn is_advice(line: &str) -> bool {
    line.contains(" deprecated and will be removed in ")
        || line.contains("(KIP-848) is production-ready")
}
