//! A server that may start no more threads, so that the kernel cannot start a worker for io_uring.

use corral_testkit::{Server, command, create, external, get, succeed, temp_dir};
use std::process::{Command, Stdio};

/// Runs `program` as another user, because root is exempt from the thread limit. It keeps its access to files.
fn as_nobody(program: &Command) -> Command {
    let mut command = external("setpriv");
    command.args(["--reuid=65534", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"]);
    command.arg(program.get_program()).args(program.get_args());
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    command
}

#[test]
fn writes_and_syncs_that_io_uring_cancels_are_repeated() {
    // A durable buffered write needs a worker, and so does every sync.
    for sync in ["log.sync=dsync", "log.sync=fdatasync"] {
        let dir = temp_dir();
        let server = Server::run(as_nobody(&command(dir.path(), &["log.io=uring-buffered", sync])));
        // The reply shows that all threads are running. Nothing was logged yet, so there is no worker.
        assert_eq!(server.metric("zk_log_io_uring"), 1.0);
        succeed(&mut as_nobody(external("prlimit").arg("--nproc=1").arg(format!("--pid={}", server.pid()))));

        let mut client = server.client();
        for path in ["/a", "/b", "/c"] {
            create(&mut client, path, b"").unwrap();
        }
        let log = server.await_log("thread limit");
        assert_eq!(log.matches("thread limit").count(), 1, "{log}");

        server.kill();
        let restarted = Server::start(dir.path(), &[]);
        assert!(get(&mut restarted.client(), "/c").is_some(), "{sync}");
    }
}
