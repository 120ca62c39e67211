//! A restore from the files of a server is interrupted, and repeated.

use super::site::Site;
use corral_engine::shell::quoted_path;
use corral_testkit::output::Run;
use corral_testkit::sequences::{children, entry, restore_command, restore_path};
use corral_testkit::{Process, connect, get, temp_dir, wait_until};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

const MADE: u32 = 100_000;

/// A server on which `/queue` is deleted. Its counter takes long to restore.
fn deleted_queue() -> Site {
    let site = Site::with_counter(MADE.cast_signed(), &[MADE - 1]);
    site.cli("deleteall /queue");
    site
}

/// The options for a restore that saves its state in `dir`.
fn apply(dir: &Path, login: &str) -> String {
    format!("--apply --save-dir {} {login}", quoted_path(dir))
}

/// Kills a restore of `/queue` after its first write.
fn interrupt(source: &Path, target: &Site, options: &str) {
    let mut command = restore_command(source, "/queue", target.server.address, options);
    let mut client = connect(&[target.server.address]);
    let _killed = Process::spawn(command.stdout(Stdio::null()));
    wait_until("the directory exists", || get(&mut client, "/queue").is_some());
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// The options that finish the interrupted restore, according to the refusal of a run that has only `options`.
fn resuming(source: &Path, target: &Site, options: &str) -> String {
    let refusal = restore_path(source, "/queue", target.server.address, options);
    let (_, advice) = refusal.expect_exit(1).split_once("was interrupted; pass ").expect("it names the remedy");
    format!("{options} {}", advice.split_once(" to finish it").unwrap().0)
}

#[track_caller]
fn assert_finished(run: Run, target: &mut Site) {
    let finished = run.expect_success();
    assert!(finished.contains("The restore advances 1 counter"), "{finished}");
    // The client sends no pings, and the restores may have outlasted its session.
    target.client = connect(&[target.server.address]);
    assert_eq!(children(&mut target.client, "/queue").unwrap(), ["n-0000099999"]);
    assert!((MADE..MADE + 10_000).contains(&target.push("/queue")));
}

/// Regression: the second run took the work of the first for the latest state, and had nothing to restore.
#[test]
fn the_same_command_neither_skips_the_restore_nor_begins_it_again() {
    for login in ["", "--auth operator:x"] {
        let mut site = deleted_queue();
        let [saved, elsewhere] = [temp_dir(), temp_dir()];
        let options = apply(saved.path(), login);
        interrupt(site.dir.path(), &site, &options);

        // On another member, the saved state is missing.
        let refused = site.restore("/queue", &apply(elsewhere.path(), login));
        refused.expect_message(1, "to finish an interrupted restore, pass --zxid 0x");

        let resuming = resuming(site.dir.path(), &site, &options);
        assert_finished(site.restore("/queue", &resuming), &mut site);
        assert!(entries(saved.path()).is_empty());

        site.cli(&format!("delete {}", entry("/queue", MADE - 1)));
        site.restore("/queue", &options).expect_message(1, "was deleted and created again");
        assert_eq!(get(&mut site.client, &entry("/queue", MADE - 1)), None);
    }
}

#[test]
fn a_state_with_temporary_acls_is_not_restored() {
    let mut site = deleted_queue();
    let saved = temp_dir();
    let options = apply(saved.path(), "--auth operator:x");
    interrupt(site.dir.path(), &site, &options);

    let point = site.now();
    let elsewhere = temp_dir();
    let refused = site.restore("/queue", &format!("{} {point}", apply(elsewhere.path(), "--auth operator:x")));
    refused.expect_message(1, "temporary ACLs of an interrupted restore");
}

/// Regression: the writes of the restore made the server purge the state, so the restore could never be finished.
#[test]
fn the_restore_is_finished_although_the_server_has_lost_the_state() {
    let Site { client, server, dir } = deleted_queue();
    let mut target = Site::start(&[]);
    let saved = temp_dir();
    let options = apply(saved.path(), "");
    interrupt(dir.path(), &target, &options);
    assert_eq!(fs::metadata(&entries(saved.path())[0]).unwrap().permissions().mode() & 0o777, 0o700);

    drop((client, server));
    fs::remove_dir_all(dir.path()).unwrap();
    fs::create_dir(dir.path()).unwrap();
    let emptied = Site::start_in(dir, &[]);
    let options = resuming(emptied.dir.path(), &target, &options);

    // A rehearsal on another ensemble keeps the state.
    let rehearsal = restore_path(emptied.dir.path(), "/queue", emptied.server.address, &options);
    assert!(rehearsal.code == Some(0) && rehearsal.err.contains("is kept for the restore into"), "{rehearsal:?}");

    assert_finished(restore_path(emptied.dir.path(), "/queue", target.server.address, &options), &mut target);
    assert!(entries(saved.path()).is_empty());
}

#[test]
fn a_saved_state_is_neither_forgotten_nor_the_default_after_another_deletion() {
    let mut site = deleted_queue();
    let saved = temp_dir();
    let options = apply(saved.path(), "");
    interrupt(site.dir.path(), &site, &options);

    let point = site.now();
    site.restore("/queue", &format!("{options} {point}")).expect_message(1, "was interrupted; pass --zxid");

    site.cli("deleteall /queue");
    site.restore("/queue", &options).expect_message(1, "was interrupted; pass --zxid");
}

/// Regression: a run that continued from the saved state ignored the log, and handed out its numbers again.
#[test]
fn a_saved_state_does_not_hide_later_sequence_numbers() {
    let mut site = deleted_queue();
    let [saved, elsewhere] = [temp_dir(), temp_dir()];
    let options = apply(saved.path(), "");
    interrupt(site.dir.path(), &site, &options);
    let resuming = resuming(site.dir.path(), &site, &options);

    // Another run finishes the restore, and the application goes on.
    let (_, point) = resuming.split_once("--zxid").unwrap();
    site.restore("/queue", &format!("{} --zxid {point}", apply(elsewhere.path(), ""))).expect_success();
    let used = (0..5).map(|_| site.push("/queue")).max().unwrap();
    site.cli("deleteall /queue");

    site.restore("/queue", &resuming).expect_success();
    assert!(site.push("/queue") > used);
}

#[test]
fn nothing_is_written_unless_the_state_can_be_saved() {
    let mut site = deleted_queue();
    let missing = temp_dir().path().join("missing");
    site.restore("/queue", &apply(&missing, "")).expect_message(1, "cannot be saved");
    site.restore("/queue", &apply(site.dir.path(), "")).expect_message(2, "must not be modified");
    assert_eq!(get(&mut site.client, "/queue"), None);
}
