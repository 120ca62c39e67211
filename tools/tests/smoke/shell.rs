//! Restarts the server of a running shell.

use corral_testkit::shell::Shell;
use corral_testkit::{Server, free_address, temp_dir};
use rustix::process::Signal;
use std::process::Command;

#[test]
fn a_session_survives_a_restart_of_its_server() {
    let dir = temp_dir();
    let address = free_address();
    let settings = [format!("clientPort={}", address.port()), format!("clientPortAddress={}", address.ip())];
    let start = || Server::start(dir.path(), &settings.each_ref().map(String::as_str));
    let stop = |mut server: Server| assert!(server.terminate(Signal::TERM.as_raw()).success());
    let server = start();
    let shell = |servers: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_corral-cli"));
        command.args(["-server", servers]);
        Shell::start(command)
    };
    // The first host never answers.
    let mut shell_with_session = shell(&format!("{},{address}", free_address()));
    assert_eq!(shell_with_session.run("create -e /mine x", 0), ["Created /mine"]);
    assert_eq!(shell_with_session.run("addWatch /", 0), [""; 0]);
    assert_eq!(shell_with_session.run("addauth digest me:secret", 0), [""; 0]);
    stop(server);
    let server = start();
    let events = shell_with_session.run("getEphemerals", 2);
    let state = |state| format!("WatchedEvent state:{state} type:None path:null zxid: -1");
    assert_eq!(events, ["[/mine]".to_owned(), state("Disconnected"), state("SyncConnected")]);
    let identities = shell_with_session.run("whoami", 0);
    assert!(identities.contains(&"digest: me".to_owned()), "{identities:?}");
    shell(&address.to_string()).run("create /theirs", 0);
    let events = shell_with_session.run("ls /", 1);
    assert!(events[1].contains("type:NodeCreated path:/theirs"), "{events:?}");
    stop(server);
}
