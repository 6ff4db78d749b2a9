//! Whole clusters on one thread from one seed: see `README.md` beside this file.

mod book;
mod bucket;
mod cases;
mod child;
mod clones;
mod cluster;
mod drill;
mod encryption;
mod faults;
mod invariants;
mod jobs;
mod machine;
mod mirrors;
mod options;
mod plan;
mod planted;
mod regressions;
mod rot;
mod run;
mod schemas;
mod seal;
mod shrink;
mod small_files;
mod soak;
mod speed;
mod stalls;
mod trace;
mod workload;
mod wrong_node;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

use millrace_model::Situation;
use millrace_tests::churn;
use options::{Options, Task};
use run::Request;

/// What the released broker has too; a tenth of a run is allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The brokers' tasks run on this thread's stack, unoptimized ones too.
const STACK_BYTES: usize = 64 << 20;

fn main() -> ExitCode {
    let options = match Options::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(why) => {
            eprintln!("{why}");
            return ExitCode::from(2);
        }
    };
    match &options.task {
        Task::Cases(filter) => cases::run(filter.as_deref()),
        Task::Seed(plan) => one_seed(Request {
            plan: *plan,
            aloud: options.aloud,
            most_faults: options.most_faults,
            planted: options.planted.clone(),
            alone: options.alone,
            drill: options.drill,
            scenario: options.scenario.clone(),
        }),
        Task::Shrink(plan) => shrink::run(*plan, options.planted.as_deref()),
        Task::Soak { recipe, limit, seeds, first, jobs } => {
            soak::run(*recipe, *limit, *seeds, *first, *jobs)
        }
        Task::Planted(filter) => planted::run(filter.as_deref()),
    }
}

/// Runs a seed on a fresh thread and prints its figures, or how to repeat its failure.
#[allow(clippy::print_stdout, reason = "this is the report")]
fn one_seed(request: Request) -> ExitCode {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::backtrace::Backtrace::capture();
        trace::panicked(format!("{panic}\n{thread}"));
    }));
    trace::listen();
    let plan = request.plan;
    let seed = plan.seed;
    let planted = request.planted.clone();
    let scenario = request.scenario.as_ref().map(|name| format!(" --scenario {name}"));
    let drill = request.drill.map(|drill| format!(" {}", drill.arguments())).unwrap_or_default();
    let began = speed::Stopwatch::start();
    let running = std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || match catch_unwind(AssertUnwindSafe(|| run::run(&request))) {
            Ok(Ok(figures)) => Ok((figures, Situation::reached())),
            Ok(Err(why)) => Err((why, trace::last_lines())),
            // The messages of panics belong to this thread.
            Err(_) => Err((trace::take_panics().join("\n"), trace::last_lines())),
        })
        .expect("the system grants a thread");
    match running.join() {
        Ok(Ok((figures, situations))) => {
            println!("seed {seed}: {figures}\nplan: {plan}");
            if let Some(turn) = speed::DATA_TURNS.longest() {
                println!("the longest turn of a data thread took {turn}");
            }
            for situation in situations {
                println!("{}{situation:?}", regressions::REACHED);
            }
            println!("{}", began.stop(figures.simulated));
            ExitCode::SUCCESS
        }
        Ok(Err((why, lines))) => {
            for line in lines {
                println!("{line}");
            }
            println!("seed {seed} failed: {why}");
            let planted = planted.map(|bug| format!(" --planted {bug}"));
            let planted = planted.unwrap_or_default();
            let scenario = scenario.unwrap_or_default();
            println!("to repeat it: {} {plan}{scenario}{drill}{planted} --aloud", program());
            ExitCode::FAILURE
        }
        Err(_) => {
            println!("seed {seed}: the simulation itself panicked; run it with {plan} --aloud");
            ExitCode::FAILURE
        }
    }
}

fn program() -> String {
    let program = std::env::current_exe();
    program.map_or_else(|_| "sim".to_owned(), |path| path.display().to_string())
}
