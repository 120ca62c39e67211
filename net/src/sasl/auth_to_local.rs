//! Maps a Kerberos principal to its name in ACLs, according to `security.auth_to_local` and related settings.
//!
//! A principal `service/host@REALM` gets a short name from the first rule that matches. Then host and realm are
//! appended again, unless the settings remove them. The rules are those of Java's `KerberosName`, which has them from
//! Hadoop:
//!
//! - `DEFAULT` takes the first part if the realm is the default one;
//! - `RULE:[n:format](regex)s/from/to/g` is for principals with `n` parts. In `format`, `$0` is the realm and `$1` the
//!   first part. The expression must match the whole result, which is then changed as the program sed does. All but the
//!   brackets may be missing.
//!
//! **Not here**: authenticating the principal.

use regex_lite::{Captures, Regex};

/// One rule, with its parts as groups: `DEFAULT`, then number, format, expression, `from`, `to` and `g` of the other
/// form.
const RULE: &str = r"^\s*(?:(DEFAULT)|RULE:\[(\d+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?)";

/// How principals become names.
#[derive(Clone, Debug)]
pub struct NameRules {
    rules: Vec<Rule>,
    /// `kerberos.removeHostFromPrincipal`.
    pub removes_host: bool,
    /// `kerberos.removeRealmFromPrincipal`.
    pub removes_realm: bool,
}

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Form { parts: usize, format: Vec<Piece>, only: Option<Regex>, change: Option<Change> },
}

#[derive(Clone, Debug)]
struct Change {
    from: Regex,
    to: Vec<Piece>,
    everywhere: bool,
}

/// A piece of a text in which `$n` stands for something else.
#[derive(Clone, Debug)]
enum Piece {
    Text(String),
    Numbered(usize),
}

/// The parts of `service/host@REALM`. Host and realm may be missing.
struct Principal<'a> {
    service: &'a str,
    host: Option<&'a str>,
    realm: Option<&'a str>,
}

impl<'a> Principal<'a> {
    fn parse(text: &'a str) -> Option<Principal<'a>> {
        // Without a realm, everything is the name of a user.
        let Some((name, realm)) = text.split_once('@') else {
            return Some(Principal { service: text, host: None, realm: None });
        };
        let (service, host) = name.split_once('/').map_or((name, None), |(service, host)| (service, Some(host)));
        let has_more = host.is_some_and(|host| host.contains('/')) || realm.contains(['/', '@']);
        (!has_more).then_some(Principal { service, host, realm: Some(realm) })
    }
}

/// Returns true if a text can be the identity of a client in an access control list: a name, or a principal with its
/// realm.
pub fn is_principal(text: &str) -> bool {
    Principal::parse(text).is_some()
}

impl NameRules {
    /// Parses rules with white space between them.
    pub fn parse(text: &str) -> Result<NameRules, String> {
        let form = Regex::new(RULE).expect("the expression is valid");
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let found = form.captures(rest).ok_or_else(|| format!("{rest:?} does not begin with a rule"))?;
            let whole = found.get(0).expect("there is always the whole match").as_str();
            rules.push(Rule::new(&found).map_err(|why| format!("{:?}: {why}", whole.trim()))?);
            rest = rest[whole.len()..].trim_start();
        }
        Ok(NameRules { rules, removes_host: false, removes_realm: false })
    }

    /// The name of a principal. It is the whole principal if no rule fits.
    pub fn name(&self, principal: &str, default_realm: &str) -> String {
        let Some(parts) = Principal::parse(principal) else { return principal.to_owned() };
        let short = match parts.realm {
            None => Some(parts.service.to_owned()),
            Some(_) => self.rules.iter().find_map(|rule| rule.apply(&parts, default_realm)),
        };
        // Such a name would pass for that of another host or realm.
        let Some(mut name) = short.filter(|name| parts.realm.is_none() || !name.contains(['/', '@'])) else {
            return principal.to_owned();
        };

        if !self.removes_host
            && let Some(host) = parts.host
        {
            name.push('/');
            name.push_str(host);
        }
        if !self.removes_realm
            && let Some(realm) = parts.realm
        {
            name.push('@');
            name.push_str(realm);
        }
        name
    }
}

impl Rule {
    fn new(found: &Captures<'_>) -> Result<Rule, String> {
        let group = |number| found.get(number).map(|group| group.as_str());
        let Some(parts) = group(2) else { return Ok(Rule::Default) };
        let parts = parts.parse().map_err(|_| "the number of parts is too large".to_owned())?;
        let expression =
            |text: &str| Regex::new(text).map_err(|why| format!("the expression {text:?} is not supported: {why}"));

        let format = pieces(group(3).unwrap_or_default(), parts)?;
        let only = group(4).map(|only| expression(&format!("^(?:{only})$"))).transpose()?;
        let change = match group(5) {
            Some(from) => {
                let from = expression(from)?;
                let to = pieces(group(6).unwrap_or_default(), from.captures_len() - 1)?;
                Some(Change { from, to, everywhere: group(7).is_some() })
            }
            None => None,
        };
        Ok(Rule::Form { parts, format, only, change })
    }

    fn apply(&self, principal: &Principal<'_>, default_realm: &str) -> Option<String> {
        let Principal { service, host, realm } = *principal;
        let (parts, format, only, change) = match self {
            Rule::Default => return (realm == Some(default_realm)).then(|| service.to_owned()),
            Rule::Form { parts, format, only, change } => (*parts, format, only, change),
        };
        if parts != 1 + usize::from(host.is_some()) {
            return None;
        }

        let known = [realm.unwrap_or_default(), service, host.unwrap_or_default()];
        let name = join(format, |number| known.get(number).copied().unwrap_or_default());
        if only.as_ref().is_some_and(|only| !only.is_match(&name)) {
            return None;
        }

        let Some(Change { from, to, everywhere }) = change else { return Some(name) };
        let replace = |found: &Captures<'_>| join(to, |group| found.get(group).map_or("", |group| group.as_str()));
        // 0 means everywhere.
        Some(from.replacen(&name, usize::from(!everywhere), replace).into_owned())
    }
}

/// Splits a text at its `$n`, where `n` is at most `max`. A backslash takes the meaning from the next character.
fn pieces(text: &str, max: usize) -> Result<Vec<Piece>, String> {
    let mut pieces = Vec::new();
    let mut plain = String::new();
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '\\' => plain.extend(rest.next()),
            '$' => {
                let digits: String = std::iter::from_fn(|| rest.next_if(char::is_ascii_digit)).collect();
                let number = digits.parse().ok().filter(|number| *number <= max);
                let number =
                    number.ok_or_else(|| format!("${digits} is out of range; the highest reference is ${max}"))?;
                pieces.push(Piece::Text(std::mem::take(&mut plain)));
                pieces.push(Piece::Numbered(number));
            }
            _ => plain.push(c),
        }
    }

    pieces.push(Piece::Text(plain));
    Ok(pieces)
}

fn join<'a>(pieces: &'a [Piece], numbered: impl Fn(usize) -> &'a str) -> String {
    let text = |piece: &'a Piece| match piece {
        Piece::Text(text) => text.as_str(),
        Piece::Numbered(number) => numbered(*number),
    };
    pieces.iter().map(text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(rules: &str, principal: &str) -> String {
        NameRules::parse(rules).unwrap().name(principal, "LAB.EXAMPLE")
    }

    #[test]
    fn principals_keep_host_and_realm_unless_the_settings_remove_them() {
        for principal in ["bob@LAB.EXAMPLE", "svc/host1@LAB.EXAMPLE", "bob", "a/b", "bob@OTHER", "a@b@c", "a/b/c@d", ""]
        {
            assert_eq!(name("DEFAULT", principal), principal);
        }
        let mut rules = NameRules::parse("DEFAULT").unwrap();
        rules.removes_host = true;
        assert_eq!(rules.name("svc/host1@LAB.EXAMPLE", "LAB.EXAMPLE"), "svc@LAB.EXAMPLE");
        rules.removes_realm = true;
        assert_eq!(rules.name("svc/host1@LAB.EXAMPLE", "LAB.EXAMPLE"), "svc");
        assert_eq!(rules.name("svc/host1@OTHER", "LAB.EXAMPLE"), "svc/host1@OTHER", "no rule fits");
    }

    #[test]
    fn rules_change_names_as_in_java() {
        let short = |rules: &str, principal: &str| {
            let rules = NameRules { removes_host: true, removes_realm: true, ..NameRules::parse(rules).unwrap() };
            rules.name(principal, "LAB.EXAMPLE")
        };
        let rules = "RULE:[1:$1@$0](.*@OTHER)s/@.*//\nRULE:[2:$1;$2](^.*;admin$)s/;admin$// RULE:[2:root] DEFAULT";
        for (principal, expected) in [
            ("joe@OTHER", "joe"),
            ("joe@LAB.EXAMPLE", "joe"),
            ("joe/admin@ANY", "joe"),
            ("joe/other@ANY", "root"),
            ("joe@THIRD", "joe@THIRD"),
        ] {
            assert_eq!(short(rules, principal), expected, "{principal}");
        }
        assert_eq!(short(r"RULE:[1:$1]s/(a)(b)?/<$1\$>/g", "cabaa@X"), "c<a$><a$><a$>");
        assert_eq!(short("RULE:[1:$1]s/a/b/", "aa@X"), "ba");
        assert_eq!(short("RULE:[1:$1@x]", "a@X"), "a@X", "a name with a realm of its own is no name");
    }

    #[test]
    fn what_is_no_rule_is_named() {
        for (rules, why) in [
            ("DEFAULT RULE:[1]", "\"RULE:[1]\" does not begin with a rule"),
            ("RULE:[1:$2]", "\"RULE:[1:$2]\": $2 is out of range; the highest reference is $1"),
            ("RULE:[1:$1](a(?=b)", "\"RULE:[1:$1](a(?=b)\": the expression"),
        ] {
            let error = NameRules::parse(rules).unwrap_err();
            assert!(error.starts_with(why), "{error}");
        }
    }

    #[test]
    fn ids_in_access_control_lists() {
        assert!(["bob", "", "a/b/c", "bob@X", "a/b@X", "@"].iter().all(|id| is_principal(id)));
        assert!(["a@b@c", "a/b/c@d", "a@b/c"].iter().all(|id| !is_principal(id)));
    }
}
