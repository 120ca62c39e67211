//! Tests `corral-tool ensemble add`, `remove` and `replace` with Corral servers.
//!
//! **Not here**: what the other tools do with a history that has reconfigurations ([`crate::reconfigured`]).

use corral_testkit::local_ensemble::{Kind, LocalEnsemble};
use corral_testkit::member_changes::{self, assert_has};

#[test]
fn an_ensemble_grows_and_shrinks_while_a_client_writes() {
    member_changes::an_ensemble_grows_and_shrinks_while_a_client_writes(Kind::Corral);
}

#[test]
fn no_change_loses_the_quorum() {
    member_changes::no_change_loses_the_quorum(Kind::Corral);
}

#[test]
fn members_on_other_hosts_are_replaced() {
    member_changes::members_on_other_hosts_are_replaced(Kind::Corral);
}

/// The files are those of the first release, which have no superuser and no client ports in the lines of members.
#[test]
fn an_ensemble_without_reconfiguration_keeps_working() {
    let ensemble = LocalEnsemble::new(Kind::Corral);
    let write = |more: &str| {
        let lines = (1..=3).map(|id| format!("server.{}", ensemble.line(&id.to_string(), id)));
        let lines: String = lines.map(|line| format!("{}\n", line.split(":participant").next().unwrap())).collect();
        for id in 1..=3 {
            let own = ensemble.dir.join(id.to_string());
            let port = ensemble.address(id).port();
            let text = format!(
                "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\n\
                 4lw.commands.whitelist=*\nadmin.serverPort={}\n{lines}{more}",
                own.display(),
                port + 3000
            );
            std::fs::write(own.join("zoo.cfg"), text).unwrap();
        }
    };
    for id in ["1", "2", "3"] {
        std::fs::create_dir_all(ensemble.dir.join(id)).unwrap();
        std::fs::write(ensemble.dir.join(id).join("myid"), id).unwrap();
        std::fs::write(ensemble.dir.join(id).join("initialize"), "").unwrap();
    }
    write("");
    ensemble.tool(&["start"]).unwrap();
    assert_has(&ensemble.tool(&["add"]).unwrap_err(), "reconfiguration is disabled; add reconfigEnabled=true");
    assert!(!ensemble.dir.join("4").exists());

    write("reconfigEnabled=true\nDigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=\n");
    ensemble.tool(&["roll", "--no-spread"]).unwrap();
    assert_has(&ensemble.tool(&["add"]).unwrap_err(), "with --auth");
    assert_has(&ensemble.tool(&["add", "--auth", "super:test"]).unwrap(), "has voters 1, 2, 3, 4\n");
}
