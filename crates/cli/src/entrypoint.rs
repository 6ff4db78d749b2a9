//! `millrace entrypoint WORD...`, the entry point of the image. Kafka's images run any command, such
//! as `sh -c ...`; this one also takes the verbs of `millrace`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use millrace_command_support::failure::Failure;

/// The exit code of a shell that cannot find a command.
const NOT_FOUND: u8 = 127;

/// If `arguments` call the entry point, replaces this process with their command.
pub fn enter(arguments: &[OsString], grammar: &clap::Command) -> Result<(), Failure> {
    let [millrace, verb, rest @ ..] = arguments else { return Ok(()) };
    if verb != "entrypoint" {
        return Ok(());
    }
    let is_own = |word: &OsString| {
        word == "help"
            || word.as_encoded_bytes().starts_with(b"-")
            || grammar.find_subcommand(word).is_some()
    };
    let (program, program_arguments) = match rest {
        [program, others @ ..] if !is_own(program) => (program, others),
        _ => (millrace, rest),
    };
    let error = Command::new(program).args(program_arguments).exec();
    let why = format!("cannot run {}: {error}; --help lists the commands", program.display());
    Err(Failure::new(why).with_exit_code(NOT_FOUND))
}
