//! Prints the help text or a command-line error for Corral's programs.

use clap::error::ErrorKind;
use std::io::Write as _;
use std::process::ExitCode;

/// Prints help as clap renders it, and an error as one line. Clap renders an error as several lines, with the usage after
/// it. Returns the exit code: 2 after an error.
pub fn explain(program: &str, error: &clap::Error) -> ExitCode {
    let text = error.render().to_string();
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            // The reader may have closed the pipe already.
            let _ = std::io::stdout().write_all(text.as_bytes());
            return ExitCode::SUCCESS;
        }
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => eprint!("{text}"),
        _ => {
            let until_usage = text.split("\nUsage:").next().unwrap_or_default();
            let words = until_usage.split("\nFor more").next().unwrap_or_default().split_whitespace();
            let line = words.collect::<Vec<_>>().join(" ");
            eprintln!("{program}: {} (see --help)", line.trim_start_matches("error: "));
        }
    }
    ExitCode::from(2)
}
