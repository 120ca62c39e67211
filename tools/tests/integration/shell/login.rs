//! Logs in with a password, using the settings that people have for `zkCli.sh`.

use crate::common;
use corral_testkit::output::run;
use corral_testkit::shell::shell;
use corral_testkit::{plain_temp_dir, temp_dir};
use std::fs;

const USERS: &str = "\
Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=\"secret\"; };
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username=\"bob\" password=\"secret\"; };
Eve { org.apache.zookeeper.server.auth.DigestLoginModule required username=\"bob\" password=\"guess\"; };
";

#[test]
fn passwords_are_taken_from_a_jaas_file() {
    let data = temp_dir();
    let dir = plain_temp_dir();
    let [jaas, file] = ["jaas.conf", "client.cfg"].map(|name| dir.path().join(name));
    fs::write(&jaas, USERS).unwrap();
    let named = format!("java.security.auth.login.config={}", jaas.display());
    let server = common::embedded(data.path(), &[&format!("sasl.jaasFile={}", jaas.display())]);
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
    let err = by_file("zookeeper.sasl.clientconfig=Eve").expect_code(3).err;
    assert!(err.contains("cannot log in: the server rejected the login: AuthFailed (-115)"), "{err}");
    let err = by_file("zookeeper.sasl.clientconfig=Nobody").expect_code(2).err;
    assert!(err.contains("there is no section Nobody; it has Client, Eve, Server"), "{err}");
    server.stop().unwrap();
}
