//! `millrace completion`: one script that completes `millrace` and all stock names. For a stock name
//! it completes the same words after `millrace VERB`.

use clap::{Args, Command, ValueEnum};
use millrace_command_support::arguments;
use millrace_command_support::failure::Failure;

use crate::short_forms;
use crate::stock::StockTool;

const BASH_VERB: &str = r#"
_millrace_verb() {
    local COMP_WORDS=(millrace "$1" "${COMP_WORDS[@]:1}") COMP_CWORD=$((COMP_CWORD + 1))
    _millrace millrace "$3" "$4"
}"#;

const ZSH_VERB: &str = r#"
_millrace_verb() {
    words=(millrace "$1" "${(@)words[2,-1]}")
    (( CURRENT += 1 ))
    _millrace
}"#;

/// Print a script that completes millrace and the names of Kafka's tools.
#[derive(Args, Debug)]
#[command(after_help = "Example: source <(millrace completion bash)")]
pub struct CompletionArgs {
    /// The shell that reads the script
    shell: Shell,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

/// Runs `millrace completion`.
pub fn run(args: &CompletionArgs, grammar: Command) -> Result<(), Failure> {
    let (generator, verb_function) = match args.shell {
        Shell::Bash => (clap_complete::Shell::Bash, BASH_VERB),
        Shell::Zsh => (clap_complete::Shell::Zsh, ZSH_VERB),
        Shell::Fish => (clap_complete::Shell::Fish, ""),
    };
    let mut script = Vec::new();
    clap_complete::generate(generator, &mut arguments::lenient(grammar), "millrace", &mut script);
    println!("{}{verb_function}", String::from_utf8_lossy(&script));
    if matches!(args.shell, Shell::Fish) {
        short_forms::fish_completions().for_each(|line| println!("{line}"));
    }
    for tool in StockTool::all() {
        let Ok(verb) = tool.verb else { continue };
        let names = Vec::from_iter(tool.names());
        match args.shell {
            Shell::Bash => {
                let function = format!("_millrace_as_{}", verb.replace('-', "_"));
                println!("{function}() {{ _millrace_verb {verb} \"$@\"; }}");
                println!("complete -F {function} -o bashdefault -o default {}", names.join(" "));
            }
            Shell::Zsh => println!("compdef '_millrace_verb {verb}' {}", names.join(" ")),
            Shell::Fish => println!("complete -c {} --wraps 'millrace {verb}'", names.join(" -c ")),
        }
    }
    Ok(())
}
