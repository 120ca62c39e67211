//! Plans the start from which an export recovers its data.
//!
//! **Invariant**: the server's files are only read.
//!
//! **Not here**: recovering and writing the data ([`crate::conversion::export`]).

use super::plan::{self, DataPlan, Decision};
use crate::config::Config;
use crate::conversion::error::ConversionError;
use crate::conversion::export::{Export, unsynchronized};
use corral_engine::StorageError;
use corral_engine::history::restore::Progress;
use corral_engine::history::{DataLayout, Inventory, StoredHistory};
use corral_proto::ServerId;

impl Export {
    /// Recovers the state as a start of the server would, but accepts no loss. `member` is the server's id, unless it
    /// is a standalone server. Without a `config`, the default settings decide what proves a loss. Fails if the server
    /// would refuse or quarantine its data, or is a member in the middle of a synchronization.
    pub fn read(
        files: &StoredHistory,
        member: Option<ServerId>,
        config: Option<&Config>,
        progress: impl FnMut(Progress<'_>),
        warn: &mut dyn FnMut(&str),
    ) -> Result<Export, ConversionError> {
        if files.needs_resync() {
            return Err(unsynchronized(files));
        }

        // The other settings describe a Corral server, and must not keep its data from going back to ZooKeeper.
        let layout = DataLayout { member, ..files.layout().clone() };
        let mut inventory = Inventory::read_with_log(&layout, &files.log)?;
        if let Some(config) = config {
            config.discount_evidence(&mut inventory);
        }

        let unconverted = || {
            let data_dir = layout.data_dir.display();
            ConversionError::Failed(format!("{data_dir}: a conversion is pending; start the server to complete it"))
        };
        match plan::decide(&inventory, &layout, None).map_err(StorageError::from)? {
            Decision::Start(plan) => match plan.data {
                DataPlan::Recover(plan) => Export::recover(*plan, files, progress, warn),
                DataPlan::Import(_) => Err(unconverted()),
            },
            Decision::Finish(_) => Err(unconverted()),
        }
    }
}
