//! Start and stop, as an operator sees them, also when something is wrong. Every refusal to start is one line
//! and has its own exit code.

use corral_engine::disk::{LogSync, WriteMode, trial};
use corral_net::client::four_letter_word;
use corral_testkit::output::{run, without_data_report};
use corral_testkit::{
    Process, Server, WAIT_MAX, assert_refused, command, create, create_nodes, eventually, get, segments, temp_dir, wait,
};
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// The server without any arguments.
fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-server"));
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[test]
fn the_banner_names_the_address_the_directories_and_the_log_mode() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    for word in ["Corral", "serving", "standalone", "data ", "log ", "log mode", " on ", "tree"] {
        assert!(server.banner.contains(word), "{word:?} is missing:\n{}", server.banner);
    }
    assert!(server.banner.lines().count() <= 24, "the banner must fit on one screen");
}

#[test]
fn a_configuration_error_is_one_line_and_exit_code_2() {
    let dir = temp_dir();
    assert_refused(dir.path(), &["clientPrt=1"], 2, &["clientPrt", "clientPort"]);
    assert_refused(dir.path(), &["tickTime=soon"], 2, &["tickTime", "soon"]);
    assert_refused(dir.path(), &["log.io=paper"], 2, &["log.io", "uring-direct"]);
    let missing = dir.path().join("no.cfg");
    let mut child = program().arg("--config").arg(&missing).spawn().unwrap();
    assert_eq!(wait(&mut child).code(), Some(2));
}

/// People type it as for Apache's server.
#[test]
fn the_configuration_file_may_stand_without_its_option() {
    let dir = temp_dir();
    let config = dir.path().join("zoo.cfg");
    fs::write(&config, format!("dataDir={}\nclientPort=2181\n", dir.path().display())).unwrap();
    let config = config.to_str().unwrap();
    let run = |arguments: &[&str]| {
        let output = program().arg("--check-config").args(arguments).output().unwrap();
        (output.status.code(), without_data_report(&[output.stdout, output.stderr].concat()))
    };
    for arguments in [&[config][..], &["-c", config], &["-o", "tickTime=1000", config]] {
        assert_eq!(run(arguments), (Some(0), "ok\n".to_owned()), "{arguments:?}");
    }
    for (arguments, words) in [
        (&[config, "-c", config][..], "cannot be used with"),
        (&["clientPort=1"], "a setting needs -o: -o clientPort=1"),
        (&["no.cfg"], "no.cfg: cannot be read"),
    ] {
        let (code, text) = run(arguments);
        assert!(code == Some(2), "{text}");
        assert!(text.contains(words), "{text}");
        assert!(text.lines().count() == 1, "{text}");
    }
}

/// The contents of `zoo_sample.cfg` in Apache's distribution, plus keys whose function does not exist here yet.
#[test]
fn apaches_sample_configuration_is_accepted_with_one_warning() {
    let dir = temp_dir();
    let config = dir.path().join("zoo.cfg");
    let text = format!(
        "# The number of milliseconds of each tick\ntickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPort=0\n\
         clientPortAddress=127.0.0.1\nautopurge.snapRetainCount=3\nautopurge.purgeInterval=1\nensembleAuthName=blue\n\
         emulate353TTLNodes=true\nadmin.serverPort=0\n",
        dir.path().join("data").display()
    );
    fs::write(&config, text).unwrap();
    let mut command = program();
    command.arg("--config").arg(&config);
    let mut server = Server::run(command);
    assert!(server.banner.starts_with("Corral"), "{}", server.banner);
    assert_eq!(server.terminate(libc::SIGTERM).code(), Some(0));
    let stderr = without_data_report(server.log_text().as_bytes());
    let warnings: Vec<_> = stderr.lines().filter(|line| line.contains("WARN")).collect();
    assert_eq!(warnings.len(), 1, "{stderr}");
    assert!(["ensembleAuthName", "emulate353TTLNodes"].iter().all(|key| warnings[0].contains(key)), "{stderr}");
}

/// Regression: the main thread blocked on the banner, and so ignored SIGTERM.
#[test]
fn a_server_whose_output_is_full_stops() {
    let dir = temp_dir();
    let (_reader, mut full) = std::io::pipe().unwrap();
    std::io::Write::write_all(&mut full, &vec![0; 16 * rustix::param::page_size()]).unwrap();
    let [a, b, c] = corral_testkit::own_net();
    let address = std::net::SocketAddr::from(([a, b, c, 1], 2181));
    let mut server = command(dir.path(), &["clientPort=2181", &format!("clientPortAddress={}", address.ip())]);
    let mut server = Process::spawn(server.stdout(full.try_clone().unwrap()).stderr(full));

    let is_blocked = |thread: std::io::Result<fs::DirEntry>| {
        let read = |file| fs::read_to_string(thread.as_ref().unwrap().path().join(file)).unwrap_or_default();
        read("syscall").starts_with(&format!("{} 0x1 ", libc::SYS_write))
    };
    let threads = || fs::read_dir(format!("/proc/{}/task", server.id())).unwrap();
    eventually("a thread writes the banner", || threads().any(is_blocked).then_some(()));
    assert_eq!(four_letter_word(address, "ruok", WAIT_MAX).unwrap(), "imok");
    corral_testkit::signal(server.id(), libc::SIGTERM);
    assert_eq!(wait(&mut server).code(), Some(0));
}

#[test]
fn a_temporary_server_prints_its_addresses_and_leaves_nothing() {
    let dir = temp_dir();
    let mut server = Process::spawn(program().args(["--temporary", "-o", "tickTime=100"]).env("TMPDIR", dir.path()));
    let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
    let addresses: serde_json::Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    let client: std::net::SocketAddr = addresses["client"].as_str().unwrap().parse().unwrap();
    assert!(four_letter_word(client, "conf", WAIT_MAX).unwrap().contains("tickTime=100\n"));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);

    corral_testkit::signal(server.id(), libc::SIGTERM);
    assert_eq!(wait(&mut server).code(), Some(0));
    assert_eq!((fs::read_dir(dir.path()).unwrap().count(), lines.count()), (0, 0));
}

#[test]
fn a_port_in_use_is_one_line() {
    let one = temp_dir();
    let two = temp_dir();
    let server = Server::start(one.path(), &[]);
    let port = format!("clientPort={}", server.address.port());
    assert_refused(two.path(), &[&port], 1, &[&server.address.to_string(), "in use"]);
    assert_eq!(
        four_letter_word(server.address, "ruok", WAIT_MAX).unwrap(),
        "imok",
        "the first server must keep serving"
    );
}

#[test]
fn a_directory_in_use_is_one_line() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    assert_refused(dir.path(), &[], 3, &["another server"]);
    drop(server);
    Server::start(dir.path(), &[]);
}

#[test]
fn a_directory_that_cannot_be_used_is_one_line() {
    let dir = temp_dir();
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();
    assert_refused(&file.join("below"), &[], 3, &["below"]);
    assert_refused(&dir.path().join("absent"), &["datadir.autocreate=false"], 3, &["absent", "datadir.autocreate"]);
    let apache = dir.path().join("apache");
    fs::create_dir_all(apache.join("version-2")).unwrap();
    fs::write(apache.join("version-2/log.1"), "").unwrap();
    assert_refused(&apache, &[], 3, &["Apache ZooKeeper", "corral-tool import"]);
    assert_eq!(fs::read_dir(&apache).unwrap().count(), 1, "nothing is added");
}

#[test]
fn a_damaged_log_is_named_and_the_server_does_not_start() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.client();
    create_nodes(&mut client, "/n", 20, b"x");
    server.kill();
    let segment = segments(dir.path()).remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[4096 + 80] ^= 1;
    fs::write(&segment, bytes).unwrap();
    assert_refused(dir.path(), &[], 3, &[segment.file_name().unwrap().to_str().unwrap(), "offset 4160", "corrupt"]);
}

#[test]
fn sigterm_keeps_acknowledged_writes_and_exits_with_0() {
    for signal in [libc::SIGTERM, libc::SIGINT] {
        let dir = temp_dir();
        let mut server = Server::start(dir.path(), &[]);
        let mut client = server.client();
        create(&mut client, "/kept", b"").unwrap();
        assert_eq!(server.terminate(signal).code(), Some(0));
        let server = Server::start(dir.path(), &[]);
        assert!(get(&mut server.client(), "/kept").is_some(), "the acknowledged write must survive");
    }
}

#[test]
fn a_segment_has_at_least_sixteen_blocks() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["log.blockBytes=65536", "preAllocSize=64"]);
    assert!(server.banner.contains("segments  1 MiB"), "{}", server.banner);
}

/// Each run of the server logs less than the amount after which a snapshot is due. If only the current run
/// counted, the log would grow forever.
#[test]
fn restarts_do_not_postpone_a_snapshot() {
    let dir = temp_dir();
    let settings = ["log.blockBytes=4096", "snapSizeLimitInKb=256"];
    let snapshots = || corral_engine::snapshot::list(&dir.path().join("corral-snapshots")).unwrap().len();
    for life in 0..8 {
        let server = Server::start(dir.path(), &settings);
        let mut client = server.client();
        create_nodes(&mut client, &format!("/{life}-"), 4, &[7; 5000]);
        if life < 7 {
            server.kill();
        } else {
            eventually("a snapshot is taken", || (snapshots() > 0).then_some(()));
        }
    }
}

#[test]
fn a_four_letter_word_outside_the_whitelist_is_refused_as_by_apache() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["4lw.commands.whitelist=ruok"]);
    let word = |word| four_letter_word(server.address, word, WAIT_MAX).unwrap();
    assert_eq!(word("mntr"), "mntr is not executed because it is not in the whitelist.\n");
    assert!(word("srvr").contains("Mode: standalone"), "`srvr` is always allowed");
}

#[test]
fn help_names_the_options_and_an_unknown_option_is_one_line_and_exit_code_2() {
    let help = run(program().arg("--help")).expect_code(0).out;
    assert!(help.contains("--config"), "{help}");
    assert!(help.contains("key=value"), "{help}");
    let dir = temp_dir();
    let stderr = run(command(dir.path(), &[]).arg("--nonsense")).expect_code(2).err;
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    assert!(stderr.starts_with("corral-server: "), "{stderr}");
    assert!(stderr.contains("--nonsense"), "{stderr}");
}

/// A trial takes up to a second, so a restart must not repeat it.
#[test]
fn the_disk_of_a_log_is_measured_once() {
    let dir = temp_dir();
    // A trial needs direct I/O, which is also what makes `dsync` the default.
    let works = WriteMode::choose(dir.path(), None, None, None).unwrap().sync == LogSync::Dsync;
    let with = "log.measure=true";
    let times = dir.path().join(trial::FILE);
    let trials = |settings: &[&str]| {
        let log_text = Server::start(dir.path(), settings).log_text();
        log_text.lines().filter(|line| line.contains("measured the log's disk: a write takes")).count()
    };
    assert_eq!([trials(&[]), trials(&[with, "log.sync=dsync"])], [0, 0], "the mode is configured");
    assert_eq!([trials(&[with]), trials(&[with])], [usize::from(works), 0]);
    assert_eq!(times.exists(), works);
    fs::write(&times, "damaged").unwrap();
    assert_eq!([trials(&[with]), trials(&[with])], [usize::from(works), 0]);
}
