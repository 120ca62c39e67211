//! Loads the secrets for session passwords, from `sessionPassword.secrets` or from the file that overrides it.
//!
//! **Invariant**: a list that is set but unusable is an error, and never falls back to public passwords.
//!
//! **Not here**: the syntax of the list, and the passwords ([`corral_machine::clients::session_passwords`]).

use crate::config::{Config, Setting, text};
use corral_machine::clients::session_passwords::SessionPasswords;
use std::fs::File;
use std::io::{self, Read};

const INLINE_KEY: &str = "sessionPassword.secrets";
const PATH_KEY: &str = "sessionPassword.secretsPath";
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Returns the keys with which this server issues and verifies session passwords.
pub fn load(config: &Config) -> Result<SessionPasswords, String> {
    let find = |key| config.settings.iter().rfind(|setting| setting.key == key);
    let Some(Setting { key, value, origin }) = find(PATH_KEY).or_else(|| find(INLINE_KEY)) else {
        return Ok(SessionPasswords::default());
    };

    let list = if key == PATH_KEY {
        read(value).map_err(|error| format!("{origin}: {key}: the file cannot be read: {error}"))?
    } else {
        value.clone()
    };

    let allowed = "secrets such as those of `openssl rand -hex 32`, and the word public, separated by commas";
    SessionPasswords::parse(&list).map_err(|why| format!("{origin}: {key}: {why}; allowed: {allowed}"))
}

/// A warning if ZooKeeper would not accept the passwords from the configured secrets.
pub fn revert_warning(config: &Config) -> Option<String> {
    if load(config).is_ok_and(|passwords| !passwords.issues_configured_secret()) {
        return None;
    }

    Some(format!(
        "ZooKeeper cannot verify session passwords that come from a secret, so its clients will lose their sessions; \
         to keep them, first run all members as Corral with public as the first entry of {INLINE_KEY}"
    ))
}

fn read(path: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(text::decode(&bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::from_arguments;
    use corral_testkit::editors;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    fn config(settings: &[String]) -> Config {
        from_arguments(settings).unwrap().0
    }

    #[test]
    fn a_file_from_any_editor_overrides_the_inline_list() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secrets");
        let expected = load(&config(&[format!("{INLINE_KEY}={SECRET}, public")])).unwrap().fingerprints();
        let config = config(&[format!("{PATH_KEY}={}", path.display()), format!("{INLINE_KEY}=public")]);
        assert!(load(&config).err().unwrap().contains("cannot be read"));

        for bytes in editors::saved(&format!("# new, then old\n{SECRET} \n\npublic\n")).iter() {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(load(&config).unwrap().fingerprints(), expected);
        }
    }

    #[test]
    fn a_revert_warns_unless_public_passwords_are_issued() {
        assert_eq!(revert_warning(&config(&[])), None);
        assert_eq!(revert_warning(&config(&[format!("{INLINE_KEY}=public,{SECRET}")])), None);
        assert!(revert_warning(&config(&[format!("{INLINE_KEY}={SECRET},public")])).is_some());
    }
}
