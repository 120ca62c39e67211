//! Tests `corral-tool ensemble` with real servers. The server program must be next to the tool, as
//! `cargo test --workspace` builds it. Without it the test is ignored, and its name says why.

use crate::common::{run, tempdir};
use crate::trials::{Test, test};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The longest time that an election may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The tests of this module.
pub(crate) fn tests() -> Vec<Test> {
    let name = "an_ensemble_elects_a_new_leader_after_a_kill";
    vec![test(name, missing_server(), an_ensemble_elects_a_new_leader_after_a_kill)]
}

/// Says so if the server program is not built.
pub(crate) fn missing_server() -> Option<String> {
    let is_built = Path::new(env!("CARGO_BIN_EXE_corral-tool")).with_file_name("corral-server").exists();
    (!is_built).then(|| "needs corral-server to be built".to_owned())
}

/// The client port of the first of up to five members. Each test that runs at the same time has its own `slot`, from 0 to 19.
pub(crate) fn first_port(slot: u32) -> u16 {
    // Below the range of ephemeral ports, which the system gives to other processes.
    (10_000 + std::process::id() % 180 * 100 + slot * 5) as u16
}

/// Apache's server, from Debian's package.
const APACHE: &str = "/usr/share/java/zookeeper.jar";

/// Whose servers an ensemble has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Corral,
    /// The release in `CORRAL_TEST_ZOOKEEPER_JARS`, or else Debian's.
    Apache,
}

impl Kind {
    /// What this machine lacks for such servers.
    pub(crate) fn missing(self) -> Option<String> {
        let has_apache = || Path::new(APACHE).exists() && Command::new("java").arg("-version").output().is_ok();
        match self {
            Kind::Corral => missing_server(),
            Kind::Apache => (!has_apache()).then(|| "needs Java and Debian's zookeeper".to_owned()),
        }
    }

    /// The value for `--server`. That of Apache's is a script, which is written into `dir`.
    #[expect(clippy::disallowed_methods, reason = "the environment names the release")]
    pub(crate) fn program(self, dir: &Path) -> String {
        if self == Kind::Corral {
            return crate::docs::built().join("corral-server").display().to_string();
        }
        let debians = |_| format!("/usr/share/java/slf4j-simple.jar:{APACHE}:/usr/share/java/*");
        let jars = std::env::var("CORRAL_TEST_ZOOKEEPER_JARS").map_or_else(debians, |jars| format!("{jars}/*"));
        // The tool starts it as `apache --config FILE`.
        let script = format!(
            "#!/bin/sh\nexec java -Xmx128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData -Xshare:auto \
             -Dzookeeper.preAllocSize=64 -cp '{jars}' org.apache.zookeeper.server.quorum.QuorumPeerMain \"$2\"\n"
        );
        let program = dir.join("apache");
        std::fs::write(&program, script).unwrap();
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
        program.display().to_string()
    }
}

/// An ensemble in a temporary directory. Its members are killed when the test ends.
pub(crate) struct Ensemble {
    pub(crate) dir: PathBuf,
    pub(crate) program: String,
    port: u16,
    _above: TempDir,
}

impl Ensemble {
    /// An ensemble that has no files yet.
    pub(crate) fn at(kind: Kind, slot: u32) -> Ensemble {
        let above = tempdir();
        let (dir, program) = (above.path().join("ensemble"), kind.program(above.path()));
        Ensemble { dir, program, port: first_port(slot), _above: above }
    }

    /// Starts a new ensemble, with `more` options for `start`.
    pub(crate) fn start(kind: Kind, slot: u32, more: &[&str]) -> Ensemble {
        let ensemble = Ensemble::at(kind, slot);
        let port = ensemble.port.to_string();
        // A session may last for 20 ticks unless that is set.
        let settings = ["-o", "tickTime=500", "-o", "maxSessionTimeout=60000", "-o", "admin.enableServer=false"];
        ensemble.tool(&[&["start", "--port", &port], &settings[..], more].concat()).unwrap();
        ensemble
    }

    /// Runs `corral-tool ensemble` for it.
    pub(crate) fn tool(&self, words: &[&str]) -> Result<String, String> {
        let more: &[&str] = match words[0] {
            "start" => &["--server", &self.program],
            "add" | "replace" => &["--server", &self.program, "--timeout", "30s"],
            "remove" => &["--timeout", "30s"],
            _ => &[],
        };
        tool(&[words, more].concat(), &self.dir)
    }

    /// The client address of a member.
    pub(crate) fn address(&self, id: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port + id - 1))
    }

    /// The line of a voter with the ports of member `place`, without `server.`.
    pub(crate) fn line(&self, id: &str, place: u16) -> String {
        let port = self.address(place).port();
        format!("{id}=127.0.0.1:{}:{}:participant;127.0.0.1:{port}", port + 1000, port + 2000)
    }

    /// The ids of the members that have this mode.
    pub(crate) fn with_mode(&self, mode: &str) -> Vec<String> {
        let table = self.tool(&["status"]).unwrap();
        let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        rows.filter(|words| words[3] == mode).map(|words| words[0].to_owned()).collect()
    }

    /// `/zookeeper/config` of the server that has the ports of member `place`.
    pub(crate) fn config(&self, place: u16) -> String {
        let mut shell = Command::new(env!("CARGO_BIN_EXE_corral-cli"));
        run(shell.args(["-server", &self.address(place).to_string(), "config"])).expect_success()
    }

    /// `user:password` of its super user.
    pub(crate) fn super_user(&self) -> String {
        std::fs::read_to_string(self.dir.join("super-user")).unwrap().trim().to_owned()
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        drop(Running(&self.dir));
    }
}

/// Kills all members when the test ends, also after a panic.
pub(crate) struct Running<'a>(pub(crate) &'a Path);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let _ = tool(&["kill"], self.0);
    }
}

pub(crate) fn tool(words: &[&str], dir: &Path) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_corral-tool"))
        .arg("ensemble")
        .args(words)
        .arg("--dir")
        .arg(dir)
        .output()
        .expect("the tool was built");
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).expect("text")),
        false => Err(String::from_utf8(output.stderr).expect("text")),
    }
}

#[expect(clippy::disallowed_methods, reason = "waiting for processes needs a clock")]
fn an_ensemble_elects_a_new_leader_after_a_kill() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("the build directory is writable");
    let dir = dir.path().join("ensemble");
    let missing = tool(&["status"], &dir).unwrap_err();
    assert!(missing.contains("there is no ensemble here; create one with"), "{missing}");
    let port = first_port(0).to_string();
    let running = Running(&dir);
    let table = tool(&["start", "--port", &port, "-o", "tickTime=200"], &dir).unwrap();
    let leader = |table: &str| {
        let line = table.lines().find(|line| line.contains(" leader ")).unwrap_or_else(|| panic!("{table}"));
        line.split_whitespace().next().expect("a number").to_owned()
    };
    let first = leader(&table);
    assert_eq!(table.matches("follower").count(), 2, "{table}");
    let table = tool(&["kill", &first], &dir).unwrap();
    assert_eq!(table.matches(" down ").count(), 1, "{table}");
    // If the old leader came back before the others have elected, it might lead again.
    let late = Instant::now() + TIMEOUT;
    while !tool(&["status"], &dir).unwrap().contains(" leader ") {
        assert!(Instant::now() < late, "two of three members elect no leader");
    }
    let table = tool(&["start"], &dir).unwrap();
    assert!(leader(&table) != first && !table.contains("down"), "{table}");
    let refused = tool(&["stop", "7"], &dir).unwrap_err();
    assert_eq!(refused, "corral-tool: there is no member 7; the ensemble has 1, 2, 3\n");
    let table = tool(&["stop"], &dir).unwrap();
    assert_eq!(table.matches(" down ").count(), 3, "{table}");
    drop(running);
}
