//! Gives every command something that it cannot use: files, options, addresses. Each must say so in one line, fail,
//! leave the input as it was, and leave nothing new behind.

use crate::common::{self, contents, corral_tool};
use corral_net::client::{BlockingClient, Session};
use corral_testkit::output::{Run, run};
use corral_testkit::{WAIT_MAX, create_nodes, temp_dir};
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const TOOL: &str = env!("CARGO_BIN_EXE_corral-tool");

/// The commands. `IN` is the bad input, `NEW` a new directory, and `GOOD` a snapshot that can be read.
const COMMANDS: [&str; 13] = [
    "backup IN NEW",
    "export IN NEW",
    "import IN NEW",
    "log dump IN",
    "log ls IN",
    "log repair IN --to NEW",
    "log verify IN",
    "migrate --config IN",
    "restore IN NEW",
    "snapshot diff IN GOOD",
    "snapshot dump IN",
    "snapshot stat IN",
    "snapshot verify IN",
];

/// Makes the data of a server with some nodes and a snapshot, and returns a snapshot and a segment.
fn server(dir: &Path) -> [PathBuf; 2] {
    let server = common::embedded(dir, &["preAllocSize=64"]);
    let mut client = BlockingClient::connect(server.address(), Session::new(WAIT_MAX), WAIT_MAX).unwrap();
    create_nodes(&mut client, "/", 100, &[7; 100]);
    server.stop().unwrap();
    let copy = dir.with_extension("copy");
    let backup = dir.with_extension("backup");
    corral_tool(&["backup"], &[dir, &backup]).expect_success();
    corral_tool(&["restore"], &[&backup, &copy]).expect_success();
    let first = |dir: &Path| contents(dir).into_keys().find(|path| path.extension().is_none()).unwrap();
    [first(&copy.join("corral-snapshots")), first(&dir.join("corral-log"))]
}

fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Runs a tool without the right of root to read all files.
fn as_anybody(program: &str, words: &[&str]) -> Run {
    // The bounding set belongs to this thread, and limits only the programs that it starts.
    if rustix::process::geteuid().is_root() {
        for capability in [CapabilitySet::DAC_OVERRIDE, CapabilitySet::DAC_READ_SEARCH] {
            remove_capability_from_bounding_set(capability).unwrap();
        }
    }
    run(Command::new(program).args(words))
}

/// All files below `path` that can be read.
fn tree(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    if path.is_dir() {
        fs::read_dir(path).into_iter().flatten().flat_map(|entry| tree(&entry.unwrap().path())).collect()
    } else {
        fs::read(path).map(|bytes| (path.to_owned(), bytes)).into_iter().collect()
    }
}

#[test]
fn what_cannot_be_read_is_reported_in_one_line_and_left_alone() {
    let dir = temp_dir();
    let [good, segment] = server(&dir.path().join("server"));
    let path_of = |name: &str| dir.path().join(name);
    let half = |name: &str, of: &Path| {
        let bytes = fs::read(of).unwrap();
        fs::write(path_of(name), &bytes[..bytes.len() / 2]).unwrap();
    };
    fs::write(path_of("empty-file"), "").unwrap();
    fs::write(path_of("text"), "no key: here=1\n".repeat(100)).unwrap();
    fs::create_dir(path_of("empty-directory")).unwrap();
    half("half-a-snapshot", &good);
    half("half-a-segment", &segment);
    let mut newer = fs::read(&good).unwrap();
    newer[8..12].copy_from_slice(&99u32.to_be_bytes());
    let sum = crc32c::crc32c(&newer[..32]);
    newer[32..36].copy_from_slice(&sum.to_be_bytes());
    fs::write(path_of("newer-snapshot"), newer).unwrap();
    fs::write(path_of("locked-file"), fs::read(&good).unwrap()).unwrap();
    fs::create_dir(path_of("locked-directory")).unwrap();
    let locked = ["locked-file", "locked-directory"];
    let lock = |mode| {
        for name in locked.iter() {
            fs::set_permissions(path_of(name), PermissionsExt::from_mode(mode)).unwrap();
        }
    };
    lock(0);
    let mut wrong = Vec::new();
    let others =
        ["missing", "empty-file", "text", "empty-directory", "half-a-snapshot", "half-a-segment", "newer-snapshot"];
    for name in others.into_iter().chain(locked) {
        let input = path_of(name);
        let new = path_of("new");
        let before = tree(&input);
        for command in COMMANDS {
            let words = command.split(' ').map(|word| match word {
                "IN" => path(&input),
                "NEW" => path(&new),
                "GOOD" => path(&good),
                word => word,
            });
            let done = as_anybody(TOOL, &words.collect::<Vec<_>>());
            let is_one_line = done.err.lines().count() == 1 && done.err.starts_with("corral-tool: ");
            // A check lists what is wrong in its output.
            let is_named = [&done.out, &done.err].iter().any(|output| output.contains(path(&input)));
            if done.code == Some(0) || !is_one_line || !is_named || new.exists() {
                wrong.push(format!("{command} of {name}: {done:?}"));
            }
            assert!(tree(&input) == before, "{command} has changed {name}");
            let _ = fs::remove_dir_all(&new);
        }
    }
    lock(0o700);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn an_invalid_command_line_is_one_line() {
    let shell = env!("CARGO_BIN_EXE_corral-cli");
    let commands = COMMANDS.map(|command| (TOOL, format!("{command} --nonsense"), 2));
    let others = [
        (TOOL, "nonsense", 2),
        (TOOL, "ensemble start --servers many", 2),
        (TOOL, "ensemble roll --dir IN", 2),
        (TOOL, "ensemble roll --hosts a:1", 2),
        (TOOL, "ensemble roll --restart true", 2),
        (TOOL, "ensemble roll --hosts a --restart true", 2),
        (TOOL, "ensemble roll --hosts -oProxyCommand=x:22 --restart true", 2),
        (TOOL, "ensemble roll --hosts $(x):1 --restart true", 2),
        (TOOL, "ensemble roll --hosts a:1,a:1 --restart true", 2),
        (TOOL, "ensemble roll --hosts a:1 --restart true b:1", 2),
        (TOOL, "ensemble roll --hosts 127.0.0.1:1 --restart true", 1),
        (TOOL, "ensemble roll --timeout 5", 2),
        (TOOL, "lab --nonsense", 2),
        (TOOL, "migrate --check host:port", 1),
        (TOOL, "restore IN NEW --time yesterday", 2),
        (TOOL, "sim --seed x", 2),
        (shell, "-nonsense", 2),
        (shell, "-server", 2),
        (shell, "-server /a ls /", 2),
        (shell, "-server 127.0.0.1:1 ls /", 3),
        (shell, "nonsense", 127),
    ];
    let others = others.map(|(program, line, code)| (program, line.to_owned(), code));
    for (program, line, code) in commands.into_iter().chain(others) {
        let done = run(Command::new(program).args(line.split(' ')));
        assert_eq!((done.code, done.err.lines().count()), (Some(code), 1), "{line}: {done:?}");
    }
}
