//! A Kerberos server (KDC) for a test, on a free loopback port. It needs MIT Kerberos (Debian: krb5-kdc, krb5-user).
//!
//! Its realm is `LAB.EXAMPLE`. All keys are in one key tab.
//!
//! **Invariant**: nothing of it is left after the test, and the system's own settings for Kerberos are not read.

use crate::{Process, eventually, external, free_address, succeed};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Clients may have these names, and servers the last one.
pub const NAMES: [&str; 3] = ["bob", "svc/host1", "zookeeper/localhost"];

pub struct Kdc {
    dir: PathBuf,
    _process: Process,
}

impl Kdc {
    /// Starts it with its files in `dir`, which must exist.
    pub fn start(dir: &Path) -> Kdc {
        let address = free_address();
        let at = |name: &str| dir.join(name).display().to_string();

        // Times are exact here, so a ticket ends when it says so.
        let client = format!(
            "[libdefaults]\ndefault_realm = LAB.EXAMPLE\nrdns = false\ndns_canonicalize_hostname = false\n\
             dns_lookup_kdc = false\nudp_preference_limit = 1\nclockskew = 1\n\
             [realms]\nLAB.EXAMPLE = {{\nkdc = {address}\n}}\n"
        );
        let server = format!(
            "[kdcdefaults]\nkdc_listen = {address}\nkdc_tcp_listen = {address}\n\
             [realms]\nLAB.EXAMPLE = {{\ndatabase_name = {}\nkey_stash_file = {}\n}}\n",
            at("principals"),
            at("stash")
        );
        std::fs::write(at("krb5.conf"), client).expect("the directory is writable");
        std::fs::write(at("kdc.conf"), server).expect("the directory is writable");

        succeed(command(dir, "kdb5_util").args(["-r", "LAB.EXAMPLE", "-P", "master", "create", "-s"]));
        for name in NAMES.iter() {
            add(dir, name);
        }

        let _process = Process::spawn(command(dir, "krb5kdc").arg("-n").stdout(Stdio::null()).stderr(Stdio::null()));
        eventually("the KDC listens", || TcpStream::connect(address).ok());
        Kdc { dir: dir.to_owned(), _process }
    }

    pub fn add(&self, name: &str) {
        add(&self.dir, name);
    }

    /// The variables by which programs find this KDC, and their tickets.
    pub fn environment(&self) -> [(&'static str, PathBuf); 3] {
        environment(&self.dir)
    }

    pub fn key_tab(&self) -> PathBuf {
        self.dir.join("all.keytab")
    }

    /// Puts tickets for a client into the cache. They are good for this many seconds.
    pub fn kinit(&self, name: &str, seconds: u32) {
        let mut kinit = external("kinit");
        kinit.envs(self.environment()).args(["-l", &format!("{seconds}s"), "-k", "-t"]).arg(self.key_tab()).arg(name);
        succeed(&mut kinit);
    }

    /// A section of a JAAS file with the key of this name.
    pub fn section(&self, section: &str, name: &str) -> String {
        let key_tab = self.key_tab();
        format!(
            "{section} {{ com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab=\"{}\" storeKey=true \
             useTicketCache=false principal=\"{name}@LAB.EXAMPLE\"; }};\n",
            key_tab.display()
        )
    }
}

fn command(dir: &Path, program: &str) -> Command {
    let mut command = external(program);
    command.envs(environment(dir)).stdin(Stdio::null());
    command
}

fn add(dir: &Path, name: &str) {
    succeed(command(dir, "kadmin.local").args(["-q", &format!("addprinc -randkey {name}")]));
    let save = format!("ktadd -k {} {name}", dir.join("all.keytab").display());
    succeed(command(dir, "kadmin.local").args(["-q", &save]));
}

fn environment(dir: &Path) -> [(&'static str, PathBuf); 3] {
    let files = [("KRB5_CONFIG", "krb5.conf"), ("KRB5_KDC_PROFILE", "kdc.conf"), ("KRB5CCNAME", "tickets")];
    files.map(|(variable, file)| (variable, dir.join(file)))
}
