//! `docs/reference/configuration.md` lists all keys, as the server knows them. After a change of the table of keys, write the page
//! again: `CORRAL_WRITE_PAGE=1 cargo test --workspace --test server_integration configuration_page`. `docs/security.md` explains
//! those for TLS and SASL.

use corral_server::config::keys::{KEYS, KeySupport};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/configuration.md");

const HEAD: &str = "\
# Configuration

`corral-server --config zoo.cfg` reads ZooKeeper's configuration file. `-o KEY=VALUE` sets one key and overrides the file.
Without a file, a server runs standalone on 127.0.0.1:2181 with its data in `./corral-data`.

- Keys that ZooKeeper accepts only as Java system properties (`-Dzookeeper.NAME`) are ordinary keys here, without the
  prefix. The [Java flags](../security.md#java-system-properties) in `java.env` and `JVMFLAGS` work, too.
- An unknown key is an error if it resembles a known key or a security setting, or is given with `-o`. Any other unknown key
  gets a warning, as does a misspelt key [in a container](../containers.md#variables-and-keys-without-effect) unless it concerns security.
- An invalid value is an error that names the allowed ones.
- `corral-server --check-config --config zoo.cfg` prints all errors and warnings, and each security setting with its
  source. It starts nothing, and reports [what a start would do with the data](../troubleshooting.md#check-before-a-start).

";

fn page() -> String {
    let mut page = HEAD.to_owned();
    let mut put = |text: &str| writeln!(page, "{text}").unwrap();
    put("## Supported keys\n\n| key | values | default | meaning |\n|---|---|---|---|");
    for key in KEYS {
        if let KeySupport::Supported { default, doc } = key.support {
            // A text in parentheses explains the default; anything else is a value.
            let default = match default {
                "" => "empty".to_owned(),
                text if text.starts_with('(') => text.trim_matches(['(', ')']).to_owned(),
                text if text.contains('(') => text.to_owned(),
                value => format!("`{value}`"),
            };
            put(&format!("| `{}` | {} | {default} | {doc} |", key.name, key.kind));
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
    put("\n## Ignored keys\n\nThey are accepted and have no effect, for the reason given.\n\n\
         | reason | keys |\n|---|---|");
    let mut ignored: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for key in KEYS {
        if let KeySupport::Ignored(reason) = key.support {
            ignored.entry(reason).or_default().push(key.name);
        }
    }
    ignored.iter().for_each(|(reason, keys)| put(&format!("| {reason} | {} |", names(keys))));
    page
}

#[test]
fn the_page_about_tls_has_all_its_keys() {
    let page = fs::read_to_string(PAGE.replace("reference/configuration.md", "security.md")).unwrap();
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
