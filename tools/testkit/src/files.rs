//! Where the sources, the built programs and the temporary files are, and access to the files of a server.

use corral_engine::Tree;
use corral_engine::disk::files::real;
use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::writer::{SnapshotOptions, take};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The nodes and the sessions of a tree, in an order that does not depend on how it was built.
pub fn contents(tree: &Tree) -> Vec<String> {
    let mut all = vec![format!("{:?}", tree.sessions())];
    tree.walk(0, usize::MAX, |path, image| {
        all.push(format!("{path} {image:?}"));
        true
    });
    all.sort();
    all
}

/// The root of the source tree.
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is in tools/testkit")
}

/// The directory of the profile that this test was built with, such as `target/debug`.
pub fn build_dir() -> PathBuf {
    let test = std::env::current_exe().expect("/proc is mounted");
    test.ancestors().nth(2).expect("a test program is in PROFILE/deps").to_owned()
}

/// The path of a program of this workspace. Cargo builds it together with the integration tests of its own package.
#[track_caller]
pub fn built(program: &str) -> PathBuf {
    let path = build_dir().join(program);
    assert!(path.exists(), "{} is not built; run `cargo test --workspace --no-run`", path.display());
    path
}

/// The path of a file that `.ci/install` creates, given relative to `target/tools` or as an absolute path.
#[track_caller]
pub fn installed(path: &str) -> PathBuf {
    let path = workspace().join("target/tools").join(path);
    assert!(path.exists(), "this test needs {}; run .ci/install", path.display());
    path
}

/// The parent of all temporary files. It is beside the build, because `/tmp` may be in memory.
pub fn temp_root() -> PathBuf {
    let root = build_dir().with_file_name("tmp");
    std::fs::create_dir_all(&root).expect("the build directory is writable");
    root
}

/// A directory that is removed at the end of the test.
pub fn temp_dir() -> tempfile::TempDir {
    tempfile::tempdir_in(temp_root()).expect("the build directory is writable")
}

/// A directory for a few small files, whose path is short and has no spaces. The address of a Unix socket has at most
/// 107 bytes, and Java's flags are split at spaces.
pub fn plain_temp_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").expect("/dev/shm is writable")
}

/// The segments of a server's log, oldest first.
pub fn segments(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = std::fs::read_dir(dir.join("corral-log"))
        .expect("the server made it")
        .map(|entry| entry.expect("the directory is readable").path())
        .filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("log-")))
        .collect();
    paths.sort();
    paths
}

/// Writes a snapshot of `tree` into the data directory of a server, and returns its path.
pub fn write_snapshot(data_dir: &Path, tree: Tree) -> PathBuf {
    let dir = data_dir.join("corral-snapshots");
    let options = SnapshotOptions { files: real(), dir, compression: Compression::None, rate_limit: 0 };
    let taken = take(&options, &tree.into(), 0, &false.into()).expect("the disk has free space");
    taken.expect("it is not cancelled").path
}

/// Returns true if a log file of this server, ours or Apache's, contains these bytes.
pub fn is_logged(dir: &Path, bytes: &[u8]) -> bool {
    let logs = ["corral-log", "version-2"].map(|name| dir.join(name));
    let files = logs.iter().flat_map(|dir| std::fs::read_dir(dir).into_iter().flatten().flatten());
    let mut paths = files
        .map(|file| file.path())
        .filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("log")));
    paths.any(|path| std::fs::read(path).unwrap_or_default().windows(bytes.len()).any(|window| window == bytes))
}

/// Overwrites a part of a file, to simulate corruption.
pub fn overwrite(file: &Path, at: u64, with: &[u8]) {
    let file = std::fs::File::options().write(true).open(file).expect("the file exists");
    file.write_all_at(with, at).expect("the disk has free space");
}
