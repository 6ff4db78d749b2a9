//! Reads the values of single settings.

use millrace_host::tls::Lookup;

/// The value of a setting, unless it is missing or empty.
pub fn given<'a>(lookup: Lookup<'a>, name: &str) -> Option<&'a str> {
    lookup(name).map(str::trim).filter(|value| !value.is_empty())
}

/// The value of a setting that is a positive 32-bit number. The error is a sentence for the operator.
pub fn number(lookup: Lookup<'_>, name: &str, default: usize) -> Result<usize, String> {
    let Some(text) = given(lookup, name) else { return Ok(default) };
    let number = text.parse::<i32>().ok().and_then(|number| usize::try_from(number).ok());
    number
        .filter(|number| *number > 0)
        .ok_or_else(|| format!("{name} is {text}; write a whole number from 1 to {}.", i32::MAX))
}
