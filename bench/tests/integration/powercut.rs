//! Runs all three parts of `corral-bench powercut` as users do, on one machine. Instead of a power cut, the writer is
//! killed, the boot ID in the run's description is changed, and the test deletes what a disk would lose.
//!
//! **Not here**: power cuts of a simulated disk (`src/powercut/tests.rs`).

#![expect(clippy::disallowed_methods, reason = "a witness that answers like another version needs a thread")]

use corral_testkit::{Process, signal, temp_dir};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{ChildStderr, Command, Stdio};

fn powercut(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    command.current_dir(dir).arg("powercut").args(arguments);
    command
}

/// Runs it to its end. Returns the exit code and everything that it printed.
fn run(dir: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let output = powercut(dir, arguments).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn witness(dir: &Path) -> (Process, String) {
    let mut command = powercut(dir, &["--listen", "127.0.0.1:0", "--notes", "notes"]);
    let mut witness = Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::null()));
    let mut line = String::new();
    BufReader::new(witness.stdout.take().unwrap()).read_line(&mut line).unwrap();
    (witness, line.trim_end().rsplit(' ').next().unwrap().to_owned())
}

/// Starts a writer, and waits until the witness has recorded enough. Also returns the rest of its messages.
fn write(dir: &Path, witness: &str, arguments: &[&str]) -> (Process, BufReader<ChildStderr>) {
    let mut command = powercut(dir, &[arguments, &["--size", "8", "--witness", witness]].concat());
    let mut writer = Process::spawn(command.stderr(Stdio::piped()));
    let mut messages = BufReader::new(writer.stderr.take().unwrap());
    let mut printed = String::new();
    while !printed.contains("Pull the plug") {
        assert!(messages.read_line(&mut printed).unwrap() > 0, "{printed}");
    }
    (writer, messages)
}

/// Writes to `disk` with these options until the witness has recorded enough, and is killed then.
fn write_and_die(dir: &Path, witness: &str, options: &[&str]) {
    write(dir, witness, &[&["disk"], options].concat());
}

/// Makes the run in `disk` one of an earlier boot.
fn reboot(disk: &Path) {
    let path = disk.join("corral-powercut/run.json");
    let mut run: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    run["boot"] = "an earlier boot".into();
    fs::write(path, run.to_string()).unwrap();
}

#[test]
fn a_run_without_a_terminal_reports_its_progress() {
    let dir = temp_dir();
    fs::create_dir(dir.path().join("disk")).unwrap();
    let (_witness, address) = witness(dir.path());
    let (_writer, messages) = write(dir.path(), &address, &["disk"]);

    let line = messages.lines().next().unwrap().unwrap();
    assert!(line.contains(": after ") && line.ends_with(" writes to disk"), "{line}");
}

#[test]
fn one_witness_gives_each_of_several_disks_its_verdict() {
    let dir = temp_dir();
    let dir = dir.path();
    for name in ["a", "b", "c"].iter() {
        fs::create_dir(dir.join(name)).unwrap();
    }
    let (_witness, address) = witness(dir);
    let verify = |dirs: &[&str]| run(dir, &[dirs, &["--verify", "--witness", &address]].concat());
    let writers = [&["a", "b"][..], &["c"]].map(|dirs| write(dir, &address, dirs));
    let (code, printed) = verify(&["a"]);
    assert!(code == Some(2), "{printed}");
    assert!(printed.contains("still writing"), "{printed}");
    drop(writers);
    for name in ["a", "b", "c"].iter() {
        reboot(&dir.join(name));
    }
    let (code, printed) = verify(&["a", "b", "c"]);
    assert!(code == Some(0), "{printed}");
    assert!(printed.matches(":\nKEPT    ").count() == 3, "{printed}");
    // The worst disks lose the description, or even the directory that the user has made.
    fs::remove_dir_all(dir.join("b")).unwrap();
    fs::write(dir.join("c/corral-powercut/run.json"), "").unwrap();
    for (code, printed) in [verify(&["a", "b", "c"]), run(dir, &["a", "b", "c", "--verify", "--notes", "notes"])] {
        let verdicts = ["a:\nKEPT    ", "b:\nLOST    all ", "c:\nLOST    all "];
        assert!(code == Some(1), "{printed}");
        assert!(verdicts.iter().all(|verdict| printed.contains(verdict)), "{printed}");
    }
}

#[test]
fn an_interrupt_removes_the_files_and_an_error_keeps_them() {
    let dir = temp_dir();
    let dir = dir.path();
    fs::create_dir(dir.join("disk")).unwrap();
    let (witness, address) = witness(dir);
    let (mut writer, _messages) = write(dir, &address, &["disk"]);
    signal(writer.id(), libc::SIGINT);
    assert_eq!((writer.wait().unwrap().code(), fs::read_dir(dir.join("disk")).unwrap().count()), (Some(0), 0));
    let (code, printed) = run(dir, &["disk", "--verify", "--witness", &address]);
    assert!(code == Some(2), "{printed}");
    assert!(printed.contains("was stopped without a power cut"), "{printed}");

    // The witness fails, and the power is cut only later.
    let (mut writer, messages) = write(dir, &address, &["disk"]);
    drop(witness);
    let printed = std::io::read_to_string(messages).unwrap();
    assert!(writer.wait().unwrap().code() == Some(2), "{printed}");
    assert!(printed.contains("is kept"), "{printed}");
    reboot(&dir.join("disk"));
    let (code, printed) = run(dir, &["disk", "--verify", "--notes", "notes"]);
    assert!(code == Some(2), "{printed}");
    assert!(printed.contains("had stopped before the power was cut"), "{printed}");
    fs::remove_file(dir.join("disk/corral-powercut/blocks-1")).unwrap();
    let (code, printed) = run(dir, &["disk", "--verify", "--notes", "notes"]);
    assert!(code == Some(1), "{printed}");
    assert!(printed.starts_with("LOST    "), "{printed}");
}

#[test]
fn what_was_acknowledged_is_found_and_what_is_lost_is_named() {
    let dir = temp_dir();
    let dir = dir.path();
    fs::create_dir(dir.join("disk")).unwrap();
    let (_witness, address) = witness(dir);
    for options in [&["--mode", "pwrite/fdatasync"][..], &["--depth", "8"]] {
        write_and_die(dir, &address, options);
        let (code, printed) = run(dir, &["disk", "--verify", "--witness", &address]);
        assert!(code == Some(2), "{printed}");
        assert!(printed.contains("has not been rebooted"), "{printed}");
        assert!(!printed.contains("KEPT"), "{printed}");
        let (code, printed) = run(dir, &["disk", "--witness", &address]);
        assert!(code == Some(2), "the evidence is kept: {printed}");
        assert!(printed.contains("--verify"), "the evidence is kept: {printed}");
        reboot(&dir.join("disk"));
        let (code, printed) = run(dir, &["disk", "--verify", "--witness", &address]);
        assert!(code == Some(0), "{printed}");
        assert!(printed.contains("KEPT    "), "{printed}");
    }
    // Of four files, a disk loses one.
    let blocks = dir.join("disk/corral-powercut/blocks-1");
    fs::remove_file(blocks).unwrap();
    fs::copy(dir.join("notes"), dir.join("copy")).unwrap();
    for source in [["--witness", &address], ["--notes", "copy"]] {
        let (code, printed) = run(dir, &[&["disk", "--verify"], &source[..]].concat());
        assert!(code == Some(1), "{printed}");
        assert!(printed.contains("LOST    "), "{printed}");
        assert!(printed.contains("are missing, 0 are torn"), "{printed}");
    }
}

#[test]
fn what_says_nothing_about_the_disk_is_one_line_and_exit_code_2() {
    let dir = temp_dir();
    let dir = dir.path();
    for name in ["disk", "other"].iter() {
        fs::create_dir(dir.join(name)).unwrap();
    }
    let refused = |arguments: &[&str], words: &str| {
        let (code, printed) = run(dir, arguments);
        assert!(code == Some(2), "{arguments:?}: {printed}");
        assert!(printed.contains(words), "{arguments:?}: {printed}");
        assert!(printed.lines().count() <= 2, "{arguments:?}: {printed}");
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
        assert!(code == Some(2), "{printed}");
        assert!(printed.contains(words), "{printed}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is left");
    }
}
