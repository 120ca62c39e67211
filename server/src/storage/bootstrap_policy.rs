//! Determines whether the operator lets a member that no leader has synchronized yet count for a quorum. The file
//! `initialize` does that for an empty, restored or copied server, and `db.autocreate` only for an empty one.
//!
//! **Not here**: the effect on its vote ([`corral_zab::election`]).

use crate::config::Config;
use corral_engine::history::epochs::Epochs;
use corral_proto::{ServerId, Zxid};
use corral_zab::election::BootstrapPolicy;
use corral_zab::roster::Credentials;
use std::fs;

/// Reads the settings, and the file `initialize`. As with Apache, the file is deleted once a leader has synchronized
/// this server, whose log ends with `last`.
pub(crate) fn bootstrap_policy(config: &Config, epochs: &Epochs, me: ServerId, last: Zxid) -> BootstrapPolicy {
    // Apache's servers look for the file in `dataLogDir`.
    let files = [&config.data_dir, &config.log_dir].map(|dir| dir.join("initialize"));
    let is_declared = files.iter().any(|file| file.exists());
    if epochs.current() > 0 {
        if is_declared && Credentials::load(0, epochs).is_joining(me, (epochs.current(), last)) {
            return BootstrapPolicy::IsNew;
        }
        files.iter().for_each(|file| _ = fs::remove_file(file));
        return BootstrapPolicy::Unknown;
    }
    match config.db_autocreate {
        _ if is_declared => BootstrapPolicy::IsNew,
        Some(true) => BootstrapPolicy::IsNew,
        None => BootstrapPolicy::Unknown,
        Some(false) => {
            tracing::warn!(
                "this server has no data, and db.autocreate is false: it does not vote until a leader has \
                 synchronized it. If the whole ensemble is new, create {} and start the server again",
                files[0].display()
            );
            BootstrapPolicy::MayHaveLostData
        }
    }
}
