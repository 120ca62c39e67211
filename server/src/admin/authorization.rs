//! Decides who may use the protected commands of the admin server.
//!
//! As with Apache, the header `Authorization` has a scheme and its data, like `digest user:password`, or `x509` for the
//! certificate of an HTTPS connection. The identity needs all permissions on the root node. By default everybody has
//! them, and any client can replace that ACL, so it proves nothing about the sender.
//!
//! **Invariants**: unless `admin.trustOpenAcl` is true, the ACL authorizes only requests from this host. A snapshot
//! goes only to somebody who could read all of it as a client. A web page on this host cannot send a protected command:
//!
//! - A page of another origin needs a preflight request to set `Authorization`, and the server refuses `OPTIONS`.
//! - DNS rebinding gives a page the server's origin. Browsers still add `Origin` to a `POST`, and every request names
//!   the page's domain in `Host`. With `admin.trustOpenAcl=true`, such a name is refused only if the request also
//!   resembles a browser's: a page may change `Accept-Language`, but cannot remove it.
//!
//! **Not here**: which commands are protected (`command_table`), the text of the `access` line ([`crate::process`]).

use super::command_table::{Command, Protected};
use super::http::{Request, Response};
use crate::config::Config;
use corral_engine::Tree;
use corral_machine::options::{AccessOptions, Scheme};
use corral_machine::requests::acl::mask_hashes;
use corral_machine::requests::identity::Identities;
use corral_machine::requests::scheme::SUPER;
use corral_proto::AclList;
use corral_proto::acl::perms;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const PERMISSIONS: [i32; 5] = [perms::READ, perms::WRITE, perms::CREATE, perms::DELETE, perms::ADMIN];

const WEB_PAGE: &str = "a web page may not send this command; use a client that sends no Origin header, such as curl";
const FOREIGN_NAME: &str = "the Host header does not name this server, so a web page may have sent the request; address \
                            the server as localhost or by its IP address, or restrict the ACL of / and send credentials";
const ANY_NAME: &str = ", or set admin.trustOpenAcl=true";
const OTHER_HOST: &str = "only the superuser or a trusted certificate may send this command from another host; send it \
                          to localhost on the server's host, or set admin.trustOpenAcl=true";
const NO_LOGIN: &str = "clients of this server must authenticate to read its nodes; log in as the superuser, show a \
                        trusted certificate, or use `corral-tool backup`";
pub(super) const UNREADABLE: &str = "a snapshot has all nodes and the password hashes in their ACLs, and this identity \
                                     may not read them all; log in as the superuser, or use `corral-tool backup`";

/// The settings that decide who may use the protected commands.
pub(crate) struct Policy<'a> {
    config: &'a Config,
    /// Clients must authenticate, or sessions have a secret. An open admin server would bypass both.
    pub(crate) is_secured: bool,
    /// The ACL of `/` authorizes other hosts, too.
    pub(crate) trusts_open_acl: bool,
}

/// What its connection says about the sender of a request.
pub(crate) struct Sender {
    pub(crate) remote: IpAddr,
    /// The server's end of the connection.
    pub(crate) local: IpAddr,
    pub(crate) uses_tls: bool,
    /// The subject of its certificate, which the handshake has verified.
    pub(crate) subject: Option<String>,
}

impl Sender {
    fn is_loopback(&self) -> bool {
        self.remote.to_canonical().is_loopback()
    }

    /// Returns true if both ends of the connection have the same address.
    fn has_own_address(&self) -> bool {
        self.remote.to_canonical() == self.local.to_canonical()
    }

    /// The identities that it has without the header `Authorization`.
    pub(crate) fn identities(&self, access: &AccessOptions) -> Identities {
        let address = Identities::from_address(self.remote);
        self.subject.as_ref().and_then(|subject| access.certify(&address, subject)).unwrap_or(address)
    }
}

impl<'a> Policy<'a> {
    pub(crate) fn new(config: &'a Config, has_session_secret: bool) -> Policy<'a> {
        let is_secured = has_session_secret || config.authenticates_clients();
        Policy { config, is_secured, trusts_open_acl: config.is_on("admin.trustOpenAcl") }
    }

    /// Returns false if the command or the whole admin server is turned off.
    pub(crate) fn is_enabled(&self, command: &Command) -> bool {
        self.config.http.admin.is_some() && command.key().is_none_or(|key| self.config.is_on(key))
    }

    /// Checks that the sender of a request may use `command`, and returns all its identities. `host_name` is the name
    /// of this machine. The error is the response.
    pub(crate) fn authorize(
        &self,
        command: Protected,
        request: &Request,
        sender: &Sender,
        host_name: &str,
        tree: &Tree,
    ) -> Result<Identities, Response> {
        let access = &self.config.access;
        let refused = |status, why: &str| Err(command.failed(status, why));
        let Some(authorization) = &request.authorization else {
            return refused("401 Unauthorized", "Auth info is missing for the command");
        };
        if request.is_from_browser {
            return refused("403 Forbidden", WEB_PAGE);
        }

        let (scheme, data) = authorization.split_once(' ').unwrap_or((authorization, ""));
        let data = if data.is_empty() { None } else { Some(data.as_bytes()) };
        let Some(identities) = access.authenticate(&sender.identities(access), scheme, data) else {
            return refused("401 Unauthorized", "Not authenticated");
        };

        let acl = root_acl(tree);
        if !has_all_permissions(&identities, access, acl) {
            return refused("403 Forbidden", "Not authorized");
        }
        if let Some(key) = command.row().key()
            && !self.config.is_on(key)
        {
            return refused("503 Service Unavailable", &format!("{key} is false"));
        }

        let is_superuser = identities.list().iter().any(|(scheme, _)| scheme == SUPER);
        let is_trusted = is_superuser || sender.subject.is_some();
        if !is_trusted && !self.trusts_open_acl && !self.is_local(request, sender) {
            return refused("403 Forbidden", OTHER_HOST);
        }

        if needs_no_credentials(&identities, sender, access, acl) && self.may_be_rebound(request, sender, host_name) {
            let remedy = if request.resembles_browser { "" } else { ANY_NAME };
            return refused("403 Forbidden", &format!("{FOREIGN_NAME}{remedy}"));
        }

        if command == Protected::Snapshot && Protected::wants_download(request) {
            if !is_trusted && (!access.is_authenticated(&identities) || self.config.needs_client_certificate()) {
                return refused("403 Forbidden", NO_LOGIN);
            }
            if !is_superuser && !tree.acl_lists().all(|acl| may_read(access, &identities, acl)) {
                return refused("403 Forbidden", UNREADABLE);
            }
        }
        Ok(identities)
    }

    /// Returns true if a request comes from this host.
    fn is_local(&self, request: &Request, sender: &Sender) -> bool {
        // A container's port forwarder may give remote clients the container's own address. So that address counts
        // only if the admin server does not listen on loopback.
        let is_wildcard = |host: &str| host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        let has_one_address = self.config.http.admin.as_ref().is_some_and(|(host, _)| !is_wildcard(host));

        let is_own = sender.is_loopback() || (has_one_address && sender.has_own_address());
        is_own && !request.is_forwarded
    }

    /// Returns true if a web page on this host may have sent a request by DNS rebinding.
    fn may_be_rebound(&self, request: &Request, sender: &Sender, host_name: &str) -> bool {
        // The name is stronger evidence than a browser's habits, so only an explicit setting waives its check.
        if self.trusts_open_acl && !request.resembles_browser {
            return false;
        }

        // Other hosts may know the server by any name. With TLS, a browser checks the name against the certificate. The
        // headers of a proxy prove nothing here, because a page can add them.
        let is_own = sender.is_loopback() || sender.has_own_address();
        let is_foreign = request.host.as_ref().is_some_and(|host| !self.is_own_name(host, host_name));
        is_own && !sender.uses_tls && is_foreign
    }

    /// Returns true if `host` is an address, or a name whose DNS records no stranger controls.
    fn is_own_name(&self, host: &str, host_name: &str) -> bool {
        let Config { http, members, client_address, .. } = self.config;
        let configured = [
            http.admin.as_ref().map(|(host, _)| host.as_str()),
            members.as_ref().and_then(|members| members.all.get(&members.me)).map(|member| &*member.host),
            client_address.as_deref(),
        ];

        let mut names = ["localhost", host_name].into_iter().chain(configured.into_iter().flatten());
        host.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(host))
    }
}

/// Returns true if a client could read a node with this `encoded` ACL, and the ACL itself with its password hashes.
pub(crate) fn may_read(access: &AccessOptions, who: &Identities, encoded: &[u8]) -> bool {
    let acl = AclList::from_encoded(encoded).expect("it is an ACL of the tree");
    access.allows(who, acl, perms::READ) && (access.allows(who, acl, perms::ADMIN) || mask_hashes(acl) == encoded)
}

/// Returns true if the ACL of `/` gives all permissions to whoever connects.
pub(crate) fn is_root_open(access: &AccessOptions, tree: &Tree) -> bool {
    let strangers = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()].map(Identities::from_address);
    strangers.iter().any(|stranger| has_all_permissions(stranger, access, root_acl(tree)))
}

fn root_acl(tree: &Tree) -> AclList<'_> {
    tree.acl(tree.find("/").expect("every tree has a root"))
}

fn has_all_permissions(identities: &Identities, access: &AccessOptions, acl: AclList<'_>) -> bool {
    PERMISSIONS.into_iter().all(|permission| access.allows(identities, acl, permission))
}

/// Returns true if the sender's address is enough for the ACL, and it has not proved to be the superuser or a user to
/// whom the ACL grants everything by name.
fn needs_no_credentials(identities: &Identities, sender: &Sender, access: &AccessOptions, acl: AclList<'_>) -> bool {
    let proved: Vec<_> = identities.list().iter().filter(|(scheme, _)| *scheme != Scheme::Ip.name()).collect();
    let proved = Identities::NOBODY.with(&proved).unwrap_or(Identities::NOBODY);
    let is_named = PERMISSIONS.into_iter().all(|permission| access.grants_to(&proved, acl, permission));

    !is_named && has_all_permissions(&Identities::from_address(sender.remote), access, acl)
}

#[cfg(test)]
mod tests {
    use super::super::command_table::COMMANDS;
    use super::*;
    use crate::config::{Defaults, load};
    use corral_proto::acl::encode_acls;
    use corral_proto::{Acl, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};

    const OWN: &str = "192.0.2.1";
    const OTHER: &str = "192.0.2.2";
    const IP: &str = "Authorization: ip";
    const PASSWORD: &str = "Authorization: digest u:p";
    const DIGEST: &str = "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=";
    const LOGINS: &str = "enforce.auth.enabled=true enforce.auth.schemes=digest";
    const ANYONE: (&str, &str, i32) = ("world", "anyone", perms::ALL);

    struct Rig {
        config: Config,
        tree: Tree,
        subject: Option<String>,
    }

    fn set_acl(tree: &mut Tree, path: &str, entries: &[(&str, &str, i32)]) {
        let entries = entries.iter().map(|&(scheme, id, perms)| Acl { perms, scheme: Some(scheme), id: Some(id) });
        let acl = encode_acls(entries);
        let header =
            TxnHeader { session: SessionId(1), cxid: Xid(0), zxid: Zxid(tree.last_applied().0 + 1), time_ms: 0 };
        let txn = Txn::SetAcl { path, acl: AclList::from_encoded(&acl).unwrap(), version: 1 };
        tree.apply(&TxnEntry { header, txn, digest: None }, None);
    }

    impl Rig {
        fn new(settings: &str, root_acl: &[(&str, &str, i32)]) -> Rig {
            let settings = format!("admin.serverAddress=0.0.0.0 {settings}");
            let settings: Vec<String> = settings.split_whitespace().map(str::to_owned).collect();
            let (config, _) = load(None, &settings, &Defaults { cores: 1 }).unwrap();

            let mut tree = Tree::new(1);
            set_acl(&mut tree, "/", root_acl);
            Rig { config, tree, subject: None }
        }

        /// The status for a request with these headers, which must be the same for all protected commands.
        fn status(&self, remote: &str, headers: &[&str]) -> u16 {
            let status = |command| self.status_of(command, "/?streaming=false", remote, headers);
            let mut statuses: Vec<u16> = COMMANDS.iter().filter_map(Command::protected).map(status).collect();
            statuses.dedup();
            assert_eq!(statuses.len(), 1, "{statuses:?}");
            statuses[0]
        }

        fn status_of(&self, command: Protected, target: &str, remote: &str, headers: &[&str]) -> u16 {
            let headers: String = headers.iter().flat_map(|header| [*header, "\r\n"]).collect();
            let request =
                Request::parse(format!("GET {target} HTTP/1.1\r\n{headers}\r\n").as_bytes()).unwrap().unwrap();
            let sender = Sender {
                remote: remote.parse().unwrap(),
                // A wildcard listener reports its end in this form.
                local: format!("::ffff:{OWN}").parse().unwrap(),
                uses_tls: self.subject.is_some(),
                subject: self.subject.clone(),
            };

            match Policy::new(&self.config, false).authorize(command, &request, &sender, "zk1", &self.tree) {
                Ok(_) => 200,
                Err(response) => response.status[..3].parse().unwrap(),
            }
        }
    }

    #[test]
    fn an_identity_needs_all_permissions_on_the_root() {
        let open = Rig::new("", &[ANYONE]);
        // These statuses are from Apache's server.
        assert_eq!(open.status(OTHER, &[]), 401);
        for (header, expected) in
            [("Authorization: foo bar", 401), ("Authorization: digest", 401), (PASSWORD, 200), (IP, 200)]
        {
            assert_eq!(open.status("127.0.0.1", &[header]), expected, "{header}");
        }

        let restricted = Rig::new("", &[("digest", DIGEST, perms::ALL), ("world", "anyone", perms::READ)]);
        assert_eq!([PASSWORD, IP].map(|header| restricted.status("127.0.0.1", &[header])), [200, 403]);
    }

    #[test]
    fn the_acl_of_the_root_authorizes_only_this_host() {
        for rig in [
            Rig::new("", &[ANYONE]),
            Rig::new("", &[("ip", "0.0.0.0/0", perms::ALL), ("ip", "::/0", perms::ALL)]),
            Rig::new("skipACL=yes", &[("digest", "other:hash", perms::ALL)]),
            // Any client can give an open root this ACL.
            Rig::new("", &[("digest", DIGEST, perms::ALL)]),
        ] {
            for (remote, expected) in
                [(OTHER, 403), (OWN, 403), ("127.0.0.1", 200), ("::1", 200), ("::ffff:127.0.0.1", 200)]
            {
                assert_eq!(rig.status(remote, &[PASSWORD]), expected, "{remote}");
            }
            assert_eq!(rig.status("127.0.0.1", &[PASSWORD, "X-Forwarded-For: 192.0.2.2"]), 403);
        }
    }

    /// Regression: an invented login got every protected value.
    #[test]
    fn a_snapshot_needs_the_permission_to_read_all_of_it() {
        let super_user = format!("DigestAuthenticationProvider.superDigest={DIGEST}");
        let sasl = "sasl.jaasFile=/j sessionRequireClientSASLAuth=true";
        let other = ("digest", "other:hash", perms::ALL);
        for (settings, acl, expected) in [
            ("", &[("world", "anyone", perms::READ)][..], 200),
            ("", &[("digest", DIGEST, perms::ALL), other], 200),
            ("", &[other], 403),
            ("", &[("world", "anyone", perms::READ), other], 403),
            ("", &[("digest", DIGEST, perms::ADMIN)], 403),
            (sasl, &[ANYONE], 403),
            (&format!("{sasl} {super_user}"), &[other], 200),
        ] {
            let mut rig = Rig::new(settings, &[ANYONE]);
            set_acl(&mut rig.tree, "/zookeeper", acl);
            assert_eq!(
                rig.status_of(Protected::Snapshot, "/", "127.0.0.1", &[PASSWORD]),
                expected,
                "{settings} {acl:?}"
            );
        }
    }

    #[test]
    fn any_sign_of_a_proxy_makes_a_request_remote() {
        let secured = Rig::new(LOGINS, &[ANYONE]);
        let trusting = Rig::new(&format!("{LOGINS} admin.trustOpenAcl=true"), &[ANYONE]);
        for header in [
            "Via: 1.1 proxy",
            "Forwarded: for=192.0.2.2",
            "X-Forwarded-Proto: https",
            "x-forwarded-host: zk1",
            "X-Real-IP: 192.0.2.2",
            "True-Client-IP: 192.0.2.2",
            "X-Original-URI: /",
            "X-Envoy-Attempt-Count: 1",
            "Proxy-Connection: keep-alive",
            "CDN-Loop: cdn",
        ] {
            assert_eq!(secured.status("127.0.0.1", &[IP, header]), 403, "{header}");
            assert_eq!(trusting.status("127.0.0.1", &[IP, header]), 200, "{header}");
        }
        assert_eq!(secured.status("127.0.0.1", &[IP, "X-Request-Id: 1", "Accept-Encoding: gzip"]), 200);
    }

    #[test]
    fn the_only_address_of_the_admin_server_counts_as_this_host() {
        let rig = Rig::new(&format!("{LOGINS} admin.serverAddress={OWN}"), &[ANYONE]);
        assert_eq!([OWN, OTHER].map(|remote| rig.status(remote, &[IP])), [200, 403]);
    }

    #[test]
    fn each_remedy_authorizes_another_host() {
        let super_user = format!("{LOGINS} DigestAuthenticationProvider.superDigest={DIGEST}");
        for (rig, header) in [
            (Rig::new(&format!("{LOGINS} admin.trustOpenAcl=true"), &[ANYONE]), IP),
            (Rig::new(&super_user, &[ANYONE]), PASSWORD),
            (Rig { subject: Some("CN=bob".to_owned()), ..Rig::new(LOGINS, &[ANYONE]) }, IP),
        ] {
            assert_eq!(rig.status(OTHER, &[header]), 200);
        }
    }

    #[test]
    fn a_web_page_is_refused() {
        let open = Rig::new("", &[ANYONE]);
        let by_address = Rig::new("", &[("ip", "127.0.0.1", perms::ALL), ("ip", OWN, perms::ALL)]);
        for rig in [&open, &by_address] {
            for header in ["Origin: null", "Sec-Fetch-Site: same-origin", "Host: zk1.example:8080"] {
                assert_eq!(["127.0.0.1", OWN].map(|remote| rig.status(remote, &[IP, header])), [403; 2], "{header}");
            }
            for header in ["Host: LOCALHOST:8080", "Host: 127.0.0.1", "Host: [::1]:8080", "Host: zk1:8080"] {
                assert_eq!(rig.status("127.0.0.1", &[IP, header]), 200, "{header}");
            }
        }
        let trusting = Rig::new("admin.trustOpenAcl=true", &[ANYONE]);
        assert_eq!(trusting.status(OTHER, &[IP, "Host: zk1.example", "User-Agent: Mozilla/5.0"]), 200);

        let restricted = Rig::new("", &[("digest", DIGEST, perms::ALL)]);
        assert_eq!(restricted.status("127.0.0.1", &[PASSWORD, "Host: zk1.example"]), 200);
        assert_eq!(restricted.status("127.0.0.1", &[PASSWORD, "Origin: http://zk1.example"]), 403);
    }

    #[test]
    fn trusting_the_open_acl_accepts_any_name_except_from_a_web_page() {
        let host = "Host: zk1.example:8080";
        let by_address = [("ip", "127.0.0.1", perms::ALL), ("ip", OWN, perms::ALL)];
        for acl in [&[ANYONE][..], &by_address] {
            let rig = Rig::new(&format!("{LOGINS} admin.trustOpenAcl=true"), acl);
            let statuses = |headers: &[&str]| ["127.0.0.1", OWN].map(|remote| rig.status(remote, headers));

            for agent in ["User-Agent: curl/8.5.0", "User-Agent: python-requests/2.32.3"] {
                let script = [IP, host, agent, "Accept: */*", "Accept-Encoding: gzip", "Connection: keep-alive"];
                assert_eq!(statuses(&script), [200; 2], "{agent}");
            }
            for header in [
                "Origin: null",
                "Sec-Fetch-Site: same-origin",
                "Accept-Language: en",
                "Accept-Language:",
                "Referer: http://zk1.example:8080/",
                "User-Agent: Mozilla/5.0",
            ] {
                assert_eq!(statuses(&[IP, host, header]), [403; 2], "{header}");
                assert_eq!(statuses(&[IP, host, header, "Via: 1.1 page"]), [403; 2], "{header}");
            }
            assert_eq!(statuses(&[IP, "Host: localhost", "User-Agent: Mozilla/5.0"]), [200; 2]);
        }
    }
}
