//! `corral-cli`: a shell for servers that speak the ZooKeeper protocol. See [`corral_tools::shell`].

use corral_server::cli::manuals;
use std::process::ExitCode;

fn main() -> ExitCode {
    corral_net::names::need_no_plug_ins();
    if let Some(code) = manuals::write_if_requested(corral_tools::shell::manual::command) {
        return code;
    }
    corral_server::cli::hide_new_files_from_others();

    let words: Result<Vec<String>, _> = std::env::args_os().skip(1).map(std::ffi::OsString::into_string).collect();
    match words {
        Ok(words) => ExitCode::from(corral_tools::shell::run(words.into_iter())),
        Err(word) => {
            eprintln!("corral-cli: {word:?} is not UTF-8 (binary data can be given with set -b)");
            ExitCode::from(2)
        }
    }
}
