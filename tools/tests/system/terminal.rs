//! Types into the shell on a terminal, which `script` (util-linux) emulates.

use corral_net::client::{BlockingClient, Session};
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use corral_testkit::{Process, WAIT_MAX, create, external, set, temp_dir, wait};
use std::io::{Read, Write};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, channel};

/// What appears on the screen, with all control sequences.
struct Screen {
    parts: Receiver<Vec<u8>>,
    /// What no test has looked at.
    rest: String,
}

impl Screen {
    /// Waits for a text, and returns what was in front of it.
    fn until(&mut self, text: &str) -> String {
        loop {
            if let Some((before, after)) = self.rest.split_once(text) {
                let before = before.to_owned();
                self.rest = after.to_owned();
                return before;
            }
            match self.parts.recv_timeout(WAIT_MAX) {
                Ok(part) => self.rest.push_str(&String::from_utf8_lossy(&part)),
                Err(error) => panic!("no {text:?}: {error}; on the screen: {:?}", self.rest),
            }
        }
    }
}

#[test]
fn events_do_not_disturb_the_edited_line() {
    let dir = temp_dir();
    let server = Embedded::start(&EmbeddedOptions { dir: dir.path().to_owned(), settings: Vec::new() }).unwrap();
    let mut other = BlockingClient::connect(server.address(), Session::new(WAIT_MAX), WAIT_MAX).unwrap();
    create(&mut other, "/long-name", b"found").unwrap();

    let shell = format!("{} -server {}", env!("CARGO_BIN_EXE_corral-cli"), server.address());
    let mut script = external("script");
    script.args(["-qec", &shell, "/dev/null"]).env("HOME", dir.path()).env("TERM", "xterm");
    let mut child = Process::spawn(script.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut keys = child.stdin.take().unwrap();
    let mut output = child.stdout.take().unwrap();
    let (sender, parts) = channel();
    #[expect(clippy::disallowed_methods, reason = "reading with a time limit needs a thread")]
    std::thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(size @ 1..) = output.read(&mut buffer)
            && sender.send(buffer[..size].to_vec()).is_ok()
        {}
    });
    let mut screen = Screen { parts, rest: String::new() };
    screen.until("CONNECTED");

    // The tab completes the path.
    keys.write_all(b"get -w /lo\t\r").unwrap();
    screen.until("get -w /long-name");
    screen.until("found");
    screen.until("CONNECTED");
    keys.write_all(b"get /long-").unwrap();
    screen.until("get /long-");
    set(&mut other, "/long-name", b"\x1bchanged").unwrap();
    screen.until("type:NodeDataChanged path:/long-name");
    // The line is there again, with what was typed.
    screen.until("get /long-");
    keys.write_all(b"name\r").unwrap();
    screen.until("\\u{1b}changed");
    screen.until("CONNECTED");
    keys.write_all(b"quit\r").unwrap();
    assert!(wait(&mut child).success());
    server.stop().unwrap();
}
