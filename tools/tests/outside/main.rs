//! The tools with things that a machine may lack: Apache's servers and shell, a terminal, the other programs of this
//! workspace. What is missing is ignored. `.ci/run` installs everything.

#[path = "../common/mod.rs"]
mod common;
#[path = "../../../server/tests/common/http.rs"]
mod http;
#[path = "../../../server/tests/common/kdc.rs"]
mod kdc;
#[path = "../../../server/tests/common/own_certificate.rs"]
mod own_certificate;
#[path = "../../../server/tests/common/trials.rs"]
mod trials;

mod apache;
mod docs;
mod ensemble;
mod members;
mod packages;
mod reconfigured;
mod released_names;
mod roll;
mod shell;

use std::process::ExitCode;
use std::time::Duration;
use trials::run;

/// Upper bound for a single wait.
const WAIT_MAX: Duration = Duration::from_secs(30);

fn main() -> ExitCode {
    let modules = [
        ("apache", apache::tests()),
        ("docs", docs::tests()),
        ("packages", packages::tests()),
        ("shell", shell::tests()),
        ("released_names", released_names::tests(docs::missing_program().as_ref())),
        ("ensemble", ensemble::tests()),
        ("members", members::tests()),
        ("reconfigured", reconfigured::tests()),
        ("roll", roll::tests()),
    ];
    run(None, modules)
}
