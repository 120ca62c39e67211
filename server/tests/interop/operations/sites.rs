//! The site with all three voters is lost, and the three observers of the second site take over. Only they
//! have clients, so no acknowledged write may be lost.

use super::trial::{OBSERVATION, Outcome, Trial};
use corral_testkit::ensemble::{Ensemble, Implementation};
use corral_testkit::{built, eventually, poll, succeed};
use std::process::Command;

const FIRST_SITE: [usize; 3] = [1, 2, 3];
const SECOND_SITE: [usize; 3] = [4, 5, 6];

pub(super) fn fail_over(implementation: Implementation, settings: &str) -> Outcome {
    on_second_site(implementation, settings).finish()
}

/// The old voters start with their old data. Corral's exit, and ZooKeeper's elect a leader of their own. A survivor's
/// old configuration is then put back by mistake, as a configuration management system would do.
pub(super) fn lost_site_returns(implementation: Implementation) -> Outcome {
    let mut trial = on_second_site(implementation, "");
    let survivor = trial.leader_last()[0];
    for id in FIRST_SITE {
        trial.start(id);
    }
    for id in FIRST_SITE {
        if trial.is_corral() {
            eventually("the old voter exits", || trial.ensemble.try_wait(id));
        } else {
            trial.ensemble.await_serving(id);
        }
    }

    trial.take_down(survivor);
    trial.ensemble.unset(survivor, &["server."]);
    let config = std::fs::read_to_string(trial.ensemble.config(1)).unwrap();
    trial
        .ensemble
        .set_for_member(survivor, &Vec::from_iter(config.lines().filter(|it| it.starts_with("server."))).join("\n"));
    trial.start(survivor);
    let has_joined = poll(OBSERVATION, || trial.ensemble.mode(survivor)).is_some();
    assert!(!has_joined || !trial.is_corral(), "a survivor has followed the old voters");

    for id in trial.ensemble.running().into_iter().filter(|id| *id == survivor || FIRST_SITE.contains(id)) {
        trial.kill(id);
    }
    trial.set_voters(survivor, &SECOND_SITE);
    trial.join(survivor);
    trial.finish()
}

fn on_second_site(implementation: Implementation, settings: &str) -> Trial {
    let mut trial = Trial::with_clients_at(implementation, Ensemble::new(6, 3), &SECOND_SITE);
    trial.ensemble.set(settings);
    let all = [FIRST_SITE, SECOND_SITE].concat();
    for &id in &all {
        trial.start(id);
    }
    trial.await_writes_at(&SECOND_SITE);
    for id in all {
        trial.kill(id);
    }

    for id in SECOND_SITE {
        if trial.is_corral() {
            let arguments = ["ensemble", "recover", "--survivors", "4,5,6", "--apply", "--config"];
            succeed(Command::new(built("corral-tool")).args(arguments).arg(trial.ensemble.config(id)));
        } else {
            trial.ensemble.unset(id, &["dynamicConfigFile"]);
            trial.set_voters(id, &SECOND_SITE);
        }
    }
    trial.reset_outages();
    for id in SECOND_SITE {
        trial.start(id);
    }
    trial.await_writes_at(&SECOND_SITE);
    trial
}
