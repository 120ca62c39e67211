//! The load threads of a run, from their connections to their counters.
//!
//! **Invariant**: no thread outlives the [`WorkerPool`]'s run: without a start signal, or after an interrupt, each
//! ends by itself.
//!
//! **Not here**: what a thread does ([`super::worker`]), when the load starts (`load::run::Run` in the program).

#![expect(clippy::disallowed_methods, reason = "the load threads are made here")]

use super::intervals::Window;
use super::measure::Tally;
use super::worker::{self, Job, WorkerError};
use std::ops::Range;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, JoinHandle};

#[derive(Debug)]
pub struct WorkerPool(Vec<LoadThread>);

#[derive(Debug)]
struct LoadThread {
    handle: JoinHandle<Result<Tally, WorkerError>>,
    start: Sender<Window>,
}

pub fn share(clients: &Range<usize>, nth: usize, parts: usize) -> Range<usize> {
    let border = |nth: usize| clients.start + nth * clients.len() / parts;
    border(nth)..border(nth + 1)
}

impl WorkerPool {
    /// Divides the clients of `job` among `threads` threads. Returns when all of them are connected.
    pub fn connect(job: Job, threads: usize) -> Result<WorkerPool, String> {
        let (ready_sender, ready) = mpsc::channel();
        let mut load_threads = Vec::new();
        for thread in 0..threads {
            let job = Job { clients: share(&job.clients, thread, threads), ..job.clone() };
            let (start, started): (_, Receiver<Window>) = mpsc::channel();
            let ready_sender = ready_sender.clone();
            let handle = thread::Builder::new()
                .name(format!("load-{thread}"))
                .spawn(move || worker::run(&job, &ready_sender, &started))
                .map_err(|error| format!("cannot start a thread: {error}"))?;
            load_threads.push(LoadThread { handle, start });
        }

        // The threads have their own copies. The channels end with the last of them.
        drop(ready_sender);
        drop(job);

        for result in ready.iter().take(threads) {
            // An error returns here and drops the start channels, which calls off the other threads.
            result.map_err(|error| error.to_string())?;
        }
        Ok(WorkerPool(load_threads))
    }

    pub fn start(&self, window: Window) {
        for load_thread in &self.0 {
            // If a thread has ended, `join` returns its error.
            let _ = load_thread.start.send(window);
        }
    }

    /// Waits for the threads and adds up their counters in `tally`.
    pub fn join(self, tally: &mut Tally) -> Result<(), String> {
        for load_thread in self.0 {
            let counted = load_thread.handle.join().map_err(|_| "a load thread panicked".to_owned())?;
            tally.add(&counted.map_err(|error| error.to_string())?);
        }
        Ok(())
    }
}
