//! Tells a worker how much memory its sockets hold in the kernel.
//!
//! Measuring is a system call. So a socket is measured only if it may hold more than [`SMALL`] bytes: because it is not
//! read although it has data, or because much was written to it. While memory is plentiful, that waits for a periodic
//! sweep, which also notices buffers that have drained.
//!
//! **Invariant**: a socket whose last measurement was above [`SMALL`] is in the next sweep.
//!
//! **Not here**: what follows from the measurements ([`corral_machine::clients::worker`]).

use super::sockets::Socket;
use corral_engine::disk::socket_buffers;
use corral_machine::clients::worker::{SMALL, Worker};
use corral_machine::memory::Account;
use std::time::Duration;

/// A socket is measured at once when this many bytes were written to it.
const WRITTEN_MAX: usize = 64 << 10;
/// While unread requests take too much memory, the receive buffers that are larger are cut to this size for good.
const RECEIVE_BUFFER_BYTES: usize = 128 << 10;
/// What TLS holds in user space for a connection whose socket is backed up.
const TLS_BYTES: usize = 32 << 10;
/// The time between two sweeps grows with their sockets, so that they take at most 1 % of the core. They are ten times
/// as frequent while memory is tight.
const SWEEP_MIN: Duration = Duration::from_millis(20);
const SWEEP_PER_SOCKET: Duration = Duration::from_micros(100);

#[derive(Default)]
pub(super) struct KernelMemory {
    /// The slots for the next sweep. Some may have been closed since.
    due: Vec<u32>,
    swept_at: Duration,
}

fn is_short(worker: &Worker) -> bool {
    worker.is_tight(Account::Buffers) || worker.is_tight(Account::Unread)
}

impl KernelMemory {
    /// The socket has data that is not read for now, or may have had some.
    pub(super) fn on_unread(&mut self, worker: &mut Worker, socket: &mut Socket, slot: u32) {
        if is_short(worker) { self.measure(worker, socket, slot) } else { self.schedule(socket, slot) }
    }

    #[inline]
    pub(super) fn on_written(&mut self, worker: &mut Worker, socket: &mut Socket, slot: u32, bytes: usize) {
        socket.unmeasured += bytes;
        if socket.unmeasured >= WRITTEN_MAX {
            self.measure(worker, socket, slot);
        } else if socket.unmeasured > SMALL {
            self.on_unread(worker, socket, slot);
        }
    }

    /// Returns true if the kernel has yet to send more than a little.
    pub(super) fn has_unsent(&mut self, worker: &mut Worker, socket: &mut Socket, slot: u32) -> bool {
        if socket.is_due {
            self.measure(worker, socket, slot);
        }
        worker.socket_usage(slot).unsent > SMALL
    }

    fn schedule(&mut self, socket: &mut Socket, slot: u32) {
        if !std::mem::replace(&mut socket.is_due, true) {
            self.due.push(slot);
        }
    }

    pub(super) fn measure(&mut self, worker: &mut Worker, socket: &mut Socket, slot: u32) {
        let (unread, unsent) = socket_buffers::measure(socket.stream.socket());
        if unread > 2 * RECEIVE_BUFFER_BYTES && worker.is_tight(Account::Unread) {
            // The kernel doubles the value, and stops tuning it.
            let _ = socket2::SockRef::from(socket.stream.socket()).set_recv_buffer_size(RECEIVE_BUFFER_BYTES / 2);
        }

        let is_backed_up = unread + unsent > SMALL;
        let tls = if is_backed_up && socket.stream.is_secure() { TLS_BYTES } else { 0 };
        let written = std::mem::take(&mut socket.unmeasured);
        worker.update_socket(slot, |usage| {
            usage.unread = if is_backed_up { unread + tls } else { 0 };
            usage.unsent = if is_backed_up { unsent } else { 0 };
            usage.transferred += written as u64;
        });
        if is_backed_up {
            self.schedule(socket, slot);
        }
    }

    /// When the next sweep is due.
    pub(super) fn deadline(&self, worker: &Worker) -> Option<Duration> {
        let interval =
            || (SWEEP_MIN + SWEEP_PER_SOCKET * self.due.len() as u32) / if is_short(worker) { 10 } else { 1 };
        (!self.due.is_empty()).then(|| self.swept_at + interval())
    }

    /// The slots that the caller must measure now.
    pub(super) fn take_due(&mut self, worker: &Worker, now: Duration) -> Vec<u32> {
        if self.deadline(worker).is_none_or(|at| now < at) {
            return Vec::new();
        }
        self.swept_at = now;
        std::mem::take(&mut self.due)
    }
}
