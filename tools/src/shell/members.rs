//! Commands for the members of an ensemble.

use super::command::Command;
use super::error::Error;
use super::output::{Output, stat_json, with_stat};
use super::remote::Remote;
use super::words::Arguments;
use corral_proto::request::ReconfigRequest;
use corral_server::config::text;
use corral_zab::Configuration;
use serde_json::json;
use std::path::Path;

pub const COMMANDS: &[Command] = &[
    Command {
        name: "config",
        usage: "[-c] [-w] [-s]",
        about: "Print the members of the ensemble; -c: only their client addresses; -w: watch them; -s: metadata",
        flags: &["c", "w", "s"],
        words: 0..=0,
        run: Some(config),
    },
    Command {
        name: "reconfig",
        usage: "[-s] [-v version] -file path | -members server,... | [-add server,...] [-remove id,...]",
        about: "Change the members of the ensemble; server: id=host:port1:port2;port3",
        flags: &["s", "v:", "file:", "members:", "add:", "remove:"],
        words: 0..=0,
        run: Some(reconfigure),
    },
];

fn config(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let (data, stat) = remote.config(arguments.has("w"))?;
    let text = data.map_or("null".into(), |data| String::from_utf8_lossy(&data).into_owned());
    let (version, addresses) = client_addresses(&text);

    let shown = if arguments.has("c") { format!("{version} {}", addresses.join(",")) } else { text.clone() };
    let json = json!({ "config": text, "version": version, "clientAddresses": addresses, "stat": stat_json(&stat) });
    out.answer(&json, with_stat(shown, &stat, arguments.has("s")))
}

/// The version of a configuration, and where its members serve clients. A standalone server has neither.
fn client_addresses(config: &str) -> (String, Vec<String>) {
    let Ok(config) = Configuration::parse(config) else { return Default::default() };
    let clients = config.servers().values().filter_map(|spec| Some(spec.client.as_ref()?.to_string()));
    (format!("{:x}", config.version().0), clients.collect())
}

fn reconfigure(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let file = arguments.value("file");
    let members = arguments.value("members");
    let joining = arguments.value("add");
    let leaving = arguments.value("remove");
    let given = [file, members, joining.or(leaving)];
    if given.iter().flatten().count() != 1 {
        return Err(Error::usage("reconfig takes either -file, or -members, or -add and -remove"));
    }

    let version = match arguments.value("v") {
        None => -1,
        Some(text) => {
            i64::from_str_radix(text, 16).map_err(|_| Error::usage(format!("-v {text}: not a hexadecimal number")))?
        }
    };
    // ZooKeeper's shell also converts these arguments to lower case.
    let joining = joining.map(str::to_lowercase);
    let members = match file {
        Some(path) => Some(read_members(path)?),
        None => members.map(str::to_lowercase),
    };

    let request = ReconfigRequest { joining: joining.as_deref(), leaving, members: members.as_deref(), version };
    let (config, stat) = remote.reconfigure(request)?;

    let config = String::from_utf8_lossy(&config);
    let text = with_stat(format_args!("Committed new configuration:\n{config}"), &stat, arguments.has("s"));
    out.answer(&json!({ "config": config, "stat": stat_json(&stat) }), text)
}

/// The lines about members in a configuration file.
fn read_members(path: &str) -> Result<String, Error> {
    let text = text::read(Path::new(path)).map_err(|error| Error::failed(format!("{path}: {error}")))?;
    let is_about_members = |line: &&str| ["server.", "group.", "weight."].iter().any(|key| line.starts_with(key));
    let lines: Vec<&str> = text.lines().map(str::trim).filter(is_about_members).collect();
    if lines.is_empty() {
        Err(Error::failed(format!("{path}: there is no line server.N=…")))
    } else {
        Ok(lines.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_addresses_are_behind_the_semicolon() {
        let config = "server.1=a:1:2:participant;2181\nserver.2=b:1:2:observer;10.0.0.2:2182;2183\nversion=100000000";
        let addresses = vec!["0.0.0.0:2181".to_owned(), "10.0.0.2:2182".to_owned()];
        assert_eq!(client_addresses(config), ("100000000".to_owned(), addresses));
        assert_eq!(client_addresses(""), (String::new(), Vec::new()));
    }
}
