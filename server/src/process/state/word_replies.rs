//! The threads that build the replies to four-letter words. A line for each of 100,000 connections, or a sum over a
//! million watches, would take too long on a core thread.
//!
//! **Invariants**: a connection has at most one command queued here, and that of a closed connection is skipped. A
//! command queries the cores only when it reaches the front of the queue, so one listing is built at a time. Health
//! checks and metrics do not wait behind listings.
//!
//! **Not here**: the text ([`crate::admin::words`]), and collecting metrics from the cores ([`super::reports`]).

use super::ServerState;
use super::reports::Wanted;
use crate::admin::report::Extra;
use crate::admin::words;
use crate::os::spawn;
use crate::stages::background_work::BackgroundWork;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

/// Words whose reply is a few lines, whatever the server holds. The core answers them itself.
const SHORT: [&str; 5] = ["ruok", "isro", "srvr", "crst", "srst"];

/// A reply that may not be written yet. Dropping it takes the word back.
pub(crate) enum WordReply {
    Short(&'static str, Wanted),
    Queued(Arc<WordRequest>),
}

pub(crate) struct WordRequest {
    word: &'static str,
    core: usize,
    text: Mutex<Option<String>>,
}

impl WordReply {
    /// Begins the reply. `core` is woken when it is ready.
    pub(crate) fn begin(shared: &ServerState, core: usize, word: &'static str) -> WordReply {
        if SHORT.contains(&word) {
            return WordReply::Short(word, shared.want_reports_on(core, Extra::of(word)));
        }

        let request = Arc::new(WordRequest { word, core, text: Mutex::default() });
        let lane = if Extra::of(word).iter().any(|extra| extra.is_list()) { Lane::Lists } else { Lane::Metrics };
        shared.word_queues[lane as usize].push(&request);
        WordReply::Queued(request)
    }

    pub(crate) fn is_ready(&self, shared: &ServerState) -> bool {
        match self {
            WordReply::Short(_, wanted) => shared.reported(wanted),
            WordReply::Queued(request) => request.text.lock().is_some(),
        }
    }

    /// The text, once it is ready.
    pub(crate) fn take(&self, shared: &ServerState) -> Option<String> {
        match self {
            WordReply::Short(word, wanted) => {
                shared.reported(wanted).then(|| words::answer(word, &shared.info(), &shared.report(wanted)))
            }
            WordReply::Queued(request) => request.text.lock().take(),
        }
    }
}

/// Each has a queue and a thread.
#[derive(Clone, Copy)]
pub(crate) enum Lane {
    Metrics,
    Lists,
}

impl Lane {
    pub(crate) const ALL: [Lane; 2] = [Lane::Metrics, Lane::Lists];

    pub(crate) fn start_thread(self, shared: Arc<ServerState>) -> Result<JoinHandle<()>, String> {
        let name = match self {
            Lane::Metrics => "words",
            Lane::Lists => "lists",
        };

        spawn(name, move || {
            while let Some(request) = shared.word_queues[self as usize].next(&shared) {
                let Some(report) = shared.wait_for_report(Extra::of(request.word)) else { return };
                let answer = || words::answer(request.word, &shared.info(), &report);
                let text = match self {
                    Lane::Metrics => answer(),
                    // With few processors, it may still be in the way of a write.
                    Lane::Lists => shared.background_activity.track(BackgroundWork::LongReply, answer),
                };
                *request.text.lock() = Some(text);
                shared.cores[request.core].wake_up.wake();
            }
        })
    }
}

/// The words that wait for one thread.
#[derive(Default)]
pub(crate) struct WordQueue {
    waiting: Mutex<VecDeque<Weak<WordRequest>>>,
    changed: Condvar,
}

impl WordQueue {
    fn push(&self, request: &Arc<WordRequest>) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|earlier| earlier.strong_count() > 0);
        waiting.push_back(Arc::downgrade(request));
        self.changed.notify_one();
    }

    /// Waits for the next word. `None` if the server stops.
    fn next(&self, shared: &ServerState) -> Option<Arc<WordRequest>> {
        let mut waiting = self.waiting.lock();
        loop {
            self.changed.wait_while(&mut waiting, |waiting| waiting.is_empty() && !shared.stopping());
            if let Some(request) = waiting.pop_front()?.upgrade() {
                return Some(request);
            }
        }
    }

    /// Lets the thread see that the server stops.
    pub(crate) fn wake(&self) {
        let _waiting = self.waiting.lock();
        self.changed.notify_one();
    }
}
