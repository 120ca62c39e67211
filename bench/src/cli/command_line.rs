//! The command that repeats a run, for its report.
//!
//! **Invariants**: a shell reads the line as the arguments that this process got. It has the seed, also if the
//! user gave none, and it never has a password.
//!
//! **Not here**: the options.

use corral_engine::shell::quoted;
use corral_server::config::{Origin, Setting};

const SECRET_OPTIONS: [&str; 2] = ["--auth", "--coordinate-auth"];

/// The command line of this process. `seed` is the one that the run used, if it used one.
pub(crate) fn repeat(seed: Option<u64>) -> String {
    line(std::env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned()), seed)
}

/// A `key=value` as `--check-config` shows it. An option may precede it, as in `--option=key=value`.
pub(crate) fn without_secret(text: &str) -> String {
    for (at, _) in text.match_indices('=') {
        let key = &text[..at];
        let value = &text[at + 1..];
        let setting = Setting { key: key.trim().into(), value: value.into(), origin: Origin::CommandLine };
        if setting.shown() != value {
            return format!("{key}={}", setting.shown());
        }
    }
    text.to_owned()
}

fn line(arguments: impl Iterator<Item = String>, seed: Option<u64>) -> String {
    let mut line = vec!["corral-bench".to_owned()];
    let mut is_secret = false;
    let mut has_seed = false;

    for argument in arguments {
        has_seed |= argument == "--seed" || argument.starts_with("--seed=");
        if is_secret {
            line.push("USER:PASSWORD".to_owned());
        } else if let Some((option, _)) = argument.split_once('=')
            && SECRET_OPTIONS.contains(&option)
        {
            line.push(format!("{option}=USER:PASSWORD"));
        } else {
            line.push(quoted(&without_secret(&argument)));
        }
        is_secret = SECRET_OPTIONS.contains(&argument.as_str());
    }

    if !has_seed && let Some(seed) = seed {
        line.push(format!("--seed {seed}"));
    }
    line.join(" ")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_line_can_be_pasted_into_a_shell_and_has_no_password() {
        let line = |arguments: &[&str]| super::line(arguments.iter().map(|argument| (*argument).to_owned()), Some(7));
        assert_eq!(line(&["disks", "--rounds", "5"]), "corral-bench disks --rounds 5 --seed 7");
        assert_eq!(line(&["load", "--seed=3", "it's"]), r"corral-bench load --seed=3 'it'\''s'");
        for secret in [&["load", "--auth", "me:secret"][..], &["load", "--auth=me:secret"]] {
            assert!(!line(secret).contains("secret"));
            assert!(line(secret).contains("USER:PASSWORD"));
        }
        let settings = line(&["-o", "a.password =b=c", "--option=superDigest=d", "-oe=f"]);
        assert_eq!(settings, "corral-bench -o 'a.password =(hidden)' '--option=superDigest=(hidden)' -oe=f --seed 7");
    }
}
