//! Summarizes the effective security settings for the operator, at startup and with `--check-config`.
//!
//! **Invariant**: the check loads the same files in the same way as startup does, and changes nothing.
//!
//! **Not here**: settings without effect ([`crate::config`]), loading each part ([`crate::auth::certificates`],
//! `crate::auth::logins`, `super::peers::sasl`).

use super::peers::sasl;
use crate::admin::authorization::Policy;
use crate::admin::command_table::{Access, COMMANDS};
use crate::auth::{certificates, logins, session_secrets};
use crate::config::{Config, FourLetterWords, Https};
use corral_machine::clients::session_passwords::SessionPasswords;
use corral_machine::options::Scheme;
use corral_net::tls::ClientAuth;
use corral_zab::server_spec::is_loopback;

/// What `--check-config` prints about security.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The settings with their sources, and what the files hold. Empty without any security setting.
    pub lines: Vec<String>,
    /// One line each.
    pub warnings: Vec<String>,
}

/// Loads the stores, the JAAS file and the session secrets, and tests them.
pub fn check(config: &Config) -> Result<Summary, String> {
    let client_certificates = certificates::for_clients(config).map_err(|error| error.to_string())?;
    let peer_certificates = certificates::for_peers(config).map_err(|error| error.to_string())?;

    let mut warnings: Vec<String> =
        client_certificates.iter().flat_map(|certificates| certificates.warnings()).collect();
    warnings.extend(peer_certificates.iter().flat_map(|certificates| certificates.warnings()));
    let logins = logins::load(config, &mut warnings)?;
    let session_passwords = session_secrets::load(config)?;
    warnings.extend(open_commands(config, &session_passwords));
    warnings.extend(open_words(config, &session_passwords));

    let settings = config.security_settings();
    let mut lines: Vec<String> = settings
        .iter()
        .map(|setting| format!("security: {}={} ({})", setting.key, setting.shown().escape_debug(), setting.origin))
        .collect();
    if !settings.is_empty() || leadership_words(config).is_some() {
        lines.push(format!("access: {}", access(config, &session_passwords, None)));
    }

    if let Some(certificates) = client_certificates {
        lines.push(format!("certificate: {}", certificates.describe()));
    }
    if let Some(certificates) = peer_certificates {
        lines.push(format!("certificate for other servers: {}", certificates.describe()));
    }
    if let Some(logins) = logins {
        lines.push(format!("sasl: {}", logins.acceptors));
    }
    if let Some(acceptors) = sasl::describe(config)? {
        lines.push(format!("sasl for other members: {acceptors}"));
    }
    Ok(Summary { lines, warnings })
}

/// Says in one line who may connect, use the protected admin commands, move the leadership by a four-letter word, and
/// resume a session. `is_root_open`: the ACL of `/` gives everybody all permissions, if that is known.
pub(super) fn access(config: &Config, passwords: &SessionPasswords, is_root_open: Option<bool>) -> String {
    let mut parts = vec![format!("clients: {}", clients(config).as_deref().unwrap_or("anyone"))];
    if config.members.is_some() {
        parts.push(format!("members: {}", members(config)));
    }

    let policy = Policy::new(config, passwords.has_configured_secret());
    let operators = match is_root_open {
        Some(false) => operators_with_restricted_acl(config, &policy),
        Some(true) => operators_with_open_acl(config, &policy),
        None => format!("{}, unless the ACL of / is restricted", operators_with_open_acl(config, &policy)),
    };

    let mut changing = Vec::new();
    for command in COMMANDS {
        match (command.access, policy.is_enabled(command)) {
            (Access::RevealsData { what, .. }, true) => {
                parts.push(format!("{what}: operators who may read every node"))
            }
            (Access::RevealsData { what, .. }, false) => parts.push(format!("{what}: nobody")),
            (Access::ChangesState(_), true) => changing.push(command.name),
            (Access::ChangesState(_), false) | (Access::Public | Access::Unsupported(_), _) => {}
        }
    }
    if !changing.is_empty() {
        parts.push(format!("{}: {operators}", changing.join(", ")));
    }
    if let Some(words) = leadership_words(config) {
        let who = if config.needs_client_certificate() { "any trusted certificate" } else { "anyone" };
        parts.push(format!("{words}: {who} that reaches the client port"));
    }

    parts.extend(sessions(config, passwords).map(|who| format!("sessions: {who}")));
    parts.join("; ")
}

/// Who may use the protected admin commands while the ACL of `/` is open.
fn operators_with_open_acl(config: &Config, policy: &Policy<'_>) -> String {
    let host = config.http.admin.as_ref().map_or("", |(host, _)| host);
    if needs_operator_certificate(config) {
        return format!("any trusted certificate that reaches {host}");
    }
    if policy.trusts_open_acl || is_loopback(host) {
        return format!("anyone that reaches {host}");
    }

    let others = if asks_for_operator_certificate(config) { " or with a trusted certificate" } else { "" };
    format!("anyone on this host{others}")
}

/// Who may use the protected admin commands while the ACL of `/` is restricted.
fn operators_with_restricted_acl(config: &Config, policy: &Policy<'_>) -> String {
    let permitted = "identities with all permissions on /";
    if policy.trusts_open_acl || needs_operator_certificate(config) {
        return permitted.to_owned();
    }

    let others = if asks_for_operator_certificate(config) { " or have a trusted certificate" } else { "" };
    format!("the superuser, and {permitted} that are on this host{others}")
}

/// Who may resume a session. `None` for a server that trusts its network anyway.
fn sessions(config: &Config, passwords: &SessionPasswords) -> Option<String> {
    if passwords.has_configured_secret() {
        let who = if passwords.accepts_public() { "any client that knows the id" } else { "only their owners" };
        return Some(format!("{who} (secrets {})", passwords.fingerprints()));
    }

    let automatic = "only their owners, once all members support the automatic secret";
    let public = "any client that knows the id (sessionPassword.secrets is public)";
    config.authenticates_clients().then(|| if passwords.is_automatic() { automatic } else { public }.to_owned())
}

/// A warning if clients or sessions are protected, but admin commands need nothing except an open ACL on `/`.
pub(super) fn open_commands(config: &Config, passwords: &SessionPasswords) -> Option<String> {
    let policy = Policy::new(config, passwords.has_configured_secret());
    if !policy.is_secured || needs_operator_certificate(config) {
        return None;
    }

    let mut names = Vec::new();
    for command in COMMANDS {
        if matches!(command.access, Access::ChangesState(_)) && policy.is_enabled(command) {
            names.push(command.name);
        }
    }
    if names.is_empty() {
        return None;
    }

    let protection =
        if config.authenticates_clients() { "clients must authenticate" } else { "sessions have a secret" };
    let remedy = if config.access.skip {
        "remove skipACL and restrict that ACL"
    } else {
        "restrict that ACL, which until then any client can take over"
    };
    Some(format!(
        "{protection}, but while the ACL of / is open, {} can use the admin commands {}; {remedy}, or set \
         admin.enableServer=false",
        operators_with_open_acl(config, &policy),
        names.join(", ")
    ))
}

/// The four-letter words that move the leadership and are allowed. `None` if there is none.
fn leadership_words(config: &Config) -> Option<String> {
    let words: Vec<&str> = FourLetterWords::LEADERSHIP.into_iter().filter(|word| config.words.allows(word)).collect();
    (!words.is_empty()).then(|| words.join(", "))
}

/// A warning if clients or sessions are protected, but a four-letter word lets anyone move the leadership.
pub(super) fn open_words(config: &Config, passwords: &SessionPasswords) -> Option<String> {
    let words = leadership_words(config)?;
    if !Policy::new(config, passwords.has_configured_secret()).is_secured || config.needs_client_certificate() {
        return None;
    }

    Some(format!(
        "4lw.commands.whitelist has {words}, so anyone that reaches the client port can move the leadership without a \
         login; use the admin command transfer_leadership instead"
    ))
}

/// What a client needs. `None`: nothing that it could not make up.
fn clients(config: &Config) -> Option<String> {
    let enforced = &config.access.enforced;
    let needs_certificate = config.needs_client_certificate();
    // Every client has an address, and can send some password.
    let needs_login =
        !enforced.is_empty() && enforced.iter().all(|scheme| matches!(scheme, Scheme::Sasl | Scheme::X509));

    let name = |scheme: &Scheme| if *scheme == Scheme::Sasl { "a SASL login" } else { "a trusted certificate" };
    match (needs_certificate, needs_login) {
        (true, _) if *enforced == [Scheme::Sasl] => Some("with a trusted certificate and a SASL login".to_owned()),
        (true, _) => Some("with a trusted certificate".to_owned()),
        (false, true) => Some(format!("with {}", enforced.iter().map(name).collect::<Vec<_>>().join(" or "))),
        (false, false) => None,
    }
}

fn members(config: &Config) -> &'static str {
    let needs_certificate = config.peer_tls.as_ref().is_some_and(|tls| {
        tls.members.is_some_and(|mode| !mode.takes_plain) && tls.options.client_auth == ClientAuth::Need
    });
    match (needs_certificate, config.peer_sasl.as_ref().is_some_and(|sasl| sasl.is_required)) {
        (true, true) => "with a trusted certificate and a SASL login",
        (true, false) => "with a trusted certificate",
        (false, true) => "with a SASL login",
        (false, false) => "anyone",
    }
}

fn asks_for_operator_certificate(config: &Config) -> bool {
    config.http.https != Https::Off && config.is_on("admin.needClientAuth")
}

fn needs_operator_certificate(config: &Config) -> bool {
    config.http.https == Https::Only
        && config.peer_tls.as_ref().is_some_and(|tls| tls.options.operator_auth == ClientAuth::Need)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Defaults, load};

    #[test]
    fn one_line_says_who_gets_in() {
        struct Case {
            settings: String,
            is_root_open: bool,
            expected: &'static str,
            is_warned: bool,
        }

        let login = "sasl.jaasFile=/j enforce.auth.enabled=true enforce.auth.schemes=";
        let cases = [
            Case {
                settings: "tickTime=1".to_owned(),
                is_root_open: true,
                expected: "clients: anyone; snapshots: READERS; CHANGES: anyone that reaches 127.0.0.1",
                is_warned: false,
            },
            Case {
                settings: format!("{login}sasl"),
                is_root_open: true,
                expected: "clients: with a SASL login; snapshots: READERS; \
                           CHANGES: anyone that reaches 127.0.0.1",
                is_warned: true,
            },
            Case {
                settings: format!("{login}sasl admin.serverAddress=0.0.0.0"),
                is_root_open: true,
                expected: "clients: with a SASL login; snapshots: READERS; CHANGES: anyone on this host",
                is_warned: true,
            },
            Case {
                settings: format!("{login}sasl admin.serverAddress=:: admin.trustOpenAcl=true"),
                is_root_open: true,
                expected: "clients: with a SASL login; snapshots: READERS; CHANGES: anyone that reaches ::",
                is_warned: true,
            },
            Case {
                settings: format!("{login}sasl admin.enableServer=false"),
                is_root_open: true,
                expected: "clients: with a SASL login; snapshots: nobody",
                is_warned: false,
            },
            Case {
                settings: format!("{login}sasl,digest"),
                is_root_open: false,
                expected: "clients: anyone; snapshots: READERS; \
                           CHANGES: the superuser, and identities with all permissions on / that are on this host",
                is_warned: true,
            },
            Case {
                settings: "admin.trustOpenAcl=true".to_owned(),
                is_root_open: false,
                expected: "clients: anyone; snapshots: READERS; CHANGES: identities with all permissions on /",
                is_warned: false,
            },
            Case {
                settings: format!("{login}sasl,x509 admin.snapshot.enabled=false"),
                is_root_open: true,
                expected: "clients: with a SASL login or a trusted certificate; snapshots: nobody; \
                           CHANGES: anyone that reaches 127.0.0.1",
                is_warned: true,
            },
        ];
        for Case { settings, is_root_open, expected, is_warned } in cases {
            let settings: Vec<String> = settings.split(' ').map(str::to_owned).collect();
            let (config, _) = load(None, &settings, &Defaults { cores: 1 }).unwrap();
            let line = access(&config, &SessionPasswords::default(), Some(is_root_open));
            let line = line.replace("close_connection, end_session, shed_connections, transfer_leadership", "CHANGES");
            let line = line.replace("operators who may read every node", "READERS");
            let sessions = "; sessions: only their owners, once all members support the automatic secret";
            assert_eq!(line.strip_suffix(sessions).unwrap_or(&line), expected);
            assert_eq!(line.ends_with(sessions), !config.access.enforced.is_empty());
            assert_eq!(open_commands(&config, &SessionPasswords::default()).is_some(), is_warned);
        }
    }

    #[test]
    fn the_words_that_move_the_leadership_are_reported() {
        let login = "sasl.jaasFile=/j enforce.auth.enabled=true enforce.auth.schemes=sasl";
        for (words, more, expected, is_warned) in [
            ("*", login, None, false),
            ("*,ydld", "", Some("ydld"), false),
            ("ydld,rqld", login, Some("rqld, ydld"), true),
        ] {
            let settings = format!("4lw.commands.whitelist={words} {more}");
            let settings: Vec<String> = settings.split_whitespace().map(str::to_owned).collect();
            let (config, _) = load(None, &settings, &Defaults { cores: 1 }).unwrap();

            let line = access(&config, &SessionPasswords::default(), Some(false));
            let reported = line.split("; ").find_map(|part| part.strip_suffix(": anyone that reaches the client port"));
            assert_eq!(reported, expected, "{line}");
            assert_eq!(open_words(&config, &SessionPasswords::default()).is_some(), is_warned, "{words}");
        }
    }
}
