//! Begins the replies to four-letter words, on the core itself or in a [`Lane`].
//!
//! **Not here**: their text ([`crate::admin::words`]).

use super::ServerState;
use super::lanes::{Chunk, Lane, StreamedReply};
use super::leadership;
use super::reports::Wanted;
use crate::admin::listings::Listing;
use crate::admin::report::Extra;
use crate::admin::{commands, words};
use crate::config::FourLetterWords;
use std::net::IpAddr;

/// Words whose reply is a few lines, whatever the server holds. The core answers them itself.
const SHORT: [&str; 5] = ["ruok", "isro", "srvr", "crst", "srst"];

/// A reply that may not be written yet. Dropping it takes the word back.
pub(crate) enum WordReply {
    Short(&'static str, Wanted),
    Streamed(StreamedReply),
}

impl WordReply {
    /// Begins the reply to a word from `remote`. `core` is woken when a part of it is ready.
    pub(crate) fn begin(shared: &ServerState, core: usize, word: &'static str, remote: IpAddr) -> WordReply {
        if SHORT.contains(&word) {
            return WordReply::Short(word, shared.want_reports_on(core, Extra::of(word)));
        }

        let reader = shared.cores[core].wake_up.clone();
        WordReply::Streamed(match Listing::of_word(word) {
            Some(listing) => Lane::of(listing).run(shared, reader, move |shared, out| {
                words::write_listing(listing, &shared.info(), &shared.wait_for_report()?, shared, out)
            }),
            None if word == FourLetterWords::TOP => Lane::Lists.run(shared, reader, |shared, out| {
                out.write_all(commands::top(&*shared.refresh_overview()?).as_bytes())
            }),
            None if FourLetterWords::LEADERSHIP.contains(&word) => {
                Lane::Interventions.run(shared, reader, move |shared, out| {
                    out.write_all(leadership::answer_word(shared, word, remote).as_bytes())
                })
            }
            None => Lane::Metrics.run(shared, reader, move |shared, out| {
                out.write_all(words::answer(word, &shared.info(), &shared.wait_for_report()?).as_bytes())
            }),
        })
    }

    pub(crate) fn is_ready(&self, shared: &ServerState) -> bool {
        match self {
            WordReply::Short(_, wanted) => shared.reported(wanted),
            WordReply::Streamed(reply) => reply.is_ready(),
        }
    }

    /// The next part, if it is ready.
    pub(crate) fn take(&self, shared: &ServerState) -> Option<Chunk> {
        match self {
            WordReply::Short(word, wanted) => shared
                .reported(wanted)
                .then(|| Chunk::Last(words::answer(word, &shared.info(), &shared.report(wanted)).into())),
            WordReply::Streamed(reply) => reply.take(),
        }
    }
}
