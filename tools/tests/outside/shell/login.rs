//! Logins of our own clients, with the settings that people have for `zkCli.sh`: with a password, and with tickets of a real
//! Kerberos server, at our server and at Apache's.

use crate::common::{Run, run, tempdir};
use crate::docs::built;
use crate::kdc::Kdc;
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

const USERS: &str = "\
Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=\"secret\"; };
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username=\"bob\" password=\"secret\"; };
Eve { org.apache.zookeeper.server.auth.DigestLoginModule required username=\"bob\" password=\"guess\"; };
";

fn shell(server: &str, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-cli"));
    command.args(["-server", server]).args(words).env_remove("JVMFLAGS").env_remove("CLIENT_JVMFLAGS");
    command
}

pub(crate) fn passwords_are_taken_from_a_jaas_file() {
    let dir = tempdir();
    let [jaas, file] = ["jaas.conf", "client.cfg"].map(|name| dir.path().join(name));
    fs::write(&jaas, USERS).unwrap();
    let named = format!("java.security.auth.login.config={}", jaas.display());
    let settings = vec![format!("sasl.jaasFile={}", jaas.display())];
    let server = Embedded::start(&EmbeddedOptions { dir: dir.path().join("data"), settings }).unwrap();
    let address = server.address().to_string();
    let bob = "Auth scheme: User\nip: 127.0.0.1\nsasl: bob\n";
    let by_flags = |flags: &str| run(shell(&address, &["whoami"]).env("JVMFLAGS", flags));
    assert_eq!(by_flags(&format!("-Xmx1g -D{named}")).expect_success(), bob);
    assert!(!by_flags(&format!("-D{named} -Dzookeeper.sasl.client=false")).expect_success().contains("sasl"));
    let by_file = |more: &str| {
        fs::write(&file, format!("{named}\n{more}")).unwrap();
        run(&mut shell(&address, &["-client-configuration", file.to_str().unwrap(), "whoami"]))
    };
    assert_eq!(by_file("").expect_success(), bob);
    let Run { code, err, .. } = by_file("zookeeper.sasl.clientconfig=Eve");
    assert!(
        code == Some(3) && err.contains("cannot log in: the server rejected the login: AuthFailed (-115)"),
        "{code:?} {err}"
    );
    let Run { code, err, .. } = by_file("zookeeper.sasl.clientconfig=Nobody");
    assert!(code == Some(2) && err.contains("there is no section Nobody; it has Client, Eve, Server"), "{err}");
    server.stop().unwrap();
}

/// A server that is killed at the end of the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Tickets from a key tab, from `kinit`, and one that is too old. `apache` is the class path of Apache's server, if it is that
/// one to which the clients connect.
pub(crate) fn tickets_are_taken_from_kerberos(apache: Option<&str>) {
    let dir = tempdir();
    let at = |name: &str| dir.path().join(name);
    let kdc = Kdc::start(dir.path());
    let cache = "Cache { com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true; };\n";
    let sections = kdc.section("Server", "zookeeper/localhost") + &kdc.section("Client", "svc/host1") + cache;
    fs::write(at("jaas.conf"), sections).unwrap();
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let settings = format!(
        "dataDir={}\nclientPort={port}\nadmin.enableServer=false\n\
         authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n",
        at("data").display()
    );
    fs::write(at("zoo.cfg"), settings).unwrap();
    let flag = format!("-Djava.security.auth.login.config={}", at("jaas.conf").display());
    fs::write(at("java.env"), format!("JVMFLAGS={flag}")).unwrap();
    let mut server = match apache {
        Some(class_path) => {
            let mut java = Command::new("java");
            java.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Xshare:auto"]);
            java.args([&flag, &format!("-Djava.security.krb5.conf={}", at("krb5.conf").display())]);
            java.args(["-cp", class_path, "org.apache.zookeeper.server.quorum.QuorumPeerMain"]);
            java
        }
        None => Command::new(built().join("corral-server")),
    };
    let log = File::create(at("log")).unwrap();
    server.arg(at("zoo.cfg")).envs(kdc.environment()).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    let _server = Running(server.spawn().unwrap());

    let address = format!("localhost:{port}");
    let who = |section: &str| {
        let flags = format!("{flag} -Dzookeeper.sasl.clientconfig={section}");
        let mut shell = shell(&address, &["-timeout", "20000", "-waitforconnection", "whoami"]);
        run(shell.env("JVMFLAGS", flags).envs(kdc.environment()))
    };
    let log = || fs::read_to_string(at("log")).unwrap();
    let found = who("Client");
    assert!(found.out.contains("sasl: svc/host1@LAB.EXAMPLE"), "{}\n{}", found.err, log());
    kdc.kinit("bob", 600);
    let found = who("Cache");
    assert!(found.out.contains("sasl: bob@LAB.EXAMPLE"), "{}\n{}", found.err, log());
    // The load generator has the same settings.
    let mut load = Command::new(built().join("corral-bench"));
    load.args(["load", "--hosts", &address]);
    load.args("--workload get --duration 200ms --warmup 0 --keys 10".split(' '));
    load.env("JVMFLAGS", &flag).envs(kdc.environment()).current_dir(dir.path());
    let loaded = run(&mut load);
    // A busy machine can make the measurement invalid, which is exit code 3.
    assert!(matches!(loaded.code, Some(0 | 3)), "{loaded:?}");
    kdc.kinit("bob", 1);
    wait(2500);
    let mut old = shell(&address, &["whoami"]);
    let old = run(old.env("JVMFLAGS", format!("{flag} -Dzookeeper.sasl.clientconfig=Cache")).envs(kdc.environment()));
    assert!(old.code == Some(3) && old.err.contains("expired"), "{}", old.err);
}

#[expect(clippy::disallowed_methods, reason = "a ticket grows old")]
fn wait(ms: u64) {
    std::thread::sleep(std::time::Duration::from_millis(ms));
}

/// The class path of an Apache release.
pub(crate) fn apaches_server() -> Option<String> {
    let jars = Path::new("/usr/share/java");
    let is_there = jars.join("zookeeper.jar").exists() && Command::new("java").arg("-version").output().is_ok();
    is_there
        .then(|| ["slf4j-simple.jar", "zookeeper.jar", "*"].map(|jar| jars.join(jar).display().to_string()).join(":"))
}
