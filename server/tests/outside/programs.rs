//! Runs the server under programs from other projects: kazoo's own tests, Curator's recipes, the whole API of
//! the official Java client, clients in JavaScript, Go and Rust, and Patroni, which uses it to decide which of
//! two PostgreSQL servers accepts writes. Curator and the client in Go connect with TLS.
//!
//! The programs are in `tests/clients`. They also run by hand, and against Apache ZooKeeper; the head of each
//! one says what it proves. If a language or library is not installed, its test is ignored.

use crate::common::ensemble::{CHEAP_JVM, Ensemble, Implementation};
use crate::common::tls::{self, Ca};
use crate::common::trials::{Test, test};
use crate::common::{Server, temp_dir};
use crate::rust_client;
use libtest_mimic::Failed;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The tests of this module.
pub(crate) fn tests() -> Vec<Test> {
    let java = java_jars();
    let javascript = beside("node-clients/node_modules").filter(|_| succeeds(Command::new("node").arg("--version")));
    let go = Some(PathBuf::from("/usr/share/gocode"))
        .filter(|path| path.join("src/github.com/samuel/go-zookeeper").exists());
    let has_openssl = succeeds(Command::new("openssl").arg("version"));
    vec![
        with_program(
            "kazoos_own_tests",
            python_with(KAZOOS_IMPORTS).filter(|_| has_openssl),
            "openssl and kazoo[sasl,test]",
            kazoos_own_tests,
        ),
        with_program("curators_recipes", java.clone(), "a Java compiler, and the jars of Curator", curators_recipes),
        with_program("the_java_client", java, "a Java compiler, and the jars of ZooKeeper and netty", the_java_client),
        with_program("a_client_in_javascript", javascript, "node-zookeeper-client", a_client_in_javascript),
        with_program("a_client_in_go", go, "golang-go and golang-github-samuel-go-zookeeper-dev", a_client_in_go),
        test("a_client_in_rust", None, a_client_in_rust),
        with_program(
            "patroni",
            python_with("patroni, psycopg2").filter(|python| postgres_may_run(python)),
            "root, PostgreSQL and patroni",
            patroni,
        ),
    ]
}

/// What kazoo's own tests import.
pub(crate) const KAZOOS_IMPORTS: &str = "kazoo, puresasl, pytest, xdist, pytest_timeout";

/// The Python of the clients, if it has these modules.
pub(crate) fn python_with(modules: &str) -> Option<PathBuf> {
    let program = format!("import {modules}");
    beside("clients/bin/python").filter(|python| succeeds(Command::new(python).args(["-c", &program])))
}

/// The directory with the jars of ZooKeeper, Curator and netty, if there is a compiler to use them.
pub(crate) fn java_jars() -> Option<PathBuf> {
    let jars = std::env::var_os("CORRAL_TEST_ZOOKEEPER_JARS").map(PathBuf::from);
    let jars = jars.filter(|jars| has(jars, "curator-recipes") && has(jars, "netty-handler"));
    jars.filter(|_| succeeds(Command::new("javac").arg("--version")))
}

/// A test that needs something installed at `location`. It is ignored if `location` is `None`.
pub(crate) fn with_program(
    name: &str,
    location: Option<PathBuf>,
    needs: &str,
    run: impl Fn(&Path) -> Result<(), Failed> + Send + 'static,
) -> Test {
    let missing = location.is_none().then(|| format!("needs {needs}"));
    test(name, missing, move || run(&location.expect("the test is not ignored")))
}

fn kazoos_own_tests(python: &Path) -> Result<(), Failed> {
    run(Command::new(python).arg(program("kazoo_own_suite/corral_cluster.py")))
}

/// Runs Curator's recipes with clients at every member of an ensemble.
fn curators_recipes(jars: &Path) -> Result<(), Failed> {
    let ensemble = Ensemble::new(3, 0);
    ensemble.set(NODE_TYPE_SETTINGS);
    let mut ensemble = ensemble;
    let (ca, addresses) = (Ca::new(ensemble.dir(1), "ca"), ensemble.addresses());
    let (mut hosts, mut servers) = (vec!["localhost".to_owned(), "127.0.0.1".to_owned()], Vec::new());
    hosts.extend(addresses.iter().map(|address| address.ip().to_string()));
    let own = ca.issue_for("everybody", &hosts, 4000);
    for (id, address) in (1..).zip(addresses) {
        let address = SocketAddr::new(address.ip(), 2281);
        ensemble.set_for_member(id, &tls::settings_at(address, &own, &ca.path).join("\n"));
        servers.push(address.to_string());
    }
    ensemble.start_all(&Implementation::Corral);
    let options = [
        "-Dzookeeper.client.secure=true".to_owned(),
        "-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty".to_owned(),
        format!("-Dzookeeper.ssl.keyStore.location={}", own.display()),
        format!("-Dzookeeper.ssl.trustStore.location={}", ca.path.display()),
    ];
    java(jars, "Curator", "CuratorRecipes", &servers.join(","), &options)
}

fn the_java_client(jars: &Path) -> Result<(), Failed> {
    let dir = temp_dir();
    let settings: Vec<&str> =
        NODE_TYPE_SETTINGS.lines().chain(["tickTime=500", "minSessionTimeout=1000", "maxClientCnxns=0"]).collect();
    let server = Server::start(dir.path(), &settings);
    java(jars, "JavaClient", "JavaClient", &server.address.to_string(), &[])
}

const NODE_TYPE_SETTINGS: &str = "extendedTypesEnabled=true\nznode.container.checkIntervalMs=200";

/// Compiles `Suite.java` and the programs whose names begin with `prefix`, and runs `class`. All processes that it starts get the
/// `options`, too.
pub(crate) fn java(jars: &Path, prefix: &str, class: &str, servers: &str, options: &[String]) -> Result<(), Failed> {
    let classes = Path::new(env!("CARGO_TARGET_TMPDIR")).join(class);
    let class_path = format!("{}:{}/*", classes.display(), jars.display());
    let sources = std::fs::read_dir(program("java"))?.filter_map(|entry| {
        let path = entry.expect("the directory is readable").path();
        let name = path.file_name()?.to_str()?;
        (name.starts_with(prefix) || name == "Suite.java").then(|| path.clone())
    });
    let cheap = CHEAP_JVM.map(|option| format!("-J{option}"));
    run(Command::new("javac").args(cheap).args(["-cp", &class_path, "-d"]).arg(&classes).args(sources))?;
    let mut command = Command::new("java");
    run(command.args(CHEAP_JVM).args(["-cp", &class_path, class, servers]).env("JAVA_TOOL_OPTIONS", options.join(" ")))
}

fn a_client_in_javascript(modules: &Path) -> Result<(), Failed> {
    with_server(|address| {
        run(Command::new("node").env("NODE_PATH", modules).arg(program("node_client.js")).arg(address))
    })
}

fn a_client_in_go(path: &Path) -> Result<(), Failed> {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let built = target.join("go_client");
    let mut build = Command::new("go");
    build.env("GO111MODULE", "off").env("GOPATH", path).env("GOCACHE", target.join("go-cache"));
    run(build.args(["build", "-o"]).arg(&built).arg(program("go_client.go")))?;
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let mut settings = tls::settings(&ca.issue("server"), &ca.path);
    settings.extend(["ssl.clientAuth=none", "tickTime=500", "maxClientCnxns=0"].map(str::to_owned));
    let server = Server::start(&dir.path().join("data"), &settings.iter().map(String::as_str).collect::<Vec<_>>());
    let address = server.secure.expect("it has a port for TLS").to_string();
    run(Command::new(&built).arg("-trusted").arg(ca.path).arg(address))
}

fn a_client_in_rust() -> Result<(), Failed> {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &NODE_TYPE_SETTINGS.lines().collect::<Vec<_>>());
    Ok(rust_client::run(&server.address.to_string())?)
}

fn patroni(python: &Path) -> Result<(), Failed> {
    run(Command::new(python).arg(program("patroni.py")))
}

/// Returns true if the user `postgres` can run this Python and PostgreSQL. PostgreSQL refuses to run as root.
fn postgres_may_run(python: &Path) -> bool {
    let may =
        |program: &Path| succeeds(Command::new("runuser").args(["-u", "postgres", "--"]).arg(program).arg("--version"));
    let servers = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    may(python) && servers.map(|entry| entry.path().join("bin/postgres")).any(|postgres| may(&postgres))
}

fn with_server(test: impl FnOnce(String) -> Result<(), Failed>) -> Result<(), Failed> {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["tickTime=500", "maxClientCnxns=0"]);
    test(server.address.to_string())
}

/// Runs a program whose exit code 0 means success. Otherwise its output, without the lines of passed cases, is
/// the error.
pub(crate) fn run(command: &mut Command) -> Result<(), Failed> {
    let output = command.env("CORRAL_SERVER", env!("CARGO_BIN_EXE_corral-server")).output()?;
    if output.status.success() {
        return Ok(());
    }
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let failures: Vec<&str> = out.lines().filter(|line| !line.starts_with("ok ")).collect();
    Err(format!("{command:?}: {}\n{}\n{err}", output.status, failures.join("\n")).into())
}

/// A file of `tests/clients`.
pub(crate) fn program(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients").join(name)
}

/// A path below the build directory, where `.ci/run` installs things, or `None` if it does not exist.
pub(crate) fn beside(name: &str) -> Option<PathBuf> {
    Some(Path::new(env!("CARGO_MANIFEST_DIR")).join("../target").join(name)).filter(|path| path.exists())
}

fn has(dir: &Path, name: &str) -> bool {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.into_iter().any(|entry| entry.file_name().to_string_lossy().starts_with(name))
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}
