//! Threads that work on the blocks of one snapshot.
//!
//! **Invariant**: each job has its own channel for its result, so the caller decides the order, and its timing changes
//! nothing. The threads end when the pool is dropped.

#![expect(clippy::disallowed_methods, reason = "a simulation gets the same results from these threads in every run")]

use crossbeam::channel::{Receiver, Select, Sender, bounded, unbounded};
use std::io;

pub(super) struct Workers<J, R> {
    dispatch: Sender<(J, Sender<R>)>,
    pub(super) count: usize,
}

impl<J: Send + 'static, R: Send + 'static> Workers<J, R> {
    /// Starts threads that are named `name-N`. Each keeps its own `S` from one job to the next.
    pub(super) fn start<S: Default>(
        name: &str,
        count: usize,
        work: impl Fn(&mut S, J) -> R + Clone + Send + 'static,
    ) -> io::Result<Workers<J, R>> {
        let (dispatch, jobs) = unbounded::<(J, Sender<R>)>();
        for (number, (jobs, work)) in std::iter::repeat_n((jobs, work), count).enumerate() {
            std::thread::Builder::new().name(format!("{name}-{number}")).spawn(move || {
                let mut state = S::default();
                for (job, done) in jobs {
                    let _ = done.send(work(&mut state, job));
                }
            })?;
        }
        Ok(Workers { dispatch, count })
    }

    pub(super) fn submit(&self, job: J) -> Pending<R> {
        let (done, result) = bounded(1);
        self.dispatch.send((job, done)).expect("the workers outlive their pool");
        Pending(result)
    }
}

pub(super) struct Pending<R>(Receiver<R>);

impl<R> Pending<R> {
    pub(super) fn wait_until_ready(&self) {
        let mut select = Select::new();
        select.recv(&self.0);
        select.ready();
    }

    pub(super) fn wait(self) -> R {
        self.0.recv().expect("each job has a result")
    }
}
