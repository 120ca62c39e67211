//! One section of a JAAS file: which mechanism it selects, and its options.
//!
//! **Invariant**: no message and no debug output has the value of an option. Some are passwords, and all of them may
//! be.
//!
//! **Not here**: the syntax of the file ([`super::jaas`]); what each mechanism does with the options.

use super::SaslError;
use std::collections::BTreeMap;
use std::fmt;

/// How the modules for Kerberos are called, whoever has made the JVM.
const KERBEROS: &str = ".Krb5LoginModule";
/// In a section of an accepting side, the names of users begin with this.
const USER: &str = "user_";

/// A section of a JAAS file.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// File, line and name, for messages.
    location: String,
    modules: Vec<Module>,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Module {
    pub(super) class: String,
    pub(super) options: BTreeMap<String, String>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Login").field(&self.location).finish()
    }
}

impl Login {
    pub(super) fn new(location: String, modules: Vec<Module>) -> Login {
        Login { location, modules }
    }

    pub(super) fn error(&self, why: impl fmt::Display) -> SaslError {
        SaslError(format!("{}: {why}", self.location))
    }

    /// Returns true if the section selects Kerberos, and false for DIGEST-MD5. As in ZooKeeper, Kerberos wins, and any
    /// other module, such as Kafka's, only carries the names and passwords.
    pub(super) fn is_kerberos(&self) -> Result<bool, SaslError> {
        if self.modules.is_empty() {
            return Err(self.error("it has no login module"));
        }
        Ok(self.modules.iter().any(|module| module.class.ends_with(KERBEROS)))
    }

    /// A warning if the section has passwords that nobody can use.
    pub fn idle_users(&self) -> Option<String> {
        let why = "its password users cannot log in, because it also configures Kerberos; remove one of the two";
        (self.is_kerberos() == Ok(true) && self.users().next().is_some()).then(|| self.error(why).0)
    }

    pub(super) fn option(&self, name: &str) -> Option<&str> {
        self.modules.iter().find_map(|module| module.options.get(name)).map(String::as_str)
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.option(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The users of an accepting side with their passwords.
    pub(super) fn users(&self) -> impl Iterator<Item = (&str, &str)> {
        let options = self.modules.iter().flat_map(|module| &module.options);
        options.filter_map(|(name, password)| Some((name.strip_prefix(USER)?, password.as_str())))
    }

    /// Replaces the password of a user. Returns false if the section does not have this user.
    pub fn set_password(&mut self, user: &str, password: &str) -> bool {
        let option = format!("{USER}{user}");
        let mut is_known = false;
        for module in &mut self.modules {
            if let Some(stored) = module.options.get_mut(&option) {
                *stored = password.to_owned();
                is_known = true;
            }
        }
        is_known
    }
}
