//! `--write-manuals DIR`: writes a program's man pages and shell completions, which are generated from its command
//! line.
//!
//! The files are laid out below `DIR` as they are below `/usr/share` on Debian.

use clap::Command;
use clap_complete::{Generator, Shell};
use std::path::Path;
use std::process::ExitCode;
use std::{fs, io};

const OPTION: &str = "--write-manuals";

/// Writes the files if the program's first argument requests that, and then returns its exit code.
pub fn write_if_requested(command: impl FnOnce() -> Command) -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next()? != OPTION {
        return None;
    }

    let command = command();
    let name = command.get_name().to_owned();
    let dir = arguments.next().filter(|dir| !dir.as_encoded_bytes().starts_with(b"-"));
    let (Some(dir), None) = (dir, arguments.next()) else {
        eprintln!("{name}: {OPTION} takes one directory, such as ~/.local/share");
        return Some(ExitCode::from(2));
    };

    if let Err(error) = write(command, dir.as_ref()) {
        eprintln!("{name}: cannot write below {}: {error}; name a writable directory", dir.display());
        return Some(ExitCode::FAILURE);
    }
    Some(ExitCode::SUCCESS)
}

fn write(mut command: Command, share: &Path) -> io::Result<()> {
    let name = command.get_name().to_owned();
    let subdirectory = |path: &str| fs::create_dir_all(share.join(path)).map(|()| share.join(path));
    clap_mangen::generate_to(command.clone(), subdirectory("man/man1")?)?;

    for (shell, dir, file) in [
        (Shell::Bash, "bash-completion/completions", name.clone()),
        (Shell::Zsh, "zsh/vendor-completions", Shell::Zsh.file_name(&name)),
        (Shell::Fish, "fish/vendor_completions.d", Shell::Fish.file_name(&name)),
    ] {
        // `generate` panics if its writer fails.
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command, &name, &mut script);
        fs::write(subdirectory(dir)?.join(file), script)?;
    }
    Ok(())
}
