//! The options of `corral-cli`. They have one dash, as those of `zkCli.sh`, which clap does not know.

use super::error::Error;
use super::session::Target;
use corral_engine::tree::path::is_valid;
use corral_net::ClientSecurity;
use corral_server::cli::client_security::client_security;
use std::path::PathBuf;
use std::time::Duration;

/// ZooKeeper's port for clients.
const PORT: u16 = 2181;

#[derive(Debug)]
pub struct Options {
    /// The text behind `-server`, for the prompt.
    pub server: String,
    pub timeout: Duration,
    /// Whether a read-only server is good enough.
    pub read_only: bool,
    /// Whether to wait for a server up to the timeout, instead of trying each host once.
    pub waits: bool,
    /// TLS and a login, if the settings file of the client or the flags of Java request it.
    pub security: ClientSecurity,
    pub json: bool,
    /// The command and its arguments. Empty for an interactive shell.
    pub command: Vec<String>,
}

impl Options {
    /// Parses the words behind the program's name. The first one without a dash begins the command. Before it, a word
    /// with a colon is a server, because Kafka's `zookeeper-shell` takes it without the option.
    pub fn parse(mut words: impl Iterator<Item = String>) -> Result<Options, Error> {
        let mut options = Options {
            server: format!("localhost:{PORT}"),
            timeout: Duration::from_secs(30),
            read_only: false,
            waits: false,
            security: ClientSecurity::default(),
            json: false,
            command: Vec::new(),
        };

        let mut file = None;
        while let Some(word) = words.next() {
            let Some(name) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
                if word.contains(':') {
                    options.server = word;
                    continue;
                }
                options.command = std::iter::once(word).chain(words).collect();
                break;
            };

            let mut value = || words.next().ok_or_else(|| Error::usage(format!("{word} needs a value (see -help)")));
            match name {
                "server" => options.server = value()?,
                "timeout" => {
                    let text = value()?;
                    let ms = text.parse().ok().filter(|ms| (1..=i32::MAX as u64).contains(ms));
                    let invalid = || Error::usage(format!("-timeout {text}: not a number of milliseconds"));
                    options.timeout = Duration::from_millis(ms.ok_or_else(invalid)?);
                }
                "r" => options.read_only = true,
                "waitforconnection" => options.waits = true,
                "json" => options.json = true,
                "h" | "help" => options.command = vec!["help".to_owned()],
                "V" | "version" => options.command = vec!["version".to_owned()],
                "client-configuration" => file = Some(PathBuf::from(value()?)),
                _ => return Err(Error::usage(format!("unknown option {word} (see -help)"))),
            }
        }

        options.security = client_security(file.as_deref()).map_err(Error::usage)?;
        Ok(options)
    }

    /// Where `server` is, which has the form `host:port,host:port/path`. Ports and path are optional.
    pub fn target(&self, server: &str) -> Result<Target, Error> {
        let (hosts, root) = server.split_at(server.find('/').unwrap_or(server.len()));
        let root = if root == "/" { "" } else { root };
        if !root.is_empty() && !is_valid(root) {
            return Err(Error::usage(format!("{server}: {root} is not a valid path")));
        }

        let hosts: Vec<String> =
            hosts.split(',').map(str::trim).filter(|host| !host.is_empty()).map(with_port).collect();
        if hosts.is_empty() {
            return Err(Error::usage(format!("{server:?}: there is no host; write HOST:PORT,…")));
        }

        let Options { timeout, read_only, ref security, .. } = *self;
        Ok(Target { hosts, security: security.clone(), timeout, read_only, root: root.to_owned() })
    }
}

fn with_port(host: &str) -> String {
    // The colons of an IPv6 address are in brackets.
    let has_port = host.rsplit(']').next().is_some_and(|end| end.contains(':'));
    if has_port { host.to_owned() } else { format!("{host}:{PORT}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, Error> {
        Options::parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn options_end_where_the_command_begins() {
        let options = parse("-server a:1,b -timeout 500 -r --json get -s /a").unwrap();
        assert_eq!((options.server.as_str(), options.timeout.as_millis()), ("a:1,b", 500));
        assert!(options.read_only);
        assert!(options.json);
        assert!(!options.waits);
        assert_eq!(options.command, ["get", "-s", "/a"]);
        let options = parse("localhost:2181/app -timeout 500 ls /a:b").unwrap();
        assert_eq!((options.server.as_str(), options.timeout.as_millis()), ("localhost:2181/app", 500));
        assert_eq!(options.command, ["ls", "/a:b"]);
        for invalid in ["-server", "-timeout x", "-timeout 0", "-serve a", "-client-configuration /nothing"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_server_has_hosts_and_perhaps_a_root() {
        let options = parse("").unwrap();
        let target = options.target("a, [::1],b:1,[::2]:3/app/x").unwrap();
        assert_eq!(target.hosts, ["a:2181", "[::1]:2181", "b:1", "[::2]:3"]);
        assert_eq!(target.root, "/app/x");
        assert_eq!(options.target("a/").unwrap().root, "");
        assert!(options.target("/a").is_err());
        assert!(options.target("a/b/").is_err());
    }
}
