//! Determines whether the operator lets a member count although it is empty or has gone back in time
//! (`db.autocreate`, or the file `initialize`).
//!
//! **Not here**: the effect on its vote ([`corral_zab::election`]).

use crate::config::Config;
use corral_engine::history::History;
use corral_engine::history::epochs::Epochs;
use corral_zab::election::BootstrapPolicy;

/// Reads the settings, and the file `initialize`, which is deleted when a leader synchronizes this member.
pub(crate) fn bootstrap_policy(config: &Config, history: &History, epochs: &Epochs) -> BootstrapPolicy {
    if history.initialize_files().next().is_some() {
        return BootstrapPolicy::IsNew;
    }

    match config.db_autocreate {
        Some(true) => BootstrapPolicy::IsNew,
        Some(false) if epochs.current() == 0 && !epochs.is_founding() => {
            tracing::warn!(
                "this server has no data, and db.autocreate is false: it does not vote until a leader has \
                 synchronized it. If the whole ensemble is new, create {} and start the server again",
                config.data_dir.join("initialize").display()
            );
            BootstrapPolicy::MayHaveLostData
        }
        _ => BootstrapPolicy::Unknown,
    }
}
