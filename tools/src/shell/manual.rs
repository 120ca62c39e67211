//! Describes the command line of `corral-cli` to clap, which generates the man pages and shell completions from it.
//!
//! **Not here**: parsing. clap cannot parse the single-dash options of `zkCli.sh`, so [`super::options`] does that.

use super::commands;
use clap::{Arg, ArgAction, Command};
use corral_server::cli::client_options::ABOUT;

pub fn command() -> Command {
    let option = |name, value, help| Arg::new(name).long(name).value_name(value).help(help);
    let flag = |name, help| Arg::new(name).long(name).action(ArgAction::SetTrue).help(help);
    let subcommands = commands().into_iter().map(|command| {
        let usage = format!("corral-cli {} {}", command.name, command.usage);
        Command::new(command.name).about(command.about).after_help(usage).disable_help_flag(true)
    });
    Command::new("corral-cli")
        .version(env!("CARGO_PKG_VERSION"))
        .about("A shell for servers that speak the ZooKeeper protocol, with the commands of zkCli.sh")
        .after_help("Without a command, it reads commands from the terminal or from stdin. Every option also works with one dash.")
        .arg(option("server", "HOST:PORT,...[/PATH]", "The servers to connect to [default: localhost:2181]"))
        .arg(option("client-configuration", "FILE", ABOUT))
        .arg(option("timeout", "MS", "The session timeout [default: 30000]"))
        .arg(Arg::new("r").short('r').action(ArgAction::SetTrue).help("Accept a read-only server"))
        .arg(flag("waitforconnection", "Retry until the session timeout, instead of trying each server once"))
        .arg(flag("json", "Print results as JSON"))
        .disable_help_subcommand(true)
        .subcommands(subcommands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_the_options_of_the_usage_line() {
        let command = command();
        command.clone().debug_assert();
        let mut documented: Vec<&str> = command.get_arguments().map(|argument| argument.get_id().as_str()).collect();
        let words = super::super::USAGE.split([' ', '[', ']']).filter(|word| word.starts_with('-'));
        let mut accepted: Vec<&str> = words.map(|word| word.trim_start_matches('-')).collect();
        documented.sort_unstable();
        accepted.sort_unstable();
        assert_eq!(documented, accepted);
    }
}
