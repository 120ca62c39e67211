//! Detects a *foreign* member list: one that does not belong to the data beside it, because that was reverted,
//! restored, imported or deleted. Such a list is never used.
//!
//! **Not here**: what counts as data, and which identity it has ([`corral_engine::history`]); the quarantine (`plan`).

use super::layout::DIR;
use corral_engine::history::Inventory;
use corral_engine::history::identity::{self, Identity};
use corral_engine::history::start_plan::Identities;
use corral_engine::mutation::{self, Mutation};
use std::io::{self, ErrorKind};
use std::path::Path;

const EPOCHS: &str = "epochs";

/// The evidence that ties a member list to the data in `dataDir`.
pub(super) struct Ownership {
    has_data: bool,
    has_epochs: bool,
    /// The identities of `dataDir` and of the log. `None` if they are corrupt or contradictory, which prevents a start.
    identities: Option<Identities>,
    /// The identity that is stored with the list. Earlier releases stored none.
    list: Option<Identity>,
}

impl Ownership {
    /// Takes the data's side from the inventory, and reads the identity of the list.
    pub(super) fn read(inventory: &Inventory) -> Ownership {
        Ownership {
            has_data: inventory.data_dir.has_data(),
            has_epochs: inventory.data_dir.names.contains(EPOCHS),
            identities: Identities::of(inventory).ok(),
            list: list_identity(&inventory.data_dir.path),
        }
    }

    /// For checking a configuration whose directories cannot be listed, such as those of another user or machine.
    pub(super) fn without_inventory(data_dir: &Path, read: impl Fn(&Path) -> io::Result<String>) -> Ownership {
        let may_exist = |name| !read(&data_dir.join(name)).is_err_and(|error| error.kind() == ErrorKind::NotFound);

        Ownership {
            has_data: may_exist(identity::FILE),
            has_epochs: may_exist(EPOCHS),
            identities: Identity::read(data_dir).ok().flatten().map(|data| Identities { data: Some(data), log: None }),
            list: list_identity(data_dir),
        }
    }

    pub(super) fn is_foreign(&self) -> bool {
        if mutation::is_on(Mutation::ForeignListsAreUsed) {
            return false;
        }
        if !self.has_data && !self.has_epochs {
            return true;
        }

        match self.identities {
            None => false,
            Some(Identities { data: Some(data), log: _ }) => self.list.is_some_and(|list| list != data),
            // A member that remembers its promises also keeps its ensemble.
            Some(Identities { data: None, log: _ }) if self.has_epochs => false,
            // Snapshots and log may have been copied here from another server.
            Some(Identities { data: None, log }) => log.is_none() || log != self.list,
        }
    }
}

fn list_identity(data_dir: &Path) -> Option<Identity> {
    Identity::read(&data_dir.join(DIR)).ok().flatten()
}
