//! `docs/reference/configuration.md` lists all keys, as the server knows them. After a change of the table of keys,
//! write the page again: `CORRAL_WRITE_PAGE=1 cargo test --workspace --test server_integration configuration_page`.
//! `docs/reference/security-settings.md` explains those for TLS and SASL.

use corral_server::config::keys::{KEYS, Key, KeySupport};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/configuration.md");

const HEAD: &str = "\
# Configuration

`corral-server --config zoo.cfg` reads ZooKeeper's configuration file. `-o KEY=VALUE` sets one key and overrides the file.
Without a file, a server runs standalone on 127.0.0.1:2181 with its data in `./corral-data`.

- Keys that ZooKeeper accepts only as Java system properties (`-Dzookeeper.NAME`) are ordinary keys here, without the
  prefix. The [Java flags](security-settings.md#java-system-properties) in `java.env` and `JVMFLAGS` work, too.
- An unknown key is an error if it resembles a known key or a security setting, or is given with `-o`. Any other unknown key
  gets a warning, as does a misspelt key [in a container](container-image.md#variables-and-keys-without-effect) unless it concerns security.
- A misnamed key is harmless if the key that it resembles already has the same value, so it only gets a warning in that case.
  A common example is `quorum.auth.learner.loginContext=QuorumLearner`.
- An invalid value is an error that names the allowed ones.
- `corral-server --check-config --config zoo.cfg` prints all errors and warnings, and each security setting with its
  source. It starts nothing, and reports [what a start would do with the data](failures.md#check-before-a-start).
";

/// The sections of the supported keys, each with the prefixes of its keys in their order. The longest prefix decides.
const SUBJECTS: [(&str, &str); 11] = [
    (
        "Common keys",
        "dataDir dataLogDir clientPort tickTime initLimit syncLimit server. maxClientCnxns autopurge. 4lw. jute.",
    ),
    ("Log and snapshots", "log. preAllocSize forceSync fsync. snap scrub. digest. datadir. db."),
    ("CPU and memory", "coreThreads replica.ownCore cpu. memory."),
    (
        "Connections and sessions",
        "minSessionTimeout maxSessionTimeout localSessions maxCnxns clientPortListenBacklog clientTcp nio. readonlymode.",
    ),
    ("Nodes and requests", "enforceQuota extendedTypes keeper. multiRead. znode."),
    (
        "Ensemble",
        "reconfigEnabled dynamicConfigFile standaloneEnabled peerType group. weight. observer syncEnabled leader replica. failover. \
         commitLogCount snapshotSizeFactor quorumListen multiAddress. connectToLearner cnxTimeout election \
         fastleader.",
    ),
    ("Throttling", "globalOutstandingLimit request_throttle throttled_ largeRequest connection_throttle netty."),
    (
        "Authentication and ACLs",
        "enforce.auth. skipACL enableEagerACLCheck Digest X509 sasl. SASL sessionRequire allowSasl letAnySasl superUser \
         zookeeper.superUser kerberos. security. quorum.auth. sessionPassword.",
    ),
    ("TLS for clients", "secureClientPort client.portUnification ssl."),
    ("TLS between members", "sslQuorum portUnification ssl.quorum."),
    ("Monitoring", "admin.enableServer admin.server admin. metricsProvider. audit."),
];

/// The prefix in [`SUBJECTS`] under which a key is listed.
fn prefix_of(key: &Key) -> &'static str {
    let prefixes = SUBJECTS.iter().flat_map(|(_, prefixes)| prefixes.split(' '));
    let longest = prefixes.filter(|prefix| key.name.starts_with(prefix)).max_by_key(|prefix| prefix.len());
    longest.unwrap_or_else(|| panic!("add {} to SUBJECTS", key.name))
}

/// A text in parentheses explains the default; anything else is a value.
fn default_cell(default: &str) -> String {
    match default {
        "" => "empty".to_owned(),
        text if text.starts_with('(') => text.trim_matches(['(', ')']).to_owned(),
        text if text.contains('(') => text.to_owned(),
        value => format!("`{value}`"),
    }
}

fn page() -> String {
    let mut page = HEAD.to_owned();
    let mut put = |text: &str| writeln!(page, "{text}").unwrap();

    for (title, prefixes) in SUBJECTS {
        put(&format!("\n## {title}\n\n| key | values | default | meaning |\n|---|---|---|---|"));
        for prefix in prefixes.split(' ') {
            for key in KEYS {
                if let KeySupport::Supported { default, doc } = key.support
                    && prefix_of(key) == prefix
                {
                    let values = key.kind.to_string().replace("a whole number from ", "");
                    put(&format!("| `{}` | {values} | {} | {doc} |", key.name, default_cell(default)));
                }
            }
        }
    }

    put("\n## Keys that are not implemented yet\n\nThe server starts, and one warning lists those that are set. \
         `authProvider.*` is honoured if it names one of ZooKeeper's own providers \
         for SASL, X.509, digests or addresses, and ignored for any other class.\n");
    let names = |all: &[&str]| all.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ");
    let waiting: Vec<&str> =
        KEYS.iter().filter(|key| matches!(key.support, KeySupport::NotYet)).map(|key| key.name).collect();
    put(&names(&waiting));

    put("\n## Rejected keys\n\nThe server does not start if one is set.\n\n| key | reason |\n|---|---|");
    for key in KEYS {
        if let KeySupport::Refused { reason, except } = key.support {
            let except = except.map_or(String::new(), |value| format!(" (`{value}` is accepted)"));
            put(&format!("| `{}` | {reason}{except} |", key.name));
        }
    }

    put("\n## Ignored keys\n\nThey are accepted and have no effect on a running server, for the reason given.\n\n\
         | reason | keys |\n|---|---|");
    let mut ignored: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for key in KEYS {
        if let KeySupport::Ignored(reason) = key.support {
            ignored.entry(reason).or_default().push(key.name);
        }
    }
    for (reason, keys) in ignored.iter() {
        put(&format!("| {reason} | {} |", names(keys)));
    }
    page
}

#[test]
fn the_page_about_tls_has_all_its_keys() {
    let page = fs::read_to_string(PAGE.replace("configuration.md", "security-settings.md")).unwrap();
    let starts = ["ssl.", "secureClientPort", "client.portUnification", "X509AuthenticationProvider.", "netty."];
    for key in KEYS.iter().filter(|key| starts.iter().any(|start| key.name.starts_with(start))) {
        // Many keys for other servers mean the same as those for clients.
        let same = key.name.replacen("ssl.quorum.", "ssl.", 1);
        let has = |name: &str| page.contains(&format!("`{name}`")) || page.contains(&format!("`{name}="));
        let is_explained = has(key.name) || has(&same);
        let has_effect = matches!(key.support, KeySupport::Supported { .. });
        assert!(is_explained || !has_effect, "{} is missing", key.name);
    }
}

#[test]
fn the_page_lists_the_keys_as_the_server_knows_them() {
    let page = page();
    if std::env::var_os("CORRAL_WRITE_PAGE").is_some() {
        fs::write(PAGE, &page).unwrap();
    }
    let written = fs::read_to_string(PAGE).unwrap_or_default();
    let differs = page.lines().zip(written.lines()).find(|(now, old)| now != old);
    assert!(page == written, "write the page again (see the head of this file): {differs:?}");
}
