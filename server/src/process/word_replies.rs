//! The thread that writes the replies to four-letter words. A line for each of 100,000 connections, or a sum over a million
//! watches, takes too long for a thread that serves.
//!
//! **Invariants**: a connection has at most one word here, and the word of a closed one is skipped; health checks do not wait
//! behind long replies.
//!
//! **Not here**: the text ([`crate::admin::words`]), and the wait for the reports of the cores ([`super::conns`]).

use super::{Shared, spawn};
use crate::admin::report::{Extra, ServerReport};
use crate::admin::words;
use crate::stages::side_work::SideWork;
use crossbeam::channel::{Receiver, Sender, unbounded};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

/// Words whose reply is a few lines, whatever the server holds. The core answers them itself.
const HEALTH_CHECKS: [&str; 3] = ["ruok", "isro", "srvr"];

/// A reply that may not be written yet. Dropping it takes the word back.
pub(super) struct WordReply(Arc<Question>);

struct Question {
    word: &'static str,
    core: usize,
    /// Until the thread takes it.
    report: Mutex<Option<ServerReport>>,
    text: Mutex<Option<String>>,
}

impl WordReply {
    /// Begins the reply from the newest reports. `core` is woken when it is ready.
    pub(super) fn begin(shared: &Shared, core: usize, word: &'static str) -> WordReply {
        let report = Mutex::new(Some(shared.report()));
        let question = Arc::new(Question { word, core, report, text: Mutex::default() });
        if HEALTH_CHECKS.contains(&word) {
            question.answer(shared);
        } else {
            shared.word_replies.send(Some(Arc::downgrade(&question)));
        }
        WordReply(question)
    }

    pub(super) fn is_ready(&self) -> bool {
        self.0.text.lock().is_some()
    }

    /// The text, once it is ready.
    pub(super) fn take(&self) -> Option<String> {
        self.0.text.lock().take()
    }
}

impl Question {
    fn answer(&self, shared: &Shared) {
        let report = self.report.lock().take().expect("a word is answered once");
        let text = words::answer(self.word, &shared.facts, &report);
        *self.text.lock() = Some(text);
    }
}

/// The way to the thread.
pub(super) struct WordReplies {
    /// `None` ends the thread.
    questions: Sender<Option<Weak<Question>>>,
    waiting: Receiver<Option<Weak<Question>>>,
}

impl WordReplies {
    pub(super) fn new() -> WordReplies {
        let (questions, waiting) = unbounded();
        WordReplies { questions, waiting }
    }

    pub(super) fn start_thread(shared: Arc<Shared>) -> Result<JoinHandle<()>, String> {
        spawn("words", move || {
            while let Ok(Some(question)) = shared.word_replies.waiting.recv() {
                let Some(question) = question.upgrade() else { continue };
                // With few processors, it may still be in the way of a write.
                match Extra::of(question.word) {
                    [] => question.answer(&shared),
                    _ => shared.side_activity.note(SideWork::LongReply, || question.answer(&shared)),
                }
                shared.cores[question.core].wake_up.wake();
            }
        })
    }

    /// Ends the thread after the words that wait.
    pub(super) fn stop(&self) {
        self.send(None);
    }

    fn send(&self, question: Option<Weak<Question>>) {
        // The other end is here, too.
        let _ = self.questions.send(question);
    }
}
