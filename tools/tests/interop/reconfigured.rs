//! Tests import, export and `migrate` with ensembles whose history has reconfigurations.
//!
//! **Not here**: the changes themselves ([`crate::members`]).

use corral_testkit::local_ensemble::{Kind, LocalEnsemble, tool};
use corral_testkit::output::run;
use corral_testkit::ports::Ports;
use std::process::Command;

#[test]
fn data_and_members_move_to_corral_and_back() {
    let ports = Ports::reserve();
    let observer_master = format!("observerMasterPort={}", ports.last);
    let features = ["localSessionsEnabled=true", "localSessionsUpgradingEnabled=true", "multiAddress.enabled=true"];
    // The launcher passes these as Java flags, and the check requires them in the file.
    let flags = ["preAllocSize=64", "znode.container.checkIntervalMs=2000000000"];
    let settings = features.into_iter().chain(flags).chain([&*observer_master]).flat_map(|setting| ["-o", setting]);
    let options: Vec<&str> = settings.chain(["--servers", "1"]).collect();
    let ensemble = LocalEnsemble::start(Kind::Apache, &options);
    let migrate = |id: u16, more: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_corral-tool"));
        command.args(["migrate", "--config"]).arg(ensemble.dir.join(format!("{id}/zoo.cfg"))).args(more);
        run(&mut command).expect_success()
    };
    // This port is closed, and no other admin server is queried.
    let closed = (ensemble.address(1).port() + 3000).to_string();
    let check = migrate(1, &["--check", &ensemble.address(1).to_string(), "--admin-port", &closed]);
    assert!(check.contains("nothing blocks a migration"), "{check}");
    ensemble.tool(&["add"]).unwrap();
    ensemble.create(2, "/apache");
    let file = migrate(2, &[]);
    assert!(!file.contains("clientPort"), "{file}");
    assert!(file.contains("2 participants"), "{file}");
    assert!(ensemble.exists(1, "/apache"));
    let members = ensemble.config(1);
    ensemble.tool(&["stop"]).unwrap();

    for id in ["1", "2"] {
        let imported = ensemble.exchange_data(id, "import", None).expect_success();
        assert!(imported.contains("the tree has the digest that the server computed"), "{imported}");
    }
    tool(&["start"], &ensemble.dir).unwrap();
    assert_eq!(ensemble.config(2), members);
    assert!(ensemble.exists(2, "/apache"));
    ensemble.tool(&["remove", "1"]).unwrap();
    ensemble.create(2, "/corral");
    let members = ensemble.config(2);
    ensemble.tool(&["stop"]).unwrap();

    ensemble.exchange_data("2", "export --end-sessions", None).expect_success();
    ensemble.tool(&["start"]).unwrap();
    assert_eq!(ensemble.config(2), members);
    assert!(ensemble.exists(2, "/apache"));
    assert!(ensemble.exists(2, "/corral"));
}
