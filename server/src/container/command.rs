//! Interprets the command line of `corral-server` when it is called through one of the image's links, such as
//! `zkServer.sh`.
//!
//! `server/packaging/image-tree` creates the links. Under any other name, the program is the ordinary server.

use super::layouts::plan::Layout;
use super::pravega::Script;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// Run the server as the variables say. The arguments are those of `corral-server`.
    Serve(Option<Layout>, Vec<String>),
    /// Run the server with these arguments, which contain its configuration.
    ServeConfigured(Vec<String>),
    /// The same, with the Java flags that Kafka's start script passes.
    ServeAsKafka(Vec<String>),
    /// Succeed if the server loads its data or answers.
    Live,
    /// Succeed if the server answers.
    Answers,
    /// Succeed if the server serves clients.
    Ready,
    /// The same, and print its mode.
    Status,
    /// Wait until one of these servers serves clients.
    AwaitReady(String, Duration),
    Pravega(Script),
    /// Replace the process with this program and its arguments.
    Execute(String, Vec<String>),
}

/// Interprets a call of `program`. `None` if that is not one of the links.
pub(crate) fn parse(program: &str, arguments: &[String]) -> Option<Result<Command, String>> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let usage = |usage: &str| Err(format!("{program}: unsupported arguments; allowed: {usage}"));
    let name = program.rsplit('/').next().unwrap_or(program);

    Some(match (name, &words[..]) {
        ("docker-entrypoint.sh", _) => entry_point(None, arguments),
        ("entrypoint.sh", _) => entry_point(Some(Layout::Bitnami), arguments),
        ("run.sh", _) => Ok(serve(Some(Layout::Bitnami), arguments)),
        ("run", _) => Ok(serve(Some(Layout::Confluent), arguments)),
        ("zkServer.sh", ["--config", dir, "start-foreground"]) => Ok(with_file(Path::new(dir).join("zoo.cfg"))),
        ("zkServer.sh", ["start-foreground", file] | ["--config", _, "start-foreground", file])
            if !file.starts_with('-') =>
        {
            Ok(with_file(file.into()))
        }
        ("zookeeper-server-start", [file]) if !file.starts_with('-') => {
            Ok(Command::ServeAsKafka(vec!["--config".into(), (*file).into()]))
        }
        ("zkServer.sh", ["start-foreground", ..]) => Ok(serve(None, &arguments[1..])),
        ("zkServer.sh", ["status", ..] | ["--config", _, "status", ..]) => Ok(Command::Status),
        ("zkServer.sh", ["version"]) => Ok(Command::ServeConfigured(vec!["--version".into()])),
        ("zkServer.sh", _) => usage("[--config DIR] start-foreground, status, version"),
        ("zookeeper-server-start", _) => usage("a configuration file"),
        ("zkCli.sh" | "zookeeper-shell", _) => Ok(Command::Execute("corral-cli".into(), arguments.into())),
        // Charts also use this as a readiness probe, which must hold up a rolling update while the data loads.
        ("healthcheck.sh", _) => Ok(Command::Answers),
        ("zookeeperLive.sh", _) | ("corral-health", ["live"]) => Ok(Command::Live),
        ("corral-health", ["ready"]) => Ok(Command::Ready),
        ("corral-health", _) => usage("live, ready"),
        ("cub", ["zk-ready", hosts, seconds]) if let Ok(seconds) = seconds.parse::<u32>() => {
            Ok(Command::AwaitReady((*hosts).into(), Duration::from_secs(seconds.into())))
        }
        ("cub", _) => usage("zk-ready HOST:PORT SECONDS"),
        ("zookeeperStart.sh", _) => Ok(Command::Pravega(Script::Start)),
        ("zookeeperReady.sh", _) => Ok(Command::Pravega(Script::Ready)),
        ("zookeeperTeardown.sh", _) => Ok(Command::Pravega(Script::Teardown)),
        _ => return None,
    })
}

/// The arguments of an entry point are a command, or else those of `corral-server`.
fn entry_point(layout: Option<Layout>, arguments: &[String]) -> Result<Command, String> {
    let Some((first, rest)) = arguments.split_first().filter(|(first, _)| !first.starts_with('-')) else {
        return Ok(serve(layout, arguments));
    };
    match parse(first, rest) {
        Some(Ok(Command::Serve(None, arguments))) => Ok(Command::Serve(layout, arguments)),
        Some(command) => command,
        None => Ok(Command::Execute(first.clone(), rest.into())),
    }
}

fn serve(layout: Option<Layout>, arguments: &[String]) -> Command {
    let is_complete = |(index, word): (usize, &String)| {
        let is_value = index > 0 && ["-o", "--log", "--log-format", "--log-time"].contains(&&*arguments[index - 1]);
        let is_file = !is_value && !word.starts_with('-');
        let setting = word.trim_start_matches("-o").trim_start_matches('=');
        let prints = ["-h", "--help", "-V", "--version"].contains(&word.as_str());
        is_file || prints || word.starts_with("--config") || word.starts_with("-c") || setting.starts_with("dataDir=")
    };

    if arguments.iter().enumerate().any(is_complete) {
        Command::ServeConfigured(arguments.into())
    } else {
        Command::Serve(layout, arguments.into())
    }
}

fn with_file(path: PathBuf) -> Command {
    Command::ServeConfigured(vec!["--config".into(), path.display().to_string()])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    fn command(line: &str) -> Option<Result<Command, String>> {
        let words = words(line);
        parse(&words[0], &words[1..])
    }

    #[test]
    fn the_commands_of_the_images() {
        let bitnami = Some(Layout::Bitnami);
        for (line, expected) in [
            ("/docker-entrypoint.sh", Command::Serve(None, vec![])),
            ("/docker-entrypoint.sh zkServer.sh start-foreground", Command::Serve(None, vec![])),
            ("/docker-entrypoint.sh --revert", Command::Serve(None, words("--revert"))),
            ("/docker-entrypoint.sh -o tickTime=1", Command::Serve(None, words("-o tickTime=1"))),
            ("/docker-entrypoint.sh bash -c true", Command::Execute("bash".into(), words("-c true"))),
            ("/entrypoint.sh /run.sh", Command::Serve(bitnami, vec![])),
            ("/entrypoint.sh zkServer.sh start-foreground", Command::Serve(bitnami, vec![])),
            ("/etc/confluent/docker/run", Command::Serve(Some(Layout::Confluent), vec![])),
            ("zkServer.sh --config /c start-foreground", Command::ServeConfigured(words("--config /c/zoo.cfg"))),
            ("zookeeper-server-start /z", Command::ServeAsKafka(words("--config /z"))),
            ("./bin/zkServer.sh status", Command::Status),
            ("corral-health live", Command::Live),
            ("/opt/bitnami/scripts/zookeeper/healthcheck.sh", Command::Answers),
            ("cub zk-ready a:1/b 7", Command::AwaitReady("a:1/b".into(), Duration::from_secs(7))),
        ] {
            assert_eq!(command(line), Some(Ok(expected)), "{line}");
        }
        assert_eq!(command("/usr/bin/corral-server status"), None);
        for line in ["zkServer.sh start", "cub kafka-ready 1 20", "cub zk-ready a:1 soon", "corral-health"] {
            assert!(command(line).unwrap().unwrap_err().contains("allowed: "), "{line}");
        }
    }

    #[test]
    fn arguments_with_a_configuration_are_passed_on_unchanged() {
        for arguments in ["-o dataDir=/data -o clientPort=1", "-odataDir=/d", "--config=/z", "--log debug /z", "-V"] {
            let found = command(&format!("/docker-entrypoint.sh {arguments}"));
            assert_eq!(found, Some(Ok(Command::ServeConfigured(words(arguments)))));
        }
    }
}
