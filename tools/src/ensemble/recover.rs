//! `corral-tool ensemble recover`: goes on with the survivors of an ensemble that has lost its quorum for good.
//!
//! **Invariant**: nothing is changed before the plan is printed, or on a server that would not start with its data.
//!
//! **Not here**: the changes, and why they are safe ([`corral_server::storage::survivors`]).

use crate::failure::Failure;
use crate::prediction::{Depth, Server};
use crate::time::format_ms;
use corral_engine::txnlog::recover_after;
use corral_proto::{ServerId, Zxid};
use corral_server::config::{self, Config, Defaults};
use corral_server::storage::survivors::Recovery;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    /// The configuration file of this survivor, which must be stopped
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// The ids of all surviving servers, voters or observers. Run the command with the same list on each of them
    #[arg(long, value_name = "ID,…", value_delimiter = ',', required = true)]
    survivors: Vec<u32>,
    /// Make the changes. Otherwise only the plan is printed
    #[arg(long)]
    apply: bool,
}

pub(super) fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let loaded = config::load(Some(&options.config), &[], &Defaults { cores: 1 });
    let (config, _) = loaded.map_err(|error| Failure::Usage(error.to_string()))?;
    let survivors = BTreeSet::from_iter(options.survivors.iter().map(|id| ServerId((*id).into())));
    let recovery = Recovery::plan(&config, &options.config, &survivors).map_err(Failure::of_argument)?;
    let (last, time_ms) = end_of_history(&config)?;

    let ids = |ids: &BTreeSet<ServerId>| Vec::from_iter(ids.iter().map(ServerId::to_string)).join(", ");
    let time = time_ms.map_or(String::new(), |time_ms| format!(" of {}", format_ms(time_ms)));
    writeln!(out, "The new voters:")?;
    for line in recovery.members.lines() {
        writeln!(out, "  {line}")?;
    }
    writeln!(out, "Dropped members: {}.", ids(&recovery.dropped))?;
    writeln!(
        out,
        "This server's history ends with transaction {last}{time}, in epoch {}. The survivor with the latest history \
         will lead. All later writes are lost, even if clients were told that they had succeeded.",
        recovery.epoch
    )?;

    if !options.apply {
        return Ok(writeln!(out, "Nothing was changed. Add --apply to make these servers the voters.")?);
    }
    out.flush()?;
    let interrupted = |error| Failure::Failed(format!("{error}; then repeat this command before you start the server"));
    let kept = recovery.apply(last).map_err(interrupted)?;
    writeln!(
        out,
        "{} now lists these voters. The replaced files are in {}.",
        options.config.display(),
        kept.display()
    )?;
    writeln!(
        out,
        "Run this command on all survivors ({}), and then start them all. Keep the dropped members stopped, because \
         they can elect a leader of their own. They need empty directories to join again.",
        ids(&survivors)
    )?;
    Ok(())
}

/// The last transaction that the server would recover, and its time if that is still in the log.
fn end_of_history(config: &Config) -> Result<(Zxid, Option<i64>), Failure> {
    let server = Server::locate(&config.data_dir, Some(&config.log_dir))?;
    let prediction = server.predict(Depth::Checksums)?;
    let Some(start) = prediction.start() else {
        return Err(Failure::Failed(format!("{prediction}; leave this server out of --survivors")));
    };
    if start.is_adopted {
        return Ok((start.base, None));
    }

    let mut time_ms = None;
    let recovered = recover_after(&server.files.log, start.base, |record| time_ms = Some(record.entry.header.time_ms))?;
    Ok((recovered.last, time_ms))
}
