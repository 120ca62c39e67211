//! Tests that need something that a machine may lack: a client, Apache's server, a file system, a browser. Such a test is
//! *ignored* then, and its name says what is missing. The standard harness can ignore a test only when it is compiled.
//! With `CORRAL_TEST_STRICT=1`, which CI sets, it fails instead.
//!
//! **Not here**: what is needed. Each module of tests looks for that itself.

#![allow(unused_macros, unused_imports, reason = "each test program uses its part")]

use libtest_mimic::{Arguments, Failed, Trial};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// The duration of a test that takes longer than this is printed, because the harness does not show it.
const SLOW: Duration = Duration::from_secs(10);

/// A test of one module.
pub(crate) struct Test {
    name: String,
    missing: Option<String>,
    run: Box<dyn FnOnce() -> Result<(), Failed> + Send>,
}

/// A test that fails by a panic or with an error. `missing` says what this machine lacks for it.
pub(crate) fn test<T: Outcome>(
    name: impl Into<String>,
    missing: Option<String>,
    run: impl FnOnce() -> T + Send + 'static,
) -> Test {
    Test { name: name.into(), missing, run: Box::new(|| run().result()) }
}

/// Tests that need nothing, named as their functions. The module that uses this must import [`test`], too.
macro_rules! tests {
    ($($test:ident),* $(,)?) => { vec![$(test(stringify!($test), None, $test)),*] };
}
pub(crate) use tests;

/// Returns true in the long run, which `CORRAL_TEST_FULL=1` selects. Its additional tests are not listed otherwise.
#[allow(dead_code, reason = "not every test program has a long run")]
pub(crate) fn is_full() -> bool {
    std::env::var_os("CORRAL_TEST_FULL").is_some_and(|value| value == "1")
}

/// What a test may return.
pub(crate) trait Outcome {
    fn result(self) -> Result<(), Failed>;
}

impl Outcome for () {
    fn result(self) -> Result<(), Failed> {
        Ok(())
    }
}

impl Outcome for Result<(), Failed> {
    fn result(self) -> Result<(), Failed> {
        self
    }
}

/// Runs the tests of these modules in this order. `threads` is the number of tests that run at the same time. By default it
/// is that of the standard harness: `RUST_TEST_THREADS`, or the number of processors.
#[expect(clippy::disallowed_methods, reason = "the environment configures the harness, and it times the tests")]
pub(crate) fn run<const N: usize>(threads: Option<usize>, modules: [(&str, Vec<Test>); N]) -> ExitCode {
    let is_strict = std::env::var_os("CORRAL_TEST_STRICT").is_some();
    let trial = |module: &str, Test { name, missing, run }: Test| match missing {
        None => {
            let name = format!("{module}::{name}");
            Trial::test(name.clone(), move || {
                let began = Instant::now();
                let result = run();
                if began.elapsed() > SLOW {
                    eprintln!("slow test: {} s {name}", began.elapsed().as_secs());
                }
                result
            })
        }
        Some(why) if is_strict => {
            Trial::test(format!("{module}::{name}"), move || Err(format!("a prerequisite is missing: {why}").into()))
        }
        Some(why) => Trial::test(format!("{module}::{name} (ignored: {why})"), || Ok(())).with_ignored_flag(true),
    };
    let trials = modules.into_iter().flat_map(|(module, tests)| tests.into_iter().map(move |test| trial(module, test)));
    let mut arguments = Arguments::from_args();
    let usual = || std::env::var("RUST_TEST_THREADS").ok()?.parse().ok();
    arguments.test_threads = arguments.test_threads.or(threads).or_else(usual);
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}
