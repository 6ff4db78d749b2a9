//! The fewest faults with which a seed still fails: the last of them is the one to look at.
#![allow(clippy::print_stdout, reason = "this is the report")]

use std::process::ExitCode;

use crate::child;
use crate::plan::Plan;
use crate::run::Figures;

/// Runs the seed with no fault, the first one, the first two, until it fails; then prints that run.
pub fn run(plan: Plan, planted: Option<&str>) -> ExitCode {
    let seed = plan.seed;
    let planted = planted.map(|bug| ["--planted", bug]);
    let planted = planted.as_ref().map_or(&[][..], |words| &words[..]);
    for most in 0_usize.. {
        let count = most.to_string();
        let outcome = child::run(plan, &[&["--faults", &count], planted].concat());
        if !outcome.sound {
            println!("{}", outcome.report);
            println!("seed {seed} needs its first {most} faults to fail: --faults {most}");
            return ExitCode::SUCCESS;
        }
        if Figures::faults_in(&outcome.report).is_none_or(|struck| struck < most) {
            break;
        }
    }
    println!("seed {seed} does not fail");
    ExitCode::FAILURE
}
