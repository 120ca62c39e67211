//! Runs `program.rs`, which uses the libraries as they were released. Cargo builds it as an example, but only if no
//! target is named.

use corral_testkit::{built, succeed, temp_dir};
use std::process::Command;

#[test]
fn a_program_written_against_the_libraries_still_works() {
    let dir = temp_dir();
    assert_eq!(succeed(Command::new(built("examples/released_program")).arg(dir.path())), "released program: ok\n");
}
