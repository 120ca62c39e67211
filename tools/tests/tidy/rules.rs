//! Rules of the source tree, which the parent module checks:
//!
//! - Every file starts with a `//!` head that says what it is.
//! - Crates and the top-level modules of the server and of the bench import only from lower layers. Files of a crate do
//!   not import each other in a cycle.
//! - Unit tests that stand apart from their module are in its `tests.rs` or `tests` directory.
//! - Unsafe code stands only in the directories of a short list.
//! - Only tests and [`SIMULATIONS`] create a `Durable` without a write.
//! - Only [`CONTROL_FILTERS`] decide by themselves what a control character is.
//! - No temporary directory is created in the working directory, which for a test is among the sources.
//! - Comments fit into [`COLUMNS_MAX`] columns, except in tables and code blocks.
//! - A name in backticks in a comment exists: in the code, or in another program ([`FOREIGN`]).
//!
//! **Not here**: what rustfmt and clippy check.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The crates, lowest layer first, each with the workspace crates that it may use.
pub(crate) const ALLOWED_DEPENDENCIES: [(&str, &[&str]); 13] = [
    ("tools/table", &[]),
    ("net/proto", &[]),
    ("engine", &["corral-proto"]),
    ("net", &["corral-proto"]),
    ("tools/testkit", &["corral-proto", "corral-engine", "corral-net"]),
    ("server/zab", &["corral-proto", "corral-engine"]),
    ("server/machine", &["corral-table", "corral-proto", "corral-engine", "corral-net", "corral-zab"]),
    ("server", &["corral-table", "corral-proto", "corral-engine", "corral-net", "corral-zab", "corral-machine"]),
    (
        "bench/measure",
        &[
            "corral-table",
            "corral-proto",
            "corral-engine",
            "corral-net",
            "corral-zab",
            "corral-machine",
            "corral-server",
        ],
    ),
    ("bench", &["corral-table", "corral-proto", "corral-engine", "corral-net", "corral-server", "corral-measure"]),
    ("tools/lab", &["corral-table", "corral-proto", "corral-engine", "corral-zab"]),
    ("tools/sim", &["corral-proto", "corral-engine", "corral-net", "corral-zab", "corral-machine", "corral-server"]),
    (
        "tools",
        &[
            "corral-table",
            "corral-proto",
            "corral-engine",
            "corral-net",
            "corral-zab",
            "corral-machine",
            "corral-server",
            "corral-lab",
            "corral-sim",
        ],
    ),
];

/// The modules directly below a large crate or module, lowest layer first. Each may use only those before it.
pub(crate) const LAYERS: [(&str, &str, &[&str]); 8] = [
    (
        "server",
        "process/",
        &[
            "pinning",
            "dedicated",
            "resolver",
            "moving_port",
            "state",
            "backups",
            "directory_monitor",
            "storage_jobs",
            "memory_monitor",
            "peers",
            "client_ports",
            "admin",
            "core",
            "security",
            "server",
            "banner",
            "start",
            "embedded",
        ],
    ),
    (
        "server/machine",
        "",
        &[
            "coverage",
            "sync",
            "options",
            "budget",
            "memory",
            "stages",
            "traffic",
            "streaming",
            "tree_transfer",
            "requests",
            "clients",
            "replica",
            "status",
            "event_loop",
        ],
    ),
    (
        "server",
        "",
        &[
            "cgroup",
            "settings",
            "membership_store",
            "config",
            "admin",
            "progress",
            "conversion",
            "os",
            "cli",
            "auth",
            "storage",
            "process",
            "container",
        ],
    ),
    ("bench/measure", "", &["messages", "random", "statistics", "host", "load", "probe", "capture", "predict"]),
    ("bench", "", &["numbers", "cli", "host", "results", "report", "commands", "calibration", "released"]),
    (
        "bench",
        "commands/",
        &["powercut", "probe", "load", "capture", "disks", "doctor", "predict", "report", "compare", "help"],
    ),
    (
        "bench",
        "results/",
        &[
            "condition",
            "warnings",
            "factors",
            "judge",
            "powercut",
            "probe",
            "load",
            "disks",
            "doctor",
            "predict",
            "saved",
            "compare",
            "league",
        ],
    ),
    ("bench", "commands/disks/", &["order", "ensemble", "options", "matrix", "run"]),
];

/// The line width of rustfmt, which does not wrap comments.
const COLUMNS_MAX: usize = 120;

/// Where unsafe code is allowed: io_uring, aligned memory and huge pages, a call of glibc, a socket option, the
/// Kerberos library, and tests that need what the standard library lacks.
const UNSAFE: [&str; 8] = [
    "engine/src/disk/",
    "engine/src/chunk.rs",
    "net/src/names.rs",
    "net/src/retransmission.rs",
    "net/src/sasl/gssapi/library.rs",
    "engine/tests/",
    "tools/testkit/",
    "net/proto/tests/",
];

/// The simulations that have their own disk. All programs share one build of the engine, so the compiler lets any code
/// call `Durable::simulated`.
const SIMULATIONS: [&str; 2] = ["server/zab/src/harness/", "tools/lab/"];

/// The definition of unsafe characters, and a stored record whose text must not change.
const CONTROL_FILTERS: [&str; 2] = ["tools/table/src/text.rs", "engine/src/disk/trial/mod.rs"];

/// Names of Apache ZooKeeper, of the kernel and of others that comments mention.
pub(crate) const FOREIGN: &str = "AlgorithmIdentifier AuditEvent AuthenticationHelper BinaryInputArchive BlueThrottle C6 CAP_IPC_LOCK ContainerManager DEFER_TASKRUN \
    DataTree Date DigestCalculator EncryptedPrivateKeyInfo ExpiryQueue FOLLOWERINFO FS_IOC_SHUTDOWN FastLeaderElection INFORM INFORMANDACTIVATE KerberosName \
    LEADERINFO LearnerHandler OBSERVERINFO PrepRequestProcessor ProxyCommand QuorumCnxManager QuorumHierarchical \
    QuorumMaj QuorumPacket QuorumPeerConfig SO_REUSEPORT SQPOLL SessionTrackerImpl StatsTrack SubjectPublicKeyInfo TxnDigest \
    authWriteRequest checkSession checkWatches chown cpu_set_t electionEpoch epoll_wait finalizeWait \
    generatePasswd getGlobalOutstandingLimit initConfigInZKDatabase is_read_closed isolcpus powersave proposal_latency resync \
    schedutil sd server_write_committed_time_ms setWatches setWatches2 stime totalOrderPredicate utime whoAmI \
    max_map_count writeback QuorumPeer QuorumVerifier committedLog COOP_TASKRUN CorralMemoryLimitNear";

/// All Rust files below `root`, sorted, without build output (`target`) and hidden directories.
pub(crate) fn rust_files(root: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if path.is_dir() && name != "target" && !name.starts_with('.') {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

/// The path from `root` and the text of each Rust file below it.
pub(crate) fn sources(root: &Path) -> Vec<(String, String)> {
    let read = |path: PathBuf| {
        let name = path.strip_prefix(root).unwrap().display().to_string();
        (name, fs::read_to_string(&path).unwrap())
    };
    rust_files(root).unwrap().into_iter().map(read).collect()
}

/// Checks one file and returns a message for each broken rule. `name` is its path from the repository's root,
/// with forward slashes.
pub(crate) fn violations(name: &str, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut complain = |what: String| found.push(format!("{name}: {what}"));
    if !text.starts_with("//!") {
        complain("has no `//!` head that says what it is".to_owned());
    }
    if name.contains("_tests") {
        complain("has tests under another name; move it to MODULE/tests.rs or MODULE/tests/SUBJECT.rs".to_owned());
    }
    for number in wide_comments(text) {
        complain(format!("the comment in line {number} is wider than {COLUMNS_MAX} columns: wrap it"));
    }
    // Built from two parts, so that this file does not break its own rule.
    let unsafe_word = ["unsafe", " "].concat();
    let is_code = |line: &&str| !line.trim_start().starts_with("//");
    if text.lines().filter(is_code).any(|line| line.contains(&unsafe_word))
        && !UNSAFE.iter().any(|ok| name.starts_with(ok))
    {
        complain(format!("has {unsafe_word}code; move it to engine/src/disk"));
    }

    let may_simulate = is_test(name) || SIMULATIONS.iter().any(|dir| name.starts_with(dir));
    if !may_simulate && without_tests(text).lines().filter(is_code).any(|line| line.contains("Durable::simulated")) {
        complain("calls `Durable::simulated`; take the proof from a completed write of the log".to_owned());
    }
    let has_filter = ["char::is_control", ".is_control()"].iter().any(|call| without_tests(text).contains(call));
    if has_filter && !is_test(name) && !CONTROL_FILTERS.contains(&name) {
        complain("has its own filter for control characters; use `corral_table::is_terminal_control`".to_owned());
    }
    if ["tempdir_in(\".\")", "new_in(\".\")"].iter().any(|call| text.contains(call)) {
        complain("creates temporary files among the sources; use `temp_dir()`".to_owned());
    }
    found
}

/// Returns true if the file with this path is compiled only for tests.
fn is_test(name: &str) -> bool {
    name.split('/').any(|part| part == "exhaustive" || part.trim_end_matches(".rs") == "tests")
}

/// The text of a file before its unit tests.
fn without_tests(text: &str) -> &str {
    text.split_once("\n#[cfg(test)]\nmod tests {").map_or(text, |(code, _)| code)
}

/// The numbers of the comment lines that are too wide and can be wrapped.
fn wide_comments(text: &str) -> Vec<usize> {
    let mut numbers = Vec::new();
    let mut in_code_block = false;

    for (number, line) in (1..).zip(text.lines()) {
        let Some(comment) = line.trim_start().strip_prefix("//") else { continue };
        let comment = comment.trim_start_matches(['/', '!', ' ']);
        if comment.starts_with("```") {
            in_code_block = !in_code_block;
        }
        if !in_code_block && !comment.starts_with('|') && line.chars().count() > COLUMNS_MAX {
            numbers.push(number);
        }
    }
    numbers
}

/// Finds names in backticks in comments that no code has, so that a renamed item takes its comments along. `files` has
/// the paths and texts of all Rust files.
pub(crate) fn unknown_names(files: &[(String, String)]) -> Vec<String> {
    let mut known: BTreeSet<&str> = words(FOREIGN).collect();
    // For each of our types, the words of the files that define or implement it.
    let mut of_type: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, text) in files {
        let code = || text.lines().map(|line| parts(line).0);
        let own: BTreeSet<&str> = code().flat_map(words).collect();
        let types: BTreeSet<&str> = code().flat_map(types_in).collect();
        for name in types {
            of_type.entry(name).or_default().extend(&own);
        }
        known.extend(words(name).chain(own));
    }

    let is_part = |text: &str| {
        let mut names = text.trim_end_matches("()").rsplit("::");
        let item = names.next();
        let owner = names.next().and_then(|owner| of_type.get(owner));
        owner.zip(item).is_none_or(|(own, item)| own.contains(item) || words(FOREIGN).any(|word| word == item))
    };

    let mut unknown = Vec::new();
    for (name, text) in files {
        for (number, line) in (1..).zip(text.lines()) {
            let quoted = parts(line).1.split('`').skip(1).step_by(2).map(|quoted| quoted.trim_matches(['[', ']']));
            let is_path = |text: &&str| {
                let path = text.trim_end_matches("()").replace("::", "_");
                path.starts_with(|c: char| c.is_alphabetic()) && path.chars().all(|c| c.is_alphanumeric() || c == '_')
            };
            let exists = |text: &&str| words(text).all(|word| known.contains(word)) && is_part(text);
            let missing = quoted.filter(is_path).filter(|text| !exists(text));
            unknown.extend(missing.map(|text| format!("{name}:{number}: `{text}` does not exist any more")));
        }
    }
    unknown
}

/// The names of types in a line that begins a definition or an implementation.
fn types_in(line: &str) -> impl Iterator<Item = &str> {
    let mut rest = words(line).skip_while(|word| ["", "pub", "crate", "super"].contains(word));
    let begins = rest.next().is_some_and(|word| ["struct", "enum", "trait", "impl"].contains(&word));
    rest.take_while(move |_| begins).filter(|word| word.starts_with(char::is_uppercase))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
}

/// Divides a line into its code and its comment.
fn parts(line: &str) -> (&str, &str) {
    let is_comment = |at: &usize| line[..*at].matches('"').count().is_multiple_of(2) && !line[..*at].ends_with(':');
    let at = line.match_indices("//").map(|(at, _)| at).find(is_comment);
    line.split_at(at.unwrap_or(line.len()))
}

/// Checks the dependencies of a crate. `krate` is its directory, `text` its `Cargo.toml`.
pub(crate) fn forbidden_imports(krate: &str, text: &str) -> Vec<String> {
    let allowed =
        ALLOWED_DEPENDENCIES.iter().find(|(folder, _)| *folder == krate).map_or(&[][..], |(_, allowed)| allowed);
    let used =
        text.lines().filter_map(|line| line.split(['.', ' ', '=']).next()).filter(|name| name.starts_with("corral-"));
    // A crate may depend on itself, to turn on features for its tests.
    let own = format!("corral-{}", krate.rsplit('/').next().unwrap_or_default());
    let before_tests = text.split("[dev-dependencies]").next().unwrap_or_default();
    let is_test_support = |name: &str| name == "corral-testkit" && !before_tests.contains(name);
    used.filter(|name| !allowed.contains(name) && **name != own && !is_test_support(name))
        .map(|name| format!("{krate}/Cargo.toml: uses {name}, which is not in a lower layer"))
        .collect()
}

/// Finds uses of modules in higher layers, and files without a layer. `name` is the path of a file from the `src`
/// directory of `krate`. Crates without [`LAYERS`] may do as they like.
pub(crate) fn uses_above(krate: &str, name: &str, text: &str) -> Vec<String> {
    let within = |(layered, parent, layers): &(&str, &'static str, &'static [&'static str])| {
        if *layered != krate {
            return None;
        }
        Some((*parent, *layers, name.strip_prefix(parent)?))
    };

    let code: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let inline = code.iter().flat_map(|line| line.split("crate::").skip(1)).map(|path| format!("crate::{path}"));
    // Imports have their braces expanded.
    let paths: Vec<String> = inline.chain(imports(&code.join("\n"))).collect();

    let mut found = Vec::new();
    for (parent, layers, rest) in LAYERS.iter().filter_map(within) {
        let rank = |module: &str| layers.iter().position(|known| *known == module);
        let module = rest.split(['/', '.']).next().unwrap_or_default();
        let Some(own) = rank(module) else {
            let is_root = ["lib", "main", "mod"].contains(&module);
            found.extend((!is_root).then(|| format!("{krate}/src/{name}: {module} has no layer")));
            continue;
        };
        let absolute = format!("crate::{}", parent.replace('/', "::"));
        let relative = "super::".repeat(self::module(rest).len());
        let below =
            paths.iter().filter_map(|path| path.strip_prefix(&absolute).or_else(|| path.strip_prefix(&relative)));
        let used: BTreeSet<&str> = below.filter_map(|path| words(path).next()).collect();
        let above = used.into_iter().filter(|module| rank(module).is_some_and(|rank| rank > own));
        found.extend(above.map(|module| format!("{krate}/src/{name}: uses {module}, which is in a higher layer")));
    }
    found
}

/// Finds import cycles between the files of one crate, each as the names of its modules. `files` has the path
/// of each file from the crate's `src` directory, and its text. Imports from a module that contains the file
/// do not count, and neither do tests.
pub(crate) fn import_cycles(files: &[(String, String)]) -> Vec<String> {
    let modules: BTreeMap<Vec<&str>, &str> =
        files.iter().filter(|(name, _)| !is_test(name)).map(|(name, text)| (module(name), text.as_str())).collect();
    let code = |text: &'_ str| text.split("\n#[cfg(test)]\nmod tests").next().map(imports).unwrap_or_default();
    let named: Vec<(&Vec<&str>, Vec<String>)> = modules.iter().map(|(own, text)| (own, code(text))).collect();

    let mut uses: BTreeMap<&[&str], BTreeSet<&[&str]>> = BTreeMap::new();
    for (own, paths) in &named {
        for path in paths {
            let path: Vec<&str> = path.split("::").collect();
            let ups = path.iter().take_while(|part| **part == "super").count();
            let full: Vec<&str> = match path[0] {
                "crate" => path[1..].to_vec(),
                "super" if ups <= own.len() => [&own[..own.len() - ups], &path[ups..]].concat(),
                "self" => [&own[..], &path[1..]].concat(),
                _ => [&own[..], &path[..]].concat(),
            };
            let used = (0..=full.len()).rev().find_map(|len| modules.get_key_value(&full[..len]));
            if let Some((used, _)) = used.filter(|(used, _)| !own.starts_with(used)) {
                uses.entry(own).or_default().insert(used);
            }
        }
    }

    let reaches = |from: &[&str], to: &[&str]| {
        let mut seen = BTreeSet::new();
        let mut next = vec![from];
        while let Some(at) = next.pop() {
            let new = uses.get(at).into_iter().flatten().copied().filter(|used| seen.insert(*used));
            next.extend(new);
        }
        seen.contains(to)
    };

    let mut cycles: BTreeSet<Vec<String>> = BTreeSet::new();
    for own in modules.keys().filter(|own| reaches(own, own)) {
        let with = modules.keys().filter(|other| reaches(own, other) && reaches(other, own));
        cycles.insert(with.map(|module| module.join("::")).collect());
    }
    cycles.into_iter().map(|cycle| cycle.join(", ")).collect()
}

/// The path of the module that a file holds.
pub(crate) fn module(name: &str) -> Vec<&str> {
    let mut parts: Vec<&str> = name.trim_end_matches(".rs").split('/').collect();
    parts.pop_if(|last| ["mod", "lib", "main"].contains(last));
    parts
}

/// The paths that the `use` items of a file import, with braces expanded.
fn imports(code: &str) -> Vec<String> {
    let mut paths = Vec::new();
    let mut rest = code;
    while let Some(at) = rest.find("use ") {
        let starts = rest[..at].ends_with(['\n', ' ']) || at == 0;
        let (item, after) = rest[at + 4..].split_once(';').unwrap_or((&rest[at + 4..], ""));
        if starts && item.chars().all(|c| c.is_alphanumeric() || c.is_whitespace() || "_:{},*".contains(c)) {
            expand("", &item.split_whitespace().collect::<String>(), &mut paths);
            rest = after;
        } else {
            rest = &rest[at + 4..];
        }
    }
    paths
}

fn expand(prefix: &str, text: &str, into: &mut Vec<String>) {
    let mut depth = 0;
    let parts = text.split(|c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == ',' && depth == 0
    });
    for part in parts.filter(|part| !part.is_empty()) {
        match part.split_once('{') {
            Some((before, inner)) => expand(&format!("{prefix}{before}"), inner.trim_end_matches('}'), into),
            None => into.push(format!("{prefix}{part}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broken_rules_are_reported() {
        assert!(violations("net/src/a.rs", "//! Head.\n\nfn a() {}\n").is_empty());
        assert_eq!(violations("net/src/a.rs", "fn a() {}\n").len(), 1);
        assert_eq!(violations("net/src/a.rs", &format!("//! Head.\n{} {{}}\n", "unsafe")).len(), 1);
        assert!(violations("engine/src/disk/a.rs", &format!("//! Head.\n{} {{}}\n", "unsafe")).is_empty());
        assert_eq!(violations("net/src/a.rs", "//! Head.\nfn a() { tempdir_in(\".\") }\n").len(), 1);
        assert_eq!(violations("net/src/a.rs", "//! Head.\nfn a(c: char) { c.is_control() }\n").len(), 1);
    }

    #[test]
    fn only_tests_and_simulations_may_forge_durability() {
        let call = "fn a() { Durable::simulated(zxid) }";
        for (name, before, expected) in [
            ("server/src/a.rs", "", 1),
            ("server/src/a.rs", "#[cfg(test)]\nmod tests;\n", 1),
            ("server/src/a.rs", "#[cfg(test)]\nmod tests {\n", 0),
            ("server/src/a/tests.rs", "", 0),
            ("tools/lab/src/a.rs", "", 0),
        ] {
            assert_eq!(violations(name, &format!("//! Head.\n{before}{call}")).len(), expected, "{name}: {before}");
        }
    }

    #[test]
    fn wide_comments_are_reported_outside_tables_and_code_blocks() {
        let wide = "word ".repeat(24);
        let text = format!("//! {wide}\n//! | {wide}\n//! ```\n//! {wide}\n//! ```\n    // {wide}\n// Short.\n");
        assert_eq!(wide_comments(&text), [1, 6]);
    }

    #[test]
    fn names_that_are_gone_are_reported() {
        let files = [
            ("a.rs", "//! `Old::name` of `a`, `1 + x`, `dataDir` and `New::call()`.\nstruct New; // `SQPOLL`\n"),
            ("b.rs", "impl New { fn call() { say(\"dataDir // `no comment`\") } }\n"),
            ("c.rs", "fn other() {} // `New::other`\n"),
        ];
        let files = files.map(|(name, text)| (name.to_owned(), text.to_owned()));
        assert_eq!(
            unknown_names(&files),
            ["a.rs:1: `Old::name` does not exist any more", "c.rs:1: `New::other` does not exist any more"]
        );
    }

    #[test]
    fn uses_of_higher_layers_are_reported() {
        let fine = "use crate::requests::sequencer;\n// crate::process\n";
        assert!(uses_above("server/machine", "replica/mod.rs", fine).is_empty());
        assert_eq!(uses_above("server/machine", "requests/acl.rs", "fn a() { crate::replica::b() }\n").len(), 1);
        assert_eq!(uses_above("bench", "results/load/mod.rs", "use crate::{host::Machine, report::draw};\n").len(), 1);
        assert_eq!(uses_above("bench", "loose.rs", "").len(), 1);
        assert_eq!(
            uses_above("server", "process/peers/a.rs", "use crate::process::core::B;\nuse super::admin;\n").len(),
            1
        );
        assert_eq!(uses_above("server", "process/server.rs", "use super::start::start;\n").len(), 1);
        assert!(uses_above("bench", "main.rs", "").is_empty());
        assert!(uses_above("engine", "loose.rs", "").is_empty());
    }

    #[test]
    fn import_cycles_are_reported() {
        let files = |files: &[(&str, &str)]| -> Vec<(String, String)> {
            files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
        };
        let fine = [
            ("lib.rs", "mod a;\nmod b;\npub use a::X;\n"),
            ("a/mod.rs", "mod c;\nuse crate::b::{self, Y};\nuse c::Z;\n"),
            ("a/c.rs", "use super::X;\n"),
            ("b.rs", "\n#[cfg(test)]\nmod tests {\n    use crate::a::X;\n}\n"),
        ];
        assert!(import_cycles(&files(&fine)).is_empty());
        let round =
            [("a.rs", "use crate::{b::c::X, d};\n"), ("b/c.rs", "use super::super::e;\n"), ("e.rs", "use crate::a;\n")];
        assert_eq!(import_cycles(&files(&round)), ["a, b::c, e"]);
    }

    #[test]
    fn dependencies_on_higher_crates_are_reported() {
        assert!(forbidden_imports("net", "corral-proto.workspace = true\nmio = \"1\"\n").is_empty());
        assert_eq!(forbidden_imports("engine", "corral-net.workspace = true\n").len(), 1);
        assert_eq!(forbidden_imports("net/proto", "corral-net = { path = \"..\" }\n").len(), 1);
    }
}
