//! The import of ZooKeeper's directories and `--revert` lose nothing, whichever step a crash interrupts. strace kills
//! the server.

use corral_testkit::namespaces::isolate_mounts;
use corral_testkit::volumes::Volumes;
use corral_testkit::{command, create, dump, external, succeed};
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;

/// The system calls that change a name. An architecture has only some of them.
const STEPS: [&str; 8] = ["rename", "renameat", "renameat2", "mkdir", "mkdirat", "unlink", "unlinkat", "rmdir"];

/// Runs the server, and kills it before the `nth` call of `step`. Returns false if it ends before that.
fn kill_at(volumes: &Volumes, step: &str, nth: usize, can_exchange: bool, arguments: &[&str]) -> bool {
    let server = command(&volumes.data, &volumes.settings());
    let mut strace = external("strace");
    strace.args(["-o", "/dev/null", "-e", &format!("inject=?{step}:signal=KILL:when={nth}")]);
    strace.args(["-e", "inject=epoll_create1:error=EMFILE"]);
    if !can_exchange {
        strace.args(["-e", "inject=renameat2:error=EINVAL"]);
    }
    let output = strace.arg(server.get_program()).args(server.get_args()).args(arguments).output().unwrap();
    output.status.signal() == Some(libc::SIGKILL)
}

/// Calls `attempt` for each step until it reports that the process was not killed. A file system that can exchange two
/// names has two volumes here, and one that cannot has one.
fn at_each_step(attempt: impl Fn(Volumes, &str, usize, bool) -> bool) {
    for can_exchange in [true, false] {
        let steps = STEPS.iter().filter(|step| can_exchange || **step != "renameat2");
        let kills = |step: &&str| {
            (1..).take_while(|nth| attempt(Volumes::of_zookeeper(can_exchange), step, *nth, can_exchange)).count()
        };
        assert!(steps.map(kills).sum::<usize>() > 5);
    }
}

#[test]
fn an_import_that_is_killed_at_any_step_loses_nothing() {
    let tree = Volumes::of_zookeeper(false).tree();
    at_each_step(|volumes, step, nth, can_exchange| {
        // The server exits after the import, because it gets no epoll instance.
        let is_killed = kill_at(&volumes, step, nth, can_exchange, &[]);
        let is_untouched = volumes.has_zookeepers_files("version-2");
        let is_between_renames = !can_exchange && !volumes.data.join("version-2").exists();
        assert!(is_untouched || volumes.is_fenced() || is_between_renames, "{step} {nth}");
        let is_complete = volumes.is_fenced() && !volumes.data.join("corral-import-1").exists();
        assert_eq!(volumes.tree(), tree, "{step} {nth}");
        assert!(volumes.is_fenced(), "{step} {nth}");
        assert!(volumes.has_zookeepers_files("version-2.imported-1"), "{step} {nth}");
        assert!([&volumes.data, &volumes.log].iter().all(|dir| !dir.join("corral-import-1").exists()));
        is_killed && !is_complete
    });
}

#[test]
fn a_revert_that_is_killed_at_any_step_loses_nothing() {
    at_each_step(|volumes, step, nth, can_exchange| {
        let server = volumes.start();
        create(&mut server.client(), "/later", b"").unwrap();
        let tree = dump(server.address);
        server.kill();
        let is_killed = kill_at(&volumes, step, nth, can_exchange, &["--revert", "--end-sessions"]);
        let is_reverted = volumes.data.join("version-2").is_dir();
        assert!(is_reverted || volumes.is_fenced() || !can_exchange, "{step} {nth}");
        assert!(!is_reverted || volumes.log.join("version-2").is_dir(), "{step} {nth}");
        // The operator tries again, or stays with Corral.
        if nth % 2 == 0 {
            let output = volumes.revert().expect_code(0);
            assert!(volumes.data.join("version-2").is_dir(), "{output:?}");
        }
        assert_eq!(volumes.tree(), tree, "{step} {nth}");
        is_killed
    });
}

/// Regression: every later start refused the interrupted import, because `dataDir` had no file of ZooKeeper.
#[test]
fn an_import_without_a_snapshot_is_repeated_after_a_kill() {
    let volumes = Volumes::of_zookeeper(true);
    fs::remove_file(volumes.data.join("version-2/snapshot.0")).unwrap();
    assert!(kill_at(&volumes, "renameat2", 1, true, &[]));
    assert_eq!(volumes.tree(), Volumes::of_zookeeper(true).tree());
}

/// Regression: the rename failed after the commit point, and neither server could start.
#[test]
fn a_directory_that_cannot_be_renamed_stops_a_conversion_before_its_commit_point() {
    isolate_mounts();
    let overlay = |dir: &Path| {
        let [upper, work] = ["upper", "work"].map(|name| dir.with_extension(name));
        for dir in [&upper, &work].iter() {
            fs::create_dir(dir).unwrap();
        }
        let options = format!(
            "lowerdir={},upperdir={},workdir={},redirect_dir=off",
            dir.display(),
            upper.display(),
            work.display()
        );
        succeed(external("mount").args(["-t", "overlay", "overlay", "-o", &options]).arg(dir));
    };
    let volumes = Volumes::of_zookeeper(true);
    overlay(&volumes.log);
    volumes.refuses(&["lower layer"]);
    assert!(volumes.has_zookeepers_files("version-2"));
    succeed(external("umount").arg(&volumes.log));

    let tree = volumes.tree();
    let log = volumes.log.join("corral-log");
    let refuses = |mounted: &Path, why: &str| {
        assert!(volumes.revert().err.contains(why));
        assert_eq!(volumes.tree(), tree);
        succeed(external("umount").arg("--lazy").arg(mounted));
    };
    succeed(external("mount").arg("--bind").args([&log, &log]));
    refuses(&log, "mount point");
    overlay(&volumes.data);
    refuses(&volumes.data, "lower layer");
}
