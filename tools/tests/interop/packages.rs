//! Installs each package that `server/packaging/build` has made, and runs its programs.
//!
//! The packages are in `target/packages`, or in the directory `CORRAL_TEST_PACKAGES`, relative to the workspace.
//!
//! **Not here**: the build checks that a release is static, and `.ci/full release` checks the benchmark's size.

use corral_testkit::output::run;
use corral_testkit::pages::{assert_links, manual};
use corral_testkit::sandbox::isolated;
use corral_testkit::{external, temp_dir, workspace};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// A stranger unpacks the archive in an empty system, and measures the disk. Then a server and a client find each other
/// by name.
const IN_AN_EMPTY_SYSTEM: &str = r#"
run() { program=$1; shift; chroot "$SYSTEM" "/$FOLDER/$program" "$@"; }
run corral-bench probe --quick /
run corral-bench disks / --rounds 1 --duration 500ms --warmup 10ms --load 1x1
run corral-server &
until run corral-cli -server corral.test:2181 create /greeting hello; do sleep 0.02; done
run corral-cli -server corral.test:2181 get /greeting
"#;

/// A view of this machine whose changes are in memory.
const COPY: &str = r#"
mount -t tmpfs tmpfs "$MEMORY"
mkdir "$MEMORY/upper" "$MEMORY/work" "$MEMORY/system"
mount -t overlay overlay -o "lowerdir=/,upperdir=$MEMORY/upper,workdir=$MEMORY/work" "$MEMORY/system"
mount -t proc proc "$MEMORY/system/proc"
mount --rbind /dev "$MEMORY/system/dev"
"#;

/// An operator installs the Debian package, starts the server as its unit does, upgrades it, and removes everything.
const ON_DEBIAN: &str = r#"
export DEBIAN_FRONTEND=noninteractive
# Otherwise each step rebuilds the index of all man pages.
rm -f /var/lib/man-db/auto-update
dpkg --install "$PACKAGE"
test "$(stat -c %U:%G:%a /etc/corral/zoo.cfg)" = root:corral:640
ldd /usr/bin/corral-server | grep -q libc.so
dpkg --status corral-server | grep -q "^Recommends: libgssapi-krb5-2"
setpriv --reuid corral --regid corral --init-groups corral-server --config /etc/corral/zoo.cfg &
until corral-cli create /greeting hello; do sleep 0.02; done
dpkg --install "$PACKAGE"
corral-cli get /greeting
kill $!
wait $!
dpkg --purge corral-server
test ! -e /usr/bin/corral-server
test -d /var/lib/corral/corral-log
"#;

/// The package whose name ends so.
fn package(end: &str) -> PathBuf {
    static PACKAGES: LazyLock<PathBuf> = LazyLock::new(|| {
        let dir = workspace().join(std::env::var_os("CORRAL_TEST_PACKAGES").unwrap_or("target/packages".into()));
        assert!(
            dir.join("SHA256SUMS").exists(),
            "this test needs packages in {}; run server/packaging/build",
            dir.display()
        );
        run(Command::new("sha256sum").args(["--check", "--strict", "SHA256SUMS"]).current_dir(&dir)).expect_success();
        dir
    });
    let sums = fs::read_to_string(PACKAGES.join("SHA256SUMS")).unwrap();
    let names: Vec<&str> = sums.lines().filter_map(|line| line.split("  ").nth(1)).collect();
    let name = names.iter().find(|name| name.ends_with(end)).unwrap_or_else(|| panic!("no *{end} in {names:?}"));
    PACKAGES.join(name)
}

/// Runs a script until its first failure, with its own network, processes and mounts, and two minutes of time.
fn shell(script: &str, environment: &[(&str, &Path)]) -> Command {
    let mut command = isolated(&["timeout", "120", "sh", "-ec", script]);
    command.envs(environment.iter().copied());
    command
}

/// Copies the libraries that a program needs into an empty system. A static program needs none.
fn add_libraries(program: &Path, system: &Path) {
    let libraries = run(external("ldd").arg(program)).out;
    for library in libraries.split_whitespace().filter(|word| word.starts_with('/')) {
        let copy = system.join(&library[1..]);
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::copy(library, copy).unwrap();
    }
}

/// Checks that this directory has pages for users whose links work, and the licences of everything that is linked.
fn assert_pages(dir: &Path) {
    let mut pages = manual(dir);
    assert!(pages.contains(&dir.join("docs/installation.md")));
    pages.push(dir.join("engine/README.md"));
    assert_links(&pages);
    let notices = fs::read_to_string(dir.join("notices.txt")).unwrap();
    assert!(notices.contains("\nbytes 1."));
    assert!(notices.contains("Permission is hereby granted"));
}

/// Checks that each program has a man page, whose name ends with `suffix`, and that bash completes its options.
fn assert_manuals(share: &Path, suffix: &str) {
    let complete = r#". "$0"; COMP_WORDS=("$1" "$2"); COMP_CWORD=1
        $(complete -p "$1" | sed 's/.*-F \([^ ]*\).*/\1/') "$1" "$2" "$1"; echo "${COMPREPLY[*]}""#;
    for (program, typed, completed) in [
        ("corral-server", "--check", "--check-config"),
        ("corral-bench", "dis", "disks"),
        ("corral-tool", "bac", "backup"),
        ("corral-cli", "whoa", "whoami"),
    ] {
        let page =
            run(external("zcat").arg("-f").arg(share.join(format!("man/man1/{program}.1{suffix}")))).expect_success();
        assert!(page.contains(".SH OPTIONS"), "{page}");
        assert!(page.replace('\\', "").contains(completed), "{page}");
        let script = share.join("bash-completion/completions").join(program);
        let output = run(external("bash").args(["-c", complete]).arg(script).args([program, typed]));
        assert_eq!(output.out.trim(), completed, "{output:?}");
    }
}

#[test]
fn the_archive_answers_in_an_empty_system() {
    let system = temp_dir();
    let archive = package("-linux.tar.gz");
    run(Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(system.path())).expect_success();
    let name = archive.file_name().unwrap().to_str().unwrap();
    let folder = system.path().join(name.trim_end_matches(".tar.gz"));
    assert_pages(&folder);
    assert_manuals(&folder.join("share"), "");
    for program in ["corral-bench", "corral-server", "corral-cli"] {
        add_libraries(&folder.join(program), system.path());
    }
    fs::create_dir(system.path().join("etc")).unwrap();
    fs::write(system.path().join("etc/hosts"), "127.0.0.1 corral.test\n").unwrap();
    let name = folder.file_name().unwrap().as_ref();
    let output = run(&mut shell(IN_AN_EMPTY_SYSTEM, &[("SYSTEM", system.path()), ("FOLDER", name)])).expect_code(0);
    assert!(output.out.contains("floor"), "{output:#?}");
    assert!(output.out.ends_with("hello\n"), "{output:#?}");
    assert!(output.out.contains("\nzoo.cfg "), "`disks` has no verdict: {output:#?}");
}

#[test]
fn pip_installs_the_benchmark() {
    let dir = temp_dir();
    run(external("python3").args(["-m", "venv"]).arg(dir.path())).expect_success();
    let pip = |words: &[&str]| {
        run(Command::new(dir.path().join("bin/pip")).args(words).args(["--disable-pip-version-check"])).expect_code(0);
    };
    pip(&["install", "--no-index", package(".whl").to_str().unwrap()]);
    let program = dir.path().join("bin/corral-bench");
    let version = run(Command::new(&program).arg("--version")).expect_success();
    assert!(version.starts_with(concat!("corral-bench ", env!("CARGO_PKG_VERSION"), " (")), "{version}");
    assert!(version.ends_with("log format 3, snapshot format 2)\n"), "{version}");
    pip(&["uninstall", "--yes", "corral-bench"]);
    assert!(!program.exists());
}

#[test]
fn debian_installs_the_server() {
    assert!(rustix::process::geteuid().is_root(), "this test needs root to mount an overlay");
    let dir = temp_dir();
    let package = package(".deb");
    let pages = dir.path().join("pages");
    run(external("dpkg-deb").arg("--extract").args([&package, &pages])).expect_success();
    assert_pages(&pages.join("usr/share/doc/corral-server"));
    assert_manuals(&pages.join("usr/share"), ".gz");
    let memory = dir.path().join("memory");
    fs::create_dir(&memory).unwrap();
    let install = format!("PACKAGE=/corral.deb exec chroot \"$MEMORY/system\" sh -ec '{ON_DEBIAN}'");
    let script = format!("{COPY}\ncp \"$PACKAGE\" \"$MEMORY/system/corral.deb\"\n{install}");
    let output = run(&mut shell(&script, &[("MEMORY", &memory), ("PACKAGE", &package)]));
    let kept = "The data in /var/lib/corral is kept. Delete it yourself if nobody needs it.\n";
    assert!(output.code == Some(0), "{output:#?}");
    assert!(output.out.contains("\nhello\n"), "{output:#?}");
    assert!(output.out.contains(kept), "{output:#?}");
}
