//! SASL authentication between members: the member that connects logs in to the one that accepts.
//!
//! The first SASL packet is unambiguous, so a member that does not require authentication accepts peers both with and
//! without it. This allows SASL to be enabled with rolling restarts.
//!
//! **Invariants**: with Kerberos, only hosts of the ensemble are accepted; a rejected member is told that it was
//! rejected, but not why; tokens and passwords are never logged.
//!
//! **Not here**: the mechanisms ([`corral_net::sasl`]), when authentication takes place (`super::handshake`).

use super::handshake_stream::{HandshakeStream, invalid};
use crate::auth::logins::replay_cache;
use crate::config::{Config, PeerSaslConfig};
use corral_net::names::canonical_name;
use corral_net::sasl::{Acceptors, Initiators, Names, Refused, SaslError, Step, fresh_nonce};
use corral_net::tls::Hosts;
use corral_proto::Jute;
use corral_proto::peer::{AuthPacket, AuthStatus, Parsed};
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// Upper bound for the packets of one side. Kerberos needs three.
const ROUNDS_MAX: usize = 6;

/// Both sides of the proofs of this member.
pub(crate) struct PeerSasl {
    /// `None` if this member does not prove who it is.
    initiators: Option<Initiators>,
    acceptors: Acceptors,
    /// Others are not accepted without a proof.
    is_required: bool,
    service_principal: String,
    canonicalizes_hosts: bool,
    hosts: Arc<Hosts>,
}

/// Reads what members need for their logins, and describes whom this one accepts. `None` without SASL between members.
pub(crate) fn describe(config: &Config) -> Result<Option<String>, String> {
    Ok(PeerSasl::load(config)?.map(|sasl| sasl.acceptors.to_string()))
}

impl PeerSasl {
    /// Reads the JAAS file, and the key tab with Kerberos. `None` without SASL between members.
    pub(crate) fn load(config: &Config) -> Result<Option<PeerSasl>, String> {
        let Some((file, sasl)) = config.jaas.as_ref().zip(config.peer_sasl.as_ref()) else { return Ok(None) };
        let PeerSaslConfig {
            dials,
            is_required,
            sections: [dialing, accepting],
            service_principal,
            canonicalizes_hosts,
        } = sasl;

        let jaas = file.read()?;
        let failed = |error: SaslError| error.to_string();
        // As with Apache, both sections must be there from the first step of a change on.
        let dialing = jaas.needs(dialing).and_then(|login| Initiators::new(login, Names::MEMBERS)).map_err(failed)?;
        let cache = replay_cache(config);
        let acceptors = jaas.needs(accepting).and_then(|login| Acceptors::new(login, Names::MEMBERS, Some(&cache)));
        let acceptors = acceptors.map_err(failed)?;

        Ok(Some(PeerSasl {
            initiators: if *dials { Some(dialing) } else { None },
            acceptors,
            is_required: *is_required,
            service_principal: service_principal.clone(),
            canonicalizes_hosts: *canonicalizes_hosts,
            hosts: config.hosts.clone(),
        }))
    }

    pub(crate) fn uses_kerberos(&self) -> bool {
        self.acceptors.uses_files()
    }

    /// Returns true if this member proves who it is when it connects.
    pub(crate) fn dials(&self) -> bool {
        self.initiators.is_some()
    }

    /// Logs in at a member of this host. Fails if it does not accept this member, or has not proved who it is itself.
    pub(crate) fn authenticate_as_client(&self, stream: &mut HandshakeStream<'_>, host: &str) -> io::Result<()> {
        let Some(initiators) = &self.initiators else { return Ok(()) };
        let refused = |why: Refused| invalid(format!("this member cannot log in: {why}"));
        let host =
            if self.canonicalizes_hosts && self.uses_kerberos() { canonical_name(host) } else { host.to_owned() };
        let server = self.service_principal.replace("_HOST", &host.to_lowercase());

        let mut initiator = initiators.begin(&server, fresh_nonce());
        let mut token = initiator.first().map_err(refused)?;
        for _ in 0..ROUNDS_MAX {
            send_packet(stream, AuthStatus::InProgress, Some(&token))?;
            let (status, reply) = receive_packet(stream)?;
            match status {
                AuthStatus::InProgress => {
                    let next = initiator.step(&reply.unwrap_or_default()).map_err(refused)?;
                    token = next.unwrap_or_default();
                }
                AuthStatus::Success => {
                    if !initiator.is_done()
                        && let Some(last) = reply
                    {
                        initiator.step(&last).map_err(refused)?;
                    }
                    if !initiator.is_done() {
                        return Err(invalid("it accepted this member, but did not authenticate itself"));
                    }
                    return Ok(());
                }
                AuthStatus::Failed => {
                    return Err(invalid("it does not accept the login of this member; its log may say why"));
                }
            }
        }
        Err(invalid("the login takes too many steps"))
    }

    /// Takes the proof of a member that has connected. Without one, what it has sent remains for others to read. Fails
    /// if it has not proved who it is, although it wanted to, or has to.
    pub(crate) fn authenticate_as_server(&self, stream: &mut HandshakeStream<'_>) -> io::Result<()> {
        while stream.received().len() < AuthPacket::MAGIC.len() && AuthPacket::MAGIC.starts_with(stream.received()) {
            match stream.receive() {
                // It says nothing more, or has hung up. Others notice that, too.
                Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::TimedOut) => break,
                result => result?,
            }
        }

        if stream.received().starts_with(&AuthPacket::MAGIC) {
            return self.accept_login(stream);
        }
        if self.is_required {
            return Err(invalid("it does not log in; set quorum.auth.learnerRequireSasl=true there"));
        }
        Ok(())
    }

    fn accept_login(&self, stream: &mut HandshakeStream<'_>) -> io::Result<()> {
        let mut acceptor = self.acceptors.begin(fresh_nonce());
        for _ in 0..ROUNDS_MAX {
            let (_, token) = receive_packet(stream)?;
            match acceptor.step(&token.unwrap_or_default()) {
                Ok(Step::Continue(reply)) => send_packet(stream, AuthStatus::InProgress, Some(&reply))?,
                Ok(Step::Done { reply, name }) if self.is_member(&name) => {
                    tracing::debug!("a member has logged in as {name}");
                    return send_packet(stream, AuthStatus::Success, reply.as_deref());
                }
                Ok(Step::Done { name, .. }) => {
                    let why = format!("its login is refused: {name} does not name a host of a server line");
                    return reject(stream, &why);
                }
                Err(why) => return reject(stream, &format!("its login is refused: {why}")),
            }
        }
        reject(stream, "its login takes too many steps")
    }

    /// Returns true if somebody with this name may be a member. Users with a password are listed in the JAAS file, but
    /// everybody in a realm may have a Kerberos ticket.
    fn is_member(&self, name: &str) -> bool {
        // The names are looked up at each login, because a member's host may not have existed at the start.
        let canonical = || Hosts::new(self.hosts.all().iter().map(|host| canonical_name(host)));
        !self.uses_kerberos()
            || names_member(name, &self.hosts)
            || self.canonicalizes_hosts && names_member(name, &canonical())
    }
}

/// Returns true if a Kerberos principal has the form `service/host@REALM`, with one of these hosts.
fn names_member(principal: &str, hosts: &Hosts) -> bool {
    let Some((name, _realm)) = principal.rsplit_once('@') else { return false };
    let Some((_service, host)) = name.split_once('/') else { return false };
    hosts.contains(host)
}

/// Tells the other side that its login has failed. The reason is only in the returned error.
fn reject(stream: &mut HandshakeStream<'_>, why: &str) -> io::Result<()> {
    send_packet(stream, AuthStatus::Failed, Some(b""))?;
    Err(invalid(why))
}

fn send_packet(stream: &mut HandshakeStream<'_>, status: AuthStatus, token: Option<&[u8]>) -> io::Result<()> {
    stream.send(&AuthPacket { status, token }.to_vec())
}

/// The next packet of the other side.
fn receive_packet(stream: &mut HandshakeStream<'_>) -> io::Result<(AuthStatus, Option<Vec<u8>>)> {
    loop {
        match AuthPacket::parse(stream.received()) {
            Ok(Parsed::Complete(AuthPacket { status, token }, used)) => {
                let packet = (status, token.map(<[u8]>::to_vec));
                stream.take(used);
                return Ok(packet);
            }
            Ok(Parsed::Incomplete) => stream.receive()?,
            Err(error) => return Err(invalid(format!("it sent an invalid SASL packet: {error}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Defaults, load};
    use mio::net::TcpStream;
    use std::time::Duration;

    /// Whether a member logs in when it dials, and whether it requires others to log in.
    struct Policy {
        dials: bool,
        is_required: bool,
    }

    const ACCEPTS_LOGINS: Policy = Policy { dials: false, is_required: false };
    const LOGS_IN: Policy = Policy { dials: true, is_required: false };
    const REQUIRES_LOGINS: Policy = Policy { dials: true, is_required: true };

    /// A member that logs in with `own`, and lets others in who know `others`.
    fn member(own: &str, others: &str, Policy { dials, is_required }: Policy) -> PeerSasl {
        let dir = tempfile::tempdir().unwrap();
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
        let text = format!(
            "QuorumLearner {{ {module} username=\"a\" password=\"{own}\"; }};\nQuorumServer {{ {module} user_a=\"{others}\"; }};"
        );
        let at = |name: &str| dir.path().join(name).display().to_string();
        std::fs::write(at("jaas"), text).unwrap();
        std::fs::write(at("myid"), "1").unwrap();
        let settings = [
            format!("dataDir={}", dir.path().display()),
            format!("sasl.jaasFile={}", at("jaas")),
            "server.1=a:1:2".into(),
            "server.2=b:1:2".into(),
            "quorum.auth.enableSasl=true".into(),
            format!("quorum.auth.learnerRequireSasl={}", dials || is_required),
            format!("quorum.auth.serverRequireSasl={is_required}"),
        ];
        let (config, _) = load(None, &settings, &Defaults { cores: 1 }).unwrap();
        PeerSasl::load(&config).unwrap().unwrap()
    }

    /// Connects two members. Returns how each side has ended, and what the accepting one has read too early.
    fn meet(dialing: &PeerSasl, accepting: &PeerSasl) -> [Result<Vec<u8>, String>; 2] {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let far = listener.accept().unwrap().0;
        far.set_nonblocking(true).unwrap();
        let end = |stream: HandshakeStream<'_>, result: io::Result<()>| {
            result.map(|()| stream.received().to_vec()).map_err(|error| error.to_string())
        };
        std::thread::scope(|scope| {
            let dialing = scope.spawn(|| {
                let mut stream = HandshakeStream::new(near, Duration::from_secs(20), &|| true);
                let proved =
                    dialing.authenticate_as_client(&mut stream, "b").and_then(|()| stream.send(b"then the rest"));
                end(stream, proved)
            });
            let mut stream = HandshakeStream::new(TcpStream::from_std(far), Duration::from_secs(20), &|| true);
            let checked = accepting.authenticate_as_server(&mut stream);
            while checked.is_ok() && stream.received().len() < 13 {
                stream.receive().unwrap();
            }
            let accepted = end(stream, checked);
            [dialing.join().unwrap(), accepted]
        })
    }

    #[test]
    fn members_with_the_same_password_accept_each_other() {
        let member = |policy| member("secret", "secret", policy);
        for (dialing, accepting) in [
            (member(REQUIRES_LOGINS), member(REQUIRES_LOGINS)),
            (member(LOGS_IN), member(ACCEPTS_LOGINS)),
            // The first two steps of a change: nobody has to log in yet.
            (member(ACCEPTS_LOGINS), member(ACCEPTS_LOGINS)),
        ] {
            assert_eq!(meet(&dialing, &accepting), [Ok(vec![]), Ok(b"then the rest".to_vec())]);
        }
    }

    #[test]
    fn others_are_refused() {
        let trusted = member("secret", "secret", REQUIRES_LOGINS);
        let stranger = member("guessed", "guessed", REQUIRES_LOGINS);
        let [dialing, accepting] = meet(&stranger, &trusted);
        assert_eq!(dialing, Err("it does not accept the login of this member; its log may say why".into()));
        assert!(accepting.unwrap_err().starts_with("its login is refused: "));
        let silent = PeerSasl { initiators: None, ..stranger };
        let [_, accepting] = meet(&silent, &trusted);
        assert_eq!(accepting, Err("it does not log in; set quorum.auth.learnerRequireSasl=true there".into()));
    }

    #[test]
    fn a_kerberos_principal_names_a_host_of_the_ensemble() {
        let hosts = Hosts::new(["zk1.example.com".to_owned()]);
        for (name, expected) in [
            ("zkquorum/zk1.example.com@LAB", true),
            ("zkquorum/ZK1.example.com@LAB", true),
            ("zkquorum/other.example.com@LAB", false),
            ("zk1.example.com@LAB", false),
            ("zkquorum/zk1.example.com", false),
            ("a/b/zk1.example.com@LAB", false),
        ] {
            assert_eq!(names_member(name, &hosts), expected, "{name}");
        }
    }
}
