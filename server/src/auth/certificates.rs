//! The certificates of a running server. Changed files are reloaded within seconds.
//!
//! A dedicated thread polls the files every few seconds, because a disk may hang. It follows symbolic links: Kubernetes
//! updates a secret by pointing a link at another directory.
//!
//! **Invariants**: the key store and the trust store are reloaded together or not at all; files that are unusable, or
//! whose certificate peers would reject, are not applied and are reported until they are corrected; a new revocation
//! list takes effect even then; established connections are not affected.
//!
//! **Not here**: reading the files ([`corral_net::tls`]).

#![expect(clippy::disallowed_methods, reason = "certificates depend on the date")]

use crate::admin::report::CertificateReport;
use crate::config::{Config, client};
use crate::os::spawn;
use corral_net::tls::{ClientAuth, Loaded, PeerOptions, ServerConfig, ServerOptions, Stores, TlsError, date};
use crossbeam::channel::{RecvTimeoutError, Sender, bounded};
use parking_lot::Mutex;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

/// How often the files are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// After this many polls, files that could not be used are tried again although they are the same.
const RETRY_POLLS: u32 = 30;
const DAY: i64 = 86_400;
/// This many days before a certificate expires, a warning is logged every day.
const WARN_BEFORE: i64 = 14;

/// What the server shows, and whom it trusts: clients, or other servers.
pub(crate) struct Certificates<S: Stores> {
    options: S,
    /// For whom they are, in messages. Empty for clients.
    whom: &'static str,
    /// The files of the start, as they were before they were read.
    first: Stamp,
    current: Mutex<Loaded<S::Config>>,
    /// The files have changed, and were not taken.
    has_rejected: AtomicBool,
}

/// What tells a file from the same file before a change.
#[derive(Clone, PartialEq, Eq)]
struct FileStamp {
    device: u64,
    inode: u64,
    size: u64,
    mtime: i64,
    mtime_nsec: i64,
}

/// The stamp of each file, or `None` if its metadata cannot be read.
type Stamp = Vec<Option<FileStamp>>;

fn stamp(options: &impl Stores) -> Stamp {
    let stamp = |file: Metadata| FileStamp {
        device: file.dev(),
        inode: file.ino(),
        size: file.size(),
        mtime: file.mtime(),
        mtime_nsec: file.mtime_nsec(),
    };
    options.files().into_iter().map(|path| path.metadata().ok().map(stamp)).collect()
}

/// Seconds since 1970.
fn now() -> i64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |time| time.as_secs() as i64)
}

/// Reads the files for clients. `None` without TLS for them.
pub(crate) fn for_clients(config: &Config) -> Result<Option<Arc<Certificates<ServerOptions>>>, TlsError> {
    let Some(tls) = &config.tls else { return Ok(None) };
    let certificates = Certificates::load_at(tls.options.clone(), "", now())?;
    Ok(Some(Arc::new(certificates)))
}

/// Reads the files for other servers and for operators. `None` without TLS for them.
pub(crate) fn for_peers(config: &Config) -> Result<Option<Arc<Certificates<PeerOptions>>>, TlsError> {
    let Some(tls) = &config.peer_tls else { return Ok(None) };
    let certificates = Certificates::load_at(tls.options.clone(), " for other servers", now())?;
    Ok(Some(Arc::new(certificates)))
}

/// Reads the settings file of a client for a program between clients and servers. It shows its certificate to both
/// sides, and takes only clients whose certificates it trusts, because the servers know them by its own. Fails if there
/// is no certificate to show.
pub fn of_proxy(path: &Path) -> Result<Arc<ServerConfig>, String> {
    let settings = client::load(path).map_err(|error| error.to_string())?;
    let Some((key_store, options)) = settings.tls.and_then(|options| Some((options.key_store.clone()?, options)))
    else {
        return Err(format!(
            "{}: TLS clients cannot be served without a certificate: set zookeeper.client.secure=true and \
             zookeeper.ssl.keyStore.location",
            path.display()
        ));
    };

    let options = ServerOptions {
        key_store,
        trust_store: Some(options.trust_store),
        revoked: None,
        client_auth: ClientAuth::Need,
        offer: options.offer,
    };
    options.load(now()).map(|tls| tls.config).map_err(|error| error.to_string())
}

impl<S: Stores> Certificates<S> {
    fn load_at(options: S, whom: &'static str, now: i64) -> Result<Certificates<S>, TlsError> {
        let first = stamp(&options);
        let current = Mutex::new(options.load(now)?);
        Ok(Certificates { options, whom, first, current, has_rejected: AtomicBool::new(false) })
    }

    /// The server's certificate, as operators read it.
    pub(crate) fn describe(&self) -> String {
        let (subject, not_after) = self.own();
        format!("{subject}, valid until {}", date(not_after))
    }

    /// What the operator should know about the files in use.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.current.lock().warnings.clone()
    }

    /// What the next handshake needs.
    pub(crate) fn config(&self) -> S::Config
    where
        S::Config: Clone,
    {
        self.current.lock().config.clone()
    }

    /// The subject of the server's certificate, and the last second in which it is valid.
    pub(crate) fn own(&self) -> (String, i64) {
        let current = self.current.lock();
        (current.subject.clone(), current.not_after)
    }

    /// The same for the reports of the server.
    pub(crate) fn report(&self) -> CertificateReport {
        let (subject, not_after) = self.own();
        CertificateReport { subject, not_after, is_reload_rejected: self.has_rejected.load(Ordering::Relaxed) }
    }

    /// Starts to look for changes, until the result is dropped. The thread is not waited for: it may hang with its
    /// disk.
    pub(crate) fn watch(self: &Arc<Self>) -> Result<Sender<()>, String>
    where
        S: Send + Sync + 'static,
        S::Config: Clone + Send,
    {
        let (owner, stop) = bounded(0);
        let certificates = self.clone();
        let body = move || {
            let mut watch = Watch::new(&certificates);
            while stop.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                watch.poll(&certificates, now());
            }
        };
        spawn("certificates", body)?;
        Ok(owner)
    }
}

struct Watch {
    /// The files that are in use.
    applied: Stamp,
    /// Files that could not be used, and how many polls ago.
    failed: Option<(Stamp, u32)>,
    /// The day of the last warning.
    warned: i64,
}

impl Watch {
    fn new<S: Stores>(certificates: &Certificates<S>) -> Watch {
        Watch { applied: certificates.first.clone(), failed: None, warned: 0 }
    }

    fn poll<S: Stores<Config: Clone>>(&mut self, certificates: &Certificates<S>, now: i64) {
        let options = &certificates.options;
        let found = stamp(options);
        let is_old = match &mut self.failed {
            Some((failed, polls)) if *failed == found => {
                *polls += 1;
                *polls % RETRY_POLLS != 0
            }
            _ => found == self.applied,
        };

        if !is_old {
            let loaded = options.load(now).and_then(|new| {
                new.may_replace(&certificates.current.lock())?;
                Ok(new)
            });
            // Files that change while they are read may not fit together.
            if stamp(options) == found {
                match loaded {
                    Ok(loaded) => self.apply(certificates, found, loaded),
                    Err(error) => self.reject(certificates, found, &error, now),
                }
            }
        } else if found == self.applied {
            // The old files are back.
            self.failed = None;
        }

        certificates.has_rejected.store(self.failed.is_some(), Ordering::Relaxed);
        self.warn_of_expiry(certificates, now);
    }

    fn warn_of_expiry<S: Stores>(&mut self, certificates: &Certificates<S>, now: i64) {
        let (subject, not_after) = certificates.own();
        let days = (not_after - now).div_euclid(DAY);
        if days < WARN_BEFORE && self.warned != now / DAY {
            self.warned = now / DAY;
            tracing::warn!("the certificate of {subject} expires on {}, in {days} days", date(not_after));
        }
    }

    fn apply<S: Stores>(&mut self, certificates: &Certificates<S>, found: Stamp, loaded: Loaded<S::Config>) {
        let whom = certificates.whom;
        let expiry = date(loaded.not_after);
        tracing::info!("the certificates{whom} have changed: {}, valid until {expiry}", loaded.subject);
        for warning in &loaded.warnings {
            tracing::warn!("{warning}");
        }

        *certificates.current.lock() = loaded;
        self.applied = found;
        self.failed = None;
    }

    /// Keeps the old certificates, but applies the new revocation lists if they can be used.
    fn reject<S: Stores<Config: Clone>>(
        &mut self,
        certificates: &Certificates<S>,
        found: Stamp,
        error: &TlsError,
        now: i64,
    ) {
        // The lists are read without the lock, which handshakes need.
        let old = certificates.current.lock().clone();
        let mut except = "";
        if let Some(with_new_lists) = certificates.options.load_revocations(&old, now) {
            *certificates.current.lock() = with_new_lists;
            // The files in use are no longer those of any one moment.
            self.applied.clear();
            except = ", with the new revocation lists";
        }

        if self.failed.as_ref().is_none_or(|(failed, _)| *failed != found) {
            let whom = certificates.whom;
            tracing::warn!("the certificates{whom} have changed, but the old ones stay in use{except}: {error}");
            self.failed = Some((found, 0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_net::tls::{ClientAuth, Offer, Password, StoreFile};
    use std::os::unix::fs::symlink;
    use std::path::Path;

    /// A time at which the certificates are valid.
    const NOW: i64 = 1_798_000_000;

    fn copy(name: &str, to: &Path) {
        let stores = Path::new(env!("CARGO_MANIFEST_DIR")).join("../net/tests/keystores");
        std::fs::copy(stores.join(name), to).unwrap();
    }

    fn load(dir: &Path) -> Certificates<ServerOptions> {
        let store = |setting: &str, name: &str| StoreFile {
            setting: setting.into(),
            path: dir.join(name),
            password: Password::None,
        };
        let options = ServerOptions {
            key_store: store("ssl.keyStore.location", "own.pem"),
            trust_store: Some(store("ssl.trustStore.location", "trust.pem")),
            revoked: None,
            client_auth: ClientAuth::Need,
            offer: Offer::default(),
        };
        Certificates::load_at(options, "", NOW).unwrap()
    }

    #[test]
    fn changed_files_are_taken_together_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let own = dir.path().join("own.pem");
        let trust = dir.path().join("trust.pem");
        copy("bob.pem", &own);
        copy("ca.pem", &trust);
        let certificates = load(dir.path());
        let mut watch = Watch::new(&certificates);
        let first = certificates.config();
        watch.poll(&certificates, NOW);
        assert!(Arc::ptr_eq(&first, &certificates.config()), "nothing has changed");
        // Half of a file, and then a file that does not fit.
        for name in ["lab-ca.pem", "java-names.txt"] {
            copy(name, &own);
            watch.poll(&certificates, NOW);
            watch.poll(&certificates, NOW);
            assert!(Arc::ptr_eq(&first, &certificates.config()));
        }
        // Regression: a certificate of a CA that nobody trusts was taken.
        copy("ann.pem", &own);
        watch.poll(&certificates, NOW);
        assert!(certificates.report().is_reload_rejected);
        assert!(Arc::ptr_eq(&first, &certificates.config()));
        copy("lab-ca.pem", &trust);
        watch.poll(&certificates, NOW);
        assert!(!certificates.report().is_reload_rejected);
        assert!(certificates.own().0 == "CN=ann,O=Lab");
        copy("ca.pem", &trust);
        let second = certificates.config();
        watch.poll(&certificates, NOW);
        assert!(!Arc::ptr_eq(&second, &certificates.config()), "the trust store counts, too");
    }

    /// How Kubernetes changes a secret: the files are links into a directory, which is a link itself.
    #[test]
    fn a_link_to_another_directory_is_a_change() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for (version, own, ca) in [("..1", "bob.pem", "ca.pem"), ("..2", "ann.pem", "lab-ca.pem")] {
            std::fs::create_dir(at(version)).unwrap();
            copy(own, &at(version).join("own.pem"));
            copy(ca, &at(version).join("trust.pem"));
        }
        symlink("..1", at("..data")).unwrap();
        for name in ["own.pem", "trust.pem"] {
            symlink(format!("..data/{name}"), at(name)).unwrap();
        }
        let certificates = load(dir.path());
        let mut watch = Watch::new(&certificates);
        symlink("..2", at("..new")).unwrap();
        std::fs::rename(at("..new"), at("..data")).unwrap();
        watch.poll(&certificates, NOW);
        assert_eq!(certificates.own().0, "CN=ann,O=Lab");
    }
}
