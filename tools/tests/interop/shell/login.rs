//! Logs Corral's clients in with tickets from a real KDC, using the settings that people have for `zkCli.sh`.

use corral_testkit::kdc::Kdc;
use corral_testkit::output::run;
use corral_testkit::ports::Ports;
use corral_testkit::shell::shell;
use corral_testkit::zookeeper::Release;
use corral_testkit::{Process, built, temp_dir};
use std::fs::{self, File};
use std::process::{Command, Stdio};

#[test]
fn corral_accepts_kerberos_tickets() {
    tickets_are_taken_from_kerberos(None);
}

#[test]
fn zookeeper_accepts_kerberos_tickets() {
    tickets_are_taken_from_kerberos(Some(Release::V3_8));
}

/// Tickets from a key tab, from `kinit`, and one that is too old. The server is this ZooKeeper release, or else Corral.
#[expect(clippy::disallowed_methods, reason = "a ticket has to expire")]
fn tickets_are_taken_from_kerberos(apache: Option<Release>) {
    let dir = temp_dir();
    let at = |name: &str| dir.path().join(name);
    let kdc = Kdc::start(dir.path());
    let cache = "Cache { com.sun.security.auth.module.Krb5LoginModule required useTicketCache=true; };\n";
    let sections = kdc.section("Server", "zookeeper/localhost") + &kdc.section("Client", "svc/host1") + cache;
    fs::write(at("jaas.conf"), sections).unwrap();

    let ports = Ports::reserve();
    let port = ports.last;
    let settings = format!(
        "dataDir={}\nclientPort={port}\nadmin.enableServer=false\n\
         authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n",
        at("data").display()
    );
    fs::write(at("zoo.cfg"), settings).unwrap();
    let login = format!("java.security.auth.login.config={}", at("jaas.conf").display());
    let flag = format!("-D{login}");
    fs::write(at("java.env"), format!("JVMFLAGS={flag}")).unwrap();

    let mut server = match apache {
        Some(release) => {
            let krb5 = format!("java.security.krb5.conf={}", at("krb5.conf").display());
            release.server(&at("zoo.cfg"), &[login, krb5])
        }
        None => {
            let mut corral = Command::new(built("corral-server"));
            corral.arg(at("zoo.cfg"));
            corral
        }
    };
    let log = File::create(at("log")).unwrap();
    server.envs(kdc.environment()).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    let _server = Process::spawn(&mut server);

    let address = format!("localhost:{port}");
    let who = |section: &str| {
        let flags = format!("{flag} -Dzookeeper.sasl.clientconfig={section}");
        let mut shell = shell(&address, &["-timeout", "60000", "-waitforconnection", "whoami"]);
        run(shell.env("JVMFLAGS", flags).envs(kdc.environment()))
    };
    let log = || fs::read_to_string(at("log")).unwrap();

    let found = who("Client");
    assert!(found.out.contains("sasl: svc/host1@LAB.EXAMPLE"), "{}\n{}", found.err, log());
    kdc.kinit("bob", 600);
    let found = who("Cache");
    assert!(found.out.contains("sasl: bob@LAB.EXAMPLE"), "{}\n{}", found.err, log());

    // The load generator has the same settings. With one request in flight, it is never the bottleneck.
    let mut load = Command::new(built("corral-bench"));
    load.args(["load", "--hosts", &address]);
    load.args("--workload get --duration 1s --warmup 0 --keys 10 --connections 1 --outstanding 1".split(' '));
    load.env("JVMFLAGS", &flag).envs(kdc.environment()).current_dir(dir.path());
    run(&mut load).expect_code(0);

    kdc.kinit("bob", 1);
    std::thread::sleep(std::time::Duration::from_millis(2500));
    let mut old = shell(&address, &["whoami"]);
    let old = run(old.env("JVMFLAGS", format!("{flag} -Dzookeeper.sasl.clientconfig=Cache")).envs(kdc.environment()));
    assert!(old.code == Some(3), "{}", old.err);
    assert!(old.err.contains("expired"), "{}", old.err);
}
