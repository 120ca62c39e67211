//! A log target selects its messages, and a filter that matches no target is reported.
//!
//! **Not here**: the list of targets, which `tidy` compares with the sources.

use corral_testkit::{Server, command, create_many, temp_dir};

#[test]
fn a_target_selects_its_messages_and_an_unknown_one_is_reported() {
    let dir = temp_dir();
    let mut command = command(dir.path(), &["snapCount=100"]);
    command.args(["--log", "corral_engine::history::maintenance::retention=info,corral_server::konfig=debug"]);
    let server = Server::run(command);
    let paths: Vec<String> = (0..300).map(|number| format!("/{number}")).collect();
    create_many(&mut server.client(), &paths, 0);

    let log = server.await_log("Snapshotting");
    let others: Vec<&str> = log.lines().filter(|line| !line.contains("Snapshotting")).collect();
    let expected = "WARN --log: \"corral_server::konfig\" selects no messages; use a level, or the beginning of a \
                    target such as corral_server::config";
    assert!(matches!(others[..], [warning] if warning.ends_with(expected)), "{log}");
}
