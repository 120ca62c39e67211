//! Checks that the server and the tools give others no access to what they create, whatever the umask.

use corral_testkit::output::run;
use corral_testkit::{Server, built, command, temp_dir};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

fn without_umask(program: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", "umask 0 && exec \"$0\" \"$@\""]).arg(program.get_program()).args(program.get_args());
    shell.stdout(Stdio::piped());
    shell
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

fn assert_only_for_the_group(dir: &Path) {
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        assert_eq!(mode(&path), if path.is_dir() { 0o770 } else { 0o660 }, "{}", path.display());
        if path.is_dir() {
            assert_only_for_the_group(&path);
        }
    }
}

#[test]
fn new_files_have_no_permissions_for_others() {
    let dir = temp_dir();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    Server::run(without_umask(&command(&dir.path().join("data"), &[]))).kill();

    for line in ["backup data a", "restore a b", "export data c", "import c d", "log repair data --to e"] {
        let mut tool = without_umask(Command::new(built("corral-tool")).args(line.split(' ')));
        run(tool.current_dir(dir.path())).expect_success();
    }
    assert_only_for_the_group(dir.path());
    assert_eq!(mode(dir.path()), 0o755);
}
