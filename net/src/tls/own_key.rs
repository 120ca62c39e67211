//! Finds the private key in a store, and the certificates to present with it.
//!
//! **Invariants**: the first certificate belongs to the key, and each one is followed by that of its issuer if the
//! store has it; all are within their validity periods.

use super::certificate::{Certificate, PublicKey, date};
use super::contents::Contents;
use super::provider::provider;
use super::trust::ALGORITHMS;
use rustls::sign::{CertifiedKey, SigningKey};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(super) struct OwnKey {
    pub(super) chain: Vec<Certificate>,
    pub(super) key: Arc<dyn SigningKey>,
}

impl OwnKey {
    /// Chooses the first key of a store that has a certificate within its dates. `now` is in seconds since 1970.
    pub(super) fn choose(contents: &Contents, now: i64) -> Result<OwnKey, String> {
        let Contents { keys, certificates, .. } = contents;
        if keys.is_empty() {
            return Err("it has no private key; a key store holds the key and its certificate".into());
        }
        if certificates.is_empty() {
            return Err("it has no certificate; a key store holds the key and its certificate".into());
        }

        let mut outdated = None;
        let mut unusable = None;
        for key in keys {
            let key = match provider().key_provider.load_private_key(key.clone_key()) {
                Ok(key) => key,
                Err(error) => {
                    unusable = Some(format!("its private key cannot be used ({error}); {ALGORITHMS}"));
                    continue;
                }
            };

            let public = key.public_key().and_then(|info| PublicKey::parse(info.as_ref())).map(|key| key.bits);
            for certificate in
                certificates.iter().filter(|candidate| Some(&candidate.public_key.bits) == public.as_ref())
            {
                let chain = chain(certificate, certificates, now);
                match check_dates(&chain, now) {
                    Ok(()) => return Ok(OwnKey { chain, key }),
                    Err(why) => outdated = outdated.or(Some(why)),
                }
            }
        }

        Err(outdated.or(unusable).unwrap_or_else(|| "none of its certificates belongs to its private key".into()))
    }

    /// What the TLS library presents.
    pub(super) fn certified(&self) -> CertifiedKey {
        CertifiedKey::new(self.chain.iter().map(|certificate| certificate.der.clone()).collect(), self.key.clone())
    }
}

/// Returns a certificate, its issuer's, and so on, as far as the store has them. Of several with the issuer's name, it
/// takes the first that is within its dates.
fn chain(own: &Certificate, certificates: &[Certificate], now: i64) -> Vec<Certificate> {
    let mut chain = vec![own.clone()];
    while let Some(last) = chain.last().filter(|last| !last.is_self_issued()) {
        let is_issuer = |other: &&Certificate| other.subject_name == last.issuer_name && !chain.contains(other);
        let is_outdated = |issuer: &&Certificate| !(issuer.not_before..=issuer.not_after).contains(&now);
        let Some(issuer) = certificates.iter().filter(is_issuer).min_by_key(is_outdated) else { break };
        chain.push(issuer.clone());
    }
    chain
}

/// The certificates whose dates matter. Others look up a root in their own trust store.
fn dated(chain: &[Certificate]) -> impl Iterator<Item = &Certificate> {
    let issuers = chain.iter().skip(1).filter(|certificate| !certificate.is_self_issued());
    chain.iter().take(1).chain(issuers)
}

/// The last second in which all certificates of a chain are valid, since 1970.
pub(super) fn last_second(chain: &[Certificate]) -> i64 {
    dated(chain).map(|certificate| certificate.not_after).min().unwrap_or(i64::MAX)
}

fn check_dates(chain: &[Certificate], now: i64) -> Result<(), String> {
    for Certificate { subject, not_before, not_after, .. } in dated(chain) {
        if now > *not_after {
            return Err(format!("the certificate of {subject} expired on {}; renew it", date(*not_after)));
        }
        if now < *not_before {
            let day = date(*not_before);
            let advice = "wait, or check this machine's clock";
            return Err(format!("the certificate of {subject} is not valid before {day}; {advice}"));
        }
    }
    Ok(())
}
