//! Apache ZooKeeper: where its jars are, and how its server and its shell are started.

use crate::{Process, WAIT_MAX, external, free_address, installed, poll};
use corral_net::client::four_letter_word;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const DEBIAN_JARS: &str = "/usr/share/java";

/// A JVM. Several run at once and not for long, so each gets a small heap, the serial collector and only the C1
/// compiler.
pub fn java(class_path: &str) -> Command {
    let mut java = external("java");
    java.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Xshare:auto"]);
    java.args(["-cp", class_path]);
    java
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// 3.4.14, which cannot share an ensemble with Corral.
    V3_4,
    /// 3.8.0, from Debian's package.
    V3_8,
    /// 3.9.5, or the release whose jars are in the directory `CORRAL_TEST_ZOOKEEPER_JARS`.
    V3_9,
}

impl Release {
    pub fn jars(self) -> PathBuf {
        match self {
            Release::V3_4 => installed("zookeeper-3.4"),
            Release::V3_8 => installed(&format!("{DEBIAN_JARS}/zookeeper.jar")).with_file_name(""),
            Release::V3_9 => {
                std::env::var_os("CORRAL_TEST_ZOOKEEPER_JARS").map_or_else(|| installed("zookeeper"), PathBuf::from)
            }
        }
    }

    /// The jars of this release, and the libraries that its shell and its admin server need.
    pub fn class_path(self) -> String {
        let jars = self.jars().display().to_string();
        match self {
            Release::V3_4 => format!("{jars}/*"),
            // The directory has several SLF4J bindings. The first one is used, and one of them logs nothing.
            Release::V3_8 => format!("{jars}/slf4j-simple.jar:{jars}/zookeeper.jar:{jars}/*"),
            Release::V3_9 => {
                let libraries = "commons-cli commons-io jackson-annotations jackson-core jackson-databind jetty9-http jetty9-io \
                                 jetty9-security jetty9-server jetty9-servlet jetty9-util jetty9-util-ajax servlet-api";
                libraries.split(' ').fold(format!("{jars}/*"), |all, name| format!("{all}:{DEBIAN_JARS}/{name}.jar"))
            }
        }
    }

    /// A server with this configuration file, and with system properties in the form `name=value`.
    pub fn server(self, config: &Path, properties: &[String]) -> Command {
        // Log4j logs only errors by default, and the container reaper would make transactions of its own.
        let fixed = ["org.apache.logging.log4j.level=INFO", "znode.container.checkIntervalMs=2000000000"];
        let properties = [&fixed.map(str::to_owned), properties].concat();
        let mut server = self.main_class("org.apache.zookeeper.server.quorum.QuorumPeerMain", &properties);
        server.arg(config);
        server
    }

    /// The shell, `zkCli.sh`, with these system properties.
    pub fn shell(self, properties: &[String]) -> Command {
        self.main_class("org.apache.zookeeper.ZooKeeperMain", properties)
    }

    fn main_class(self, class: &str, properties: &[String]) -> Command {
        let mut java = java(&self.class_path());
        java.args(properties.iter().map(|property| format!("-D{property}"))).arg(class);
        java
    }
}

/// A standalone ZooKeeper server, which is killed when it is dropped.
pub struct Standalone {
    pub process: Process,
    pub address: SocketAddr,
}

impl Standalone {
    /// Starts a server with more lines for its configuration, and waits until it serves. The configuration and the
    /// server's output are in files beside the data directory, with the extensions `cfg` and `log`.
    pub fn start(release: Release, data: &Path, settings: &str, properties: &[String]) -> Standalone {
        let address = free_address();
        let config = data.with_extension("cfg");
        let log = data.with_extension("log");
        let text = format!(
            "dataDir={}\nclientPortAddress={}\nclientPort={}\nadmin.enableServer=false\n4lw.commands.whitelist=*\n{settings}",
            data.display(),
            address.ip(),
            address.port()
        );
        fs::write(&config, text).expect("the directory is writable");

        let output = || fs::File::options().append(true).create(true).open(&log).expect("the directory is writable");
        let process =
            Process::spawn(release.server(&config, properties).stdin(Stdio::null()).stdout(output()).stderr(output()));

        // ZooKeeper may never answer a command that arrives while it starts.
        let status = || four_letter_word(address, "srvr", Duration::from_secs(1)).ok();
        let serving = poll(2 * WAIT_MAX, || status().filter(|status| status.contains("Mode: standalone")));
        assert!(serving.is_some(), "ZooKeeper did not start: {}", fs::read_to_string(&log).unwrap_or_default());
        Standalone { process, address }
    }
}
