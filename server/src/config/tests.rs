//! Tests with typical configuration files from ZooKeeper, its container image and other projects' guides: what they
//! mean here, and what the operator is told. The other unit tests share the helpers that build a [`Config`].
//!
//! **Not here**: encodings and line ends (`text`), each key by itself (`keys`, `resolve`).

use super::{Config, Defaults, file, load, resolve};
use corral_proto::ServerId;
use std::io;
use std::path::Path;

pub(crate) const DEFAULTS: Defaults = Defaults { cores: 4 };

/// A configuration with its warnings, or the error message.
pub(crate) type Resolved = Result<(Config, Vec<String>), String>;

/// Resolves these arguments of `-o`, without a file.
pub(crate) fn from_arguments(arguments: impl IntoIterator<Item = impl ToString>) -> Resolved {
    let arguments: Vec<String> = arguments.into_iter().map(|argument| argument.to_string()).collect();
    load(None, &arguments, &DEFAULTS).map_err(|error| error.to_string())
}

/// Resolves a `zoo.cfg` with this text, and the arguments of `-o`. No other file exists, except perhaps `/d/myid`.
pub(super) fn from_file(text: &str, overrides: &[&str], my_id: Option<&str>) -> Resolved {
    let path = Path::new("zoo.cfg");
    let mut settings = file::parse(path, text).unwrap();
    settings.extend(overrides.iter().map(|argument| file::parse_override(argument).unwrap()));

    let read = |path: &Path| match my_id {
        Some(id) if path == Path::new("/d/myid") => Ok(id.to_owned()),
        _ => Err(io::ErrorKind::NotFound.into()),
    };
    resolve::resolve(settings, Some(path), &DEFAULTS, read).map_err(|error| error.to_string())
}

/// Resolves a file with `dataDir`, followed by `lines`.
pub(super) fn with_data_dir(lines: &str) -> Resolved {
    from_file(&format!("dataDir=/d\n{lines}"), &[], None)
}

/// Resolves a file with `dataDir` and `clientPort`, followed by `lines`.
pub(super) fn standalone(lines: &str) -> Resolved {
    with_data_dir(&format!("clientPort=2181\n{lines}"))
}

/// Resolves a file with `dataDir`, followed by `lines`, for the server with this `myid`.
pub(super) fn member(id: &str, lines: &str) -> Resolved {
    from_file(&format!("dataDir=/d\n{lines}"), &[], Some(id))
}

/// The lines of a file besides `dataDir`, what must hold, and the warnings. A word of each warning is enough.
type Row = (&'static str, fn(&Config) -> bool, &'static [&'static str]);

const TWO: &str = "clientPort=2181\nserver.1=a:2888:3888\nserver.2=b:2888:3888";
const EVEN: &str = "an odd number";
const ALONE: &str = "running standalone";

/// All of them are those of server 1.
const TAKEN: &[Row] = &[
    // The packaged file, with members.
    ("<two>\nclientPortAddress=127.0.0.1", |config| config.members.is_some(), &[EVEN, "only on 127.0.0.1"]),
    ("server.1=localhost:1:2;[::1]:2181\nserver.2=127.0.0.2:1:2", |config| config.members.is_some(), &[EVEN]),
    ("clientPort=2189\nclientPort=2190", |config| config.client_port == Some(2190), &["clientPort has no effect here"]),
    ("clientPort=2189\nclientPort=2189", |config| config.client_port == Some(2189), &[]),
    // The container image sets the client port only here.
    (
        "standaloneEnabled=true\nadmin.enableServer=true\nserver.1=localhost:2888:3888;2181",
        |config| config.members.is_none() && config.client_port == Some(2181),
        &[ALONE],
    ),
    ("clientPort=2181\nserver.1=a:2888:3888;", |config| config.client_port == Some(2181), &[ALONE]),
    (
        "server.1=a:2888:3888;2181;2281\nserver.2=b:2888:3888;2181;2281",
        |config| config.client_port == Some(2181),
        &[EVEN, "TLS clients are not served"],
    ),
    (
        "clientPort=2181\npeerType=Participant\nserver.1=a:1:2:PARTICIPANT\nserver.2=b:1:2\nserver.3=c:1:2:OBSERVER",
        |config| config.members.as_ref().is_some_and(|members| members.all[&ServerId(3)].is_observer),
        &[EVEN],
    ),
    (
        "clientPort=2181\nserver.1=a:1:2\nserver.300=b:1:2\nserver.20260101=c:1:2",
        |config| config.members.as_ref().is_some_and(|members| members.ensemble.is_voter(ServerId(20_260_101))),
        &[],
    ),
    (
        "clientPort=2181\nextendedTypesEnabled=true\nserver.1=a:1:2\nserver.2=b:1:2\nserver.255=c:1:2",
        |config| config.rules.ttl_nodes,
        &["server.255: with extendedTypesEnabled"],
    ),
    ("<two>\nserver.3=c:1:2\nserver.4=d:1:2", |config| config.members.is_some(), &[EVEN]),
    // Guides that disable it for three servers.
    ("standaloneEnabled=false\n<two>", |config| config.members.is_some(), &[EVEN]),
    ("maxClientCnxns=-1\nclientPort: 2181", |config| config.max_client_cnxns.is_none(), &[]),
    ("autopurge.purgeInterval=-1\nclientPort 2181", |config| config.snapshots.retain.is_none(), &[]),
    ("autopurge.purgeInterval=24h\nclientPort = 2181", |config| config.snapshots.retain == Some(3), &[]),
    (
        "clientPort=2181\nauthProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n\
         jaasLoginRenew=3600000\nrequireClientAuthScheme=sasl",
        |config| config.access.sasl.is_some(),
        &["requireClientAuthScheme has no effect"],
    ),
];

#[test]
fn ordinary_files_are_taken_as_apaches_server_takes_them() {
    for (lines, holds, warnings) in TAKEN {
        let lines = lines.replace("<two>", TWO);
        let (config, reported) = member("1\n", &lines).unwrap_or_else(|error| panic!("{lines}\n{error}"));
        assert!(holds(&config), "{lines}");
        let is_reported = reported.len() == warnings.len()
            && reported.iter().zip(*warnings).all(|(reported, word)| reported.contains(word));
        assert!(is_reported, "{lines}\n{reported:?}");
    }
}
