//! Checks the pages for users: links lead somewhere, the table of contents is complete, and the commands of README.md,
//! docs/getting-started.md and docs/security.md work as they are written.
//!
//! The commands of a page run in the order of the page, in a new directory, with a network and processes of their own. So the
//! default ports are free, and nothing is left. One thing differs from a reader's terminal: `cargo` is the script below.
//!
//! **Not here**: `docs/configuration.md` and `docs/protocols.md`, which their own tests compare with the programs.

use crate::trials::{Test, test, tests};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Starts programs that are built already, and keeps the benchmark short.
const CARGO: &str = r#"#!/bin/sh
[ "$1 $2 $3" = "run --release -p" ] || exit 0
program=target/release/$4; shift 4
[ "$1" != -- ] || shift
[ "$1" != disks ] || set -- "$@" --rounds 1 --duration 50ms --warmup 10ms
exec "$program" "$@"
"#;

/// Lines of a verdict with these words need more writes or rounds than the short run here has.
const OF_LONG_RUNS: [&str; 2] = [" for the fastest at ", "zoo.cfg    "];
const PROGRAMS: [&str; 4] = ["corral-server", "corral-bench", "corral-cli", "corral-tool"];

/// The tests of this module.
pub(crate) fn tests() -> Vec<Test> {
    let mut tests = tests![every_link_leads_somewhere, the_table_of_contents_has_every_page];
    let missing = missing();
    for page in ["README.md", "docs/getting-started.md"] {
        tests.push(test(format!("the_commands_work::{page}"), missing.clone(), move || the_commands_work(page)));
    }
    let page = "docs/security.md";
    tests.push(test(format!("the_commands_work::{page}"), missing.or_else(openssl), move || the_commands_work(page)));
    tests
}

/// The first program of this workspace that is not beside the tool.
pub(crate) fn missing_program() -> Option<String> {
    let missing = PROGRAMS.iter().find(|name| !built().join(name).exists());
    missing.map(|name| format!("needs {name} to be built"))
}

/// What the commands need and this machine lacks.
pub(crate) fn missing() -> Option<String> {
    if let Some(missing) = missing_program() {
        return Some(missing);
    }
    match isolated(&["true"]).output() {
        Ok(output) if output.status.success() => None,
        Ok(output) => {
            Some(String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or("unshare failed").to_owned())
        }
        Err(error) => Some(format!("unshare: {error}")),
    }
}

/// Says that there is no OpenSSL that can sign certificates with one command.
fn openssl() -> Option<String> {
    let version = Command::new("openssl").arg("version").output();
    let is_there = version.is_ok_and(|output| output.stdout.starts_with(b"OpenSSL 3"));
    (!is_there).then(|| "needs openssl 3".to_owned())
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

pub(crate) fn built() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_corral-tool")).parent().unwrap()
}

/// All pages for people, as paths below the root.
fn pages() -> Vec<PathBuf> {
    let docs = fs::read_dir(root().join("docs")).unwrap().map(|entry| entry.unwrap().path());
    let docs = docs.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let docs = docs.map(|path| path.strip_prefix(root()).unwrap().to_owned());
    docs.chain(["README.md".into(), "engine/README.md".into()]).collect()
}

/// A fenced block: the word behind the fence, and its lines.
type Fenced = (String, String);

/// The text of a page without its fenced blocks, and these blocks.
fn parse(page: &Path) -> (String, Vec<Fenced>) {
    let (mut text, mut blocks, mut inside) = (String::new(), Vec::new(), None::<Fenced>);
    for line in fs::read_to_string(root().join(page)).unwrap().lines() {
        match (line.trim_start().strip_prefix("```"), &mut inside) {
            (Some(word), None) => inside = Some((word.to_owned(), String::new())),
            (Some(_), Some(_)) => blocks.extend(inside.take()),
            (None, Some((_, block))) => *block += &format!("{line}\n"),
            (None, None) => text += &format!("{line}\n"),
        }
    }
    assert!(inside.is_none(), "{}: a block has no end", page.display());
    (text, blocks)
}

/// The targets of all links in a text.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).map(|rest| rest.split(')').next().unwrap())
}

/// The anchors of a page, as GitHub makes them from its headings.
fn anchors(page: &Path) -> BTreeSet<String> {
    let (text, _) = parse(page);
    let headings = text.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let anchor = |heading: &str| {
        let kept = heading.to_lowercase().replace(' ', "-");
        kept.chars().filter(|one| one.is_alphanumeric() || ['-', '_'].contains(one)).collect()
    };
    headings.map(anchor).collect()
}

fn every_link_leads_somewhere() {
    assert_links(&pages());
}

/// Checks that all links on these pages lead to a file, and to a heading if they name one.
#[track_caller]
pub(crate) fn assert_links(pages: &[PathBuf]) {
    let mut broken = Vec::new();
    for page in pages {
        let (text, _) = parse(page);
        for link in links(&text).filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').map_or((link, None), |(file, anchor)| (file, Some(anchor)));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            if !root().join(&target).exists() || anchor.is_some_and(|anchor| !anchors(&target).contains(anchor)) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

fn the_table_of_contents_has_every_page() {
    let (text, _) = parse(Path::new("docs/README.md"));
    let named: BTreeSet<&str> = links(&text).collect();
    for page in pages().iter().filter_map(|page| page.strip_prefix("docs").ok()) {
        assert!(page == Path::new("README.md") || named.contains(page.to_str().unwrap()), "{}", page.display());
    }
}

/// A command with its own network, processes and mounts. All of them end with it.
pub(crate) fn isolated(command: &[&str]) -> Command {
    let mut unshare = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        unshare.arg("--map-root-user");
    }
    unshare.args(["--net", "--pid", "--mount-proc", "--fork", "--kill-child", "--", "sh", "-c"]);
    unshare.args(["PATH=$PATH:/usr/sbin:/sbin && ip link set lo up && exec \"$@\"", "sh"]).args(command);
    unshare
}

fn the_commands_work(page: &str) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let release = dir.path().join("target/release");
    fs::create_dir_all(&release).unwrap();
    PROGRAMS.iter().for_each(|name| symlink(built().join(name), release.join(name)).unwrap());
    let cargo = dir.path().join("target/cargo");
    fs::write(&cargo, CARGO).unwrap();
    fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755)).unwrap();

    // Each block of commands writes into a file of its own.
    let (_, blocks) = parse(Path::new(page));
    let (mut script, mut shown) = ("set -e\nPATH=$PWD/target:$PATH\n".to_owned(), Vec::new());
    let mut blocks = blocks.iter().peekable();
    while let Some((_, commands)) = blocks.find(|(word, _)| word == "sh") {
        let output = blocks.next_if(|(word, _)| word.is_empty()).map_or("", |(_, output)| output);
        let (file, lines) = (format!("target/output-{}", shown.len()), output.lines().count());
        script += &format!("{{\n{commands}}} >{file} 2>&1");
        script += &match commands.contains("corral-server") {
            // It runs in a terminal of its own, until the end of the page.
            true => format!(" &\nuntil [ $(wc -l <{file}) -ge {lines} ]; do sleep 0.02; done\n"),
            false => "\n".to_owned(),
        };
        shown.push((commands, output));
    }
    assert!(shown.len() > 1, "{page} has no commands");
    let status = isolated(&["timeout", "60", "bash", "-c", &script]).current_dir(dir.path()).status().unwrap();
    for (number, (commands, shown)) in shown.into_iter().enumerate() {
        let output = fs::read_to_string(dir.path().join(format!("target/output-{number}")));
        let output =
            output.unwrap_or_else(|_| panic!("{page}: the commands before this failed ({status}):\n{commands}"));
        assert_alike(shown, &output, commands);
    }
    assert!(status.success(), "{page}: {status}");
}

/// Checks that each line shown on a page has its like in the output. The output may have more, such as warnings
/// about this machine.
fn assert_alike(shown: &str, output: &str, commands: &str) {
    let printed: Vec<String> = output.lines().map(shape).collect();
    let is_expected = |line: &&str| *line != "[…]" && !OF_LONG_RUNS.iter().any(|words| line.contains(words));
    let missing = shown.lines().filter(is_expected).find(|line| !printed.contains(&shape(line)));
    assert!(missing.is_none(), "`{}` is not in the output of\n{commands}\n{output}", missing.unwrap());
}

/// What all machines have in common in a line: its words without numbers, remarks in parentheses, and modes of the log.
fn shape(line: &str) -> String {
    let line = line.split(" (").next().unwrap();
    let line =
        ["uring-direct", "uring-buffered", "pwrite"].iter().fold(line.to_owned(), |line, io| line.replace(io, "IO"));
    let line = ["fdatasync", "dsync"].iter().fold(line, |line, sync| line.replace(sync, "SYNC"));
    let is_fixed =
        |word: &&str| word.chars().any(char::is_alphabetic) && !word.contains(|one: char| one.is_ascii_digit());
    line.split_whitespace().filter(is_fixed).collect::<Vec<_>>().join(" ")
}
