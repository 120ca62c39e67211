//! Looks up host names without blocking the caller. Each lookup has its own thread, and the result comes back
//! through a queue.
//!
//! A resolver that does not answer needs 5 s or more to time out. An election must not wait for that.
//!
//! **Invariant**: each key has at most one lookup in progress.

#![expect(clippy::disallowed_methods, reason = "this is where the threads are made")]

use crossbeam::channel::{Receiver, Sender, unbounded};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

/// The result of a lookup, or the reason why there is none in one line.
pub(crate) type Found<T> = Result<T, String>;

/// Lookups in progress. Each caller has its own key.
pub(crate) struct Resolver<K, T> {
    wake: Arc<dyn Fn() + Send + Sync>,
    in_progress: BTreeSet<K>,
    outbox: Sender<(K, Found<T>)>,
    found: Receiver<(K, Found<T>)>,
}

impl<K: Copy + Ord + Send + 'static, T: Send + 'static> Resolver<K, T> {
    /// `wake` is called after each result.
    pub(crate) fn new(wake: Arc<dyn Fn() + Send + Sync>) -> Resolver<K, T> {
        // The number of keys bounds this queue, because each key has at most one lookup.
        let (outbox, found) = unbounded();
        Resolver { wake, in_progress: BTreeSet::new(), outbox, found }
    }

    /// Starts a `lookup` of `host`, unless this key already has one.
    pub(crate) fn resolve(
        &mut self,
        key: K,
        host: &str,
        lookup: impl FnOnce() -> io::Result<Option<T>> + Send + 'static,
    ) {
        if !self.in_progress.insert(key) {
            return;
        }

        let host = host.to_owned();
        let outbox = self.outbox.clone();
        let wake = self.wake.clone();
        let body = move || {
            let found = match lookup() {
                Ok(Some(found)) => Ok(found),
                Ok(None) => Err(format!("{host}: the name has no address")),
                Err(error) => Err(format!("{host}: {error}")),
            };
            if outbox.send((key, found)).is_ok() {
                wake();
            }
        };

        if let Err(error) = std::thread::Builder::new().name("resolve".to_owned()).spawn(body) {
            let _ = self.outbox.send((key, Err(format!("cannot start a thread: {error}"))));
        }
    }

    pub(crate) fn has_found(&self) -> bool {
        !self.found.is_empty()
    }

    pub(crate) fn next(&mut self) -> Option<(K, Found<T>)> {
        let (key, found) = self.found.try_recv().ok()?;
        self.in_progress.remove(&key);
        Some((key, found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crossbeam::channel::bounded;
    use std::net::SocketAddr;

    /// Regression: the lookup of one member's name hung, and votes to all others waited.
    #[test]
    fn a_hanging_lookup_does_not_delay_others() {
        let (go, gate) = bounded::<()>(0);
        let (woken, wakes) = unbounded();
        let lookup = |port: u16| {
            let gate = gate.clone();
            move || {
                if port == 1 {
                    let _ = gate.recv();
                }
                Ok(Some(SocketAddr::from(([127, 0, 0, 1], port))))
            }
        };
        let mut resolver = Resolver::new(Arc::new(move || woken.send(()).unwrap_or(())));
        resolver.resolve(1, "hangs", lookup(1));
        resolver.resolve(1, "hangs", lookup(1));
        resolver.resolve(2, "answers", lookup(2));
        wakes.recv().unwrap();
        assert_eq!(resolver.next().map(|(key, found)| (key, found.unwrap().port())), Some((2, 2)));
        assert!(resolver.next().is_none());
        drop(go);
        wakes.recv().unwrap();
        assert_eq!(resolver.next().map(|(key, _)| key), Some(1));
        resolver.resolve(1, "nobody", lookup(3));
        wakes.recv().unwrap();
        assert_eq!(resolver.next().map(|(key, found)| (key, found.unwrap().port())), Some((1, 3)));
    }
}
