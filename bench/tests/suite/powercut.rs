//! Runs all three parts of `corral-bench powercut` as users do, on one machine. Instead of a power cut, the writer is killed, and
//! the test damages what a disk would lose.
//!
//! **Not here**: power cuts of a simulated disk (`src/powercut/tests.rs`).

#![expect(clippy::disallowed_methods, reason = "a witness that answers like another version needs a thread")]

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

fn temp_dir() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

fn powercut(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    command.current_dir(dir).arg("powercut").args(arguments);
    command
}

/// Runs it to its end. Returns the exit code and everything that it said.
fn run(dir: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let output = powercut(dir, arguments).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// A process that is killed at the end.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a witness, and returns its address.
fn witness(dir: &Path) -> (Running, String) {
    let mut command = powercut(dir, &["--listen", "127.0.0.1:0", "--notes", "notes"]);
    let mut witness = Running(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let mut line = String::new();
    BufReader::new(witness.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    (witness, line.trim_end().rsplit(' ').next().unwrap().to_owned())
}

/// Writes with these options until the witness has noted enough, and is killed then.
fn write_and_die(dir: &Path, witness: &str, options: &[&str]) {
    let mut command = powercut(dir, &[&["disk", "--size", "8", "--witness", witness], options].concat());
    let mut writer = Running(command.stderr(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(writer.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    let mut printed = Vec::new();
    let is_ready = lines.any(|line| {
        printed.push(line);
        printed.last().unwrap().contains("Pull the plug")
    });
    assert!(is_ready, "{printed:?}");
}

#[test]
fn what_was_acknowledged_is_found_and_what_is_lost_is_named() {
    let dir = temp_dir();
    let dir = dir.path();
    fs::create_dir(dir.join("disk")).unwrap();
    let (_witness, address) = witness(dir);
    for options in [&["--mode", "pwrite/fdatasync"][..], &["--depth", "8"]] {
        write_and_die(dir, &address, options);
        let (code, printed) = run(dir, &["disk", "--witness", &address]);
        assert!(code == Some(2) && printed.contains("--verify"), "the traces are kept: {printed}");
        let (code, printed) = run(dir, &["disk", "--verify", "--witness", &address]);
        assert!(code == Some(0) && printed.contains("KEPT    "), "{printed}");
        assert!(printed.contains("has not been rebooted"), "{printed}");
    }
    // Of four files, a disk loses one.
    let blocks = dir.join("disk/corral-powercut/blocks-1");
    fs::write(&blocks, vec![0; fs::metadata(&blocks).unwrap().len() as usize]).unwrap();
    fs::copy(dir.join("notes"), dir.join("copy")).unwrap();
    for source in [["--witness", &address], ["--notes", "copy"]] {
        let (code, printed) = run(dir, &[&["disk", "--verify"], &source[..]].concat());
        assert!(
            code == Some(1) && printed.contains("LOST    ") && printed.contains("are missing, 0 are torn"),
            "{printed}"
        );
    }
}

#[test]
fn what_says_nothing_about_the_disk_is_one_line_and_exit_code_2() {
    let dir = temp_dir();
    let dir = dir.path();
    ["disk", "other"].iter().for_each(|name| fs::create_dir(dir.join(name)).unwrap());
    let refused = |arguments: &[&str], words: &str| {
        let (code, printed) = run(dir, arguments);
        assert!(code == Some(2) && printed.contains(words) && printed.lines().count() <= 2, "{arguments:?}: {printed}");
    };
    let address = {
        let (_witness, address) = witness(dir);
        write_and_die(dir, &address, &[]);
        refused(&["other", "--verify", "--witness", &address], "specify the directory of the run");
        refused(&["--listen", "127.0.0.1:0", "--notes", "notes"], "another witness is using notes");
        address
    };
    refused(&["disk", "--verify", "--witness", &address], "check that it is running");
    fs::copy(dir.join("notes"), dir.join("old")).unwrap();
    fs::write(dir.join("disk/corral-powercut/checked"), "").unwrap();
    let (_witness, address) = witness(dir);
    write_and_die(dir, &address, &[]);
    refused(&["disk", "--verify", "--notes", "old"], "the witness has notes of run");
    refused(&["disk", "--verify", "--notes", "disk/corral-powercut/run.json"], "is not a notes file");
}

/// Answers one connection with these bytes.
fn stranger(answer: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let _ = stream.read_exact(&mut [0; 40]);
        let _ = stream.write_all(&answer);
    });
    address
}

#[test]
fn another_program_or_version_instead_of_the_witness_is_named() {
    let dir = temp_dir();
    let mut newer = [0; 40];
    newer[..8].copy_from_slice(b"CorralPw");
    newer[11] = 2;
    for (answer, words) in [
        (newer.to_vec(), "use the same corral-bench on both machines"),
        (vec![b'x'; 100], "the peer is not `corral-bench powercut`"),
        (vec![], "it has closed the connection"),
    ] {
        let (code, printed) =
            run(dir.path(), &[".", "--size", "8", "--mode", "pwrite/dsync", "--witness", &stranger(answer)]);
        assert!(code == Some(2) && printed.contains(words), "{printed}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is left");
    }
}
