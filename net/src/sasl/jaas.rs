//! Parses a JAAS file, in which Java programs say how they log in:
//!
//! ```text
//! Server {
//!     org.apache.zookeeper.server.auth.DigestLoginModule required
//!     user_bob="secret";
//! };
//! ```
//!
//! Input that Java rejects is rejected here too, with a more detailed error: Java reads an unquoted path as a comment,
//! and an unquoted `12ab` as a number.
//!
//! **Invariants**: no I/O, the path is used only for messages; a message names the line and never shows a value.
//!
//! **Not here**: encodings and line ends (the caller decodes the file); what a section means ([`super::Login`]).

use super::SaslError;
use super::login::{Login, Module};
use std::collections::BTreeMap;
use std::iter::Peekable;
use std::path::Path;
use std::str::Chars;

/// What stands behind the class of a login module. There is only one module in practice, so it changes nothing.
const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jaas {
    path: String,
    sections: BTreeMap<String, Login>,
}

impl Jaas {
    /// Parses the text of a file. `property` returns the Java property that a `${name}` in a value stands for. It
    /// rejects only what Java rejects, too.
    pub fn parse(path: &Path, text: &str, property: &dyn Fn(&str) -> Option<String>) -> Result<Jaas, SaslError> {
        let path = path.display().to_string();
        let mut parser = Parser { tokens: Tokens { rest: text.chars().peekable(), line: 1 }, property };
        match parser.sections(&path) {
            Ok(sections) => Ok(Jaas { path, sections }),
            Err(why) => Err(SaslError(format!("{path}:{}: {why}", parser.tokens.line))),
        }
    }

    pub fn section(&self, name: &str) -> Option<&Login> {
        self.sections.get(name)
    }

    /// For a section that must be there. The error lists the sections that the file has.
    pub fn needs(&self, name: &str) -> Result<&Login, SaslError> {
        self.section(name).ok_or_else(|| {
            let known = self.sections.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
            let known = if known.is_empty() { "it is empty".to_owned() } else { format!("it has {known}") };
            SaslError(format!("{}: there is no section {name}; {known}", self.path))
        })
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    /// A word, or a text in quotes.
    Text(String),
    /// One of `{ } ; =`.
    Mark(char),
    End,
}

struct Parser<'a> {
    tokens: Tokens<'a>,
    property: &'a dyn Fn(&str) -> Option<String>,
}

impl Parser<'_> {
    fn sections(&mut self, path: &str) -> Result<BTreeMap<String, Login>, String> {
        let mut sections = BTreeMap::new();
        loop {
            let name = match self.tokens.token()? {
                Token::End => return Ok(sections),
                Token::Text(name) => name,
                Token::Mark(mark) => return Err(format!("expected a section name, found {mark:?}")),
            };
            let location = format!("{path}:{}: section {name}", self.tokens.line);

            self.mark('{', "after the section name")?;
            let mut modules = Vec::new();
            while let Some(class) = self.text_or('}', "a login module")? {
                modules.push(self.module(class)?);
            }
            self.mark(';', "after the section's closing }")?;

            if sections.contains_key(&name) {
                return Err(format!("duplicate section {name}"));
            }
            sections.insert(name, Login::new(location, modules));
        }
    }

    fn module(&mut self, class: String) -> Result<Module, String> {
        let flag = self.text("a flag such as required after the login module")?;
        if !FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag)) {
            return Err(format!("no valid flag after the login module; allowed: {}", FLAGS.join(", ")));
        }

        let mut options = BTreeMap::new();
        while let Some(name) = self.text_or(';', "an option, or ; after the last one")? {
            self.mark('=', "after the option name")?;
            let value = self.text("an option value (a path needs double quotes)")?;
            let value = expand(&value, self.property).map_err(|why| format!("option {name:?}: {why}"))?;
            options.insert(name, value);
        }
        Ok(Module { class, options })
    }

    fn mark(&mut self, mark: char, location: &str) -> Result<(), String> {
        if self.tokens.token()? == Token::Mark(mark) { Ok(()) } else { Err(format!("expected {mark} {location}")) }
    }

    fn text(&mut self, what: &str) -> Result<String, String> {
        match self.tokens.token()? {
            Token::Text(text) => Ok(text),
            _ => Err(format!("expected {what}")),
        }
    }

    /// The next text, or `None` if there is this mark instead.
    fn text_or(&mut self, mark: char, what: &str) -> Result<Option<String>, String> {
        match self.tokens.token()? {
            Token::Text(text) => Ok(Some(text)),
            Token::Mark(found) if found == mark => Ok(None),
            _ => Err(format!("expected {what}")),
        }
    }
}

struct Tokens<'a> {
    rest: Peekable<Chars<'a>>,
    /// The line of the last token.
    line: usize,
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '$' | '-' | '*' | '.') || c >= '\u{a0}'
}

impl Tokens<'_> {
    fn take(&mut self) -> Option<char> {
        let c = self.rest.next()?;
        if c == '\n' {
            self.line += 1;
        }
        Some(c)
    }

    fn token(&mut self) -> Result<Token, String> {
        loop {
            let Some(c) = self.rest.peek().copied() else { return Ok(Token::End) };
            match c {
                '\0'..=' ' => {
                    self.take();
                }
                '/' => self.comment()?,
                '{' | '}' | ';' | '=' => {
                    self.take();
                    return Ok(Token::Mark(c));
                }
                '"' => return self.quoted().map(Token::Text),
                '0'..='9' | '.' | '-' => {
                    return Err(format!("a word cannot begin with {c:?}: put it in double quotes"));
                }
                _ if is_word(c) => {
                    return Ok(Token::Text(std::iter::from_fn(|| self.rest.next_if(|c| is_word(*c))).collect()));
                }
                '#' => return Err("comments begin with //, not with #".into()),
                '\'' => return Err("strings need double quotes, not single quotes".into()),
                ',' => return Err("options must not be separated by commas".into()),
                _ => return Err(format!("{c:?} must be in double quotes")),
            }
        }
    }

    /// A comment up to the end of the line, also after a single slash, or up to its own end.
    fn comment(&mut self) -> Result<(), String> {
        self.take();
        if self.rest.next_if_eq(&'*').is_none() {
            while self.rest.next_if(|c| *c != '\n').is_some() {}
            return Ok(());
        }

        let begun = self.line;
        let mut last = ' ';
        while let Some(c) = self.take() {
            if (last, c) == ('*', '/') {
                return Ok(());
            }
            last = c;
        }
        Err(format!("the comment that begins on line {begun} is not terminated"))
    }

    fn quoted(&mut self) -> Result<String, String> {
        self.take();
        let mut text = String::new();
        loop {
            let c = self.rest.next_if(|c| *c != '\n').ok_or("a quoted string must end on the same line")?;
            match c {
                '"' => return Ok(text),
                '\\' => {
                    let c = self.rest.next_if(|c| *c != '\n').ok_or("a quoted string must end on the same line")?;
                    text.push(self.escaped(c));
                }
                _ => text.push(c),
            }
        }
    }

    /// The character that a backslash and `c` stand for.
    fn escaped(&mut self, c: char) -> char {
        match c {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            '0'..='7' => {
                let mut code = c.to_digit(8).unwrap_or_default();
                // At most \377.
                let more_digits = if c <= '3' { 2 } else { 1 };
                for _ in 0..more_digits {
                    let Some(digit) = self.rest.next_if(|c| c.is_digit(8)).and_then(|c| c.to_digit(8)) else { break };
                    code = code * 8 + digit;
                }
                char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)
            }
            _ => c,
        }
    }
}

/// Replaces each `${name}` by the property, as Java does. `${{…}}` stays.
fn expand(value: &str, property: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut expanded = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${") {
        let end = if after.starts_with('{') { after.find("}}").map(|at| at + 1) } else { after.find('}') };
        let Some(end) = end else { break };

        expanded.push_str(before);
        match &after[..end] {
            "/" => expanded.push('/'),
            name if name.starts_with('{') => expanded.extend(["${", &after[..=end]]),
            name => match property(name).filter(|value| !value.is_empty()) {
                Some(value) => expanded.push_str(&value),
                None => return Err(format!("the Java property {name:?} is not defined; write its value instead")),
            },
        }
        rest = &after[end + 1..];
    }

    expanded.push_str(rest);
    Ok(expanded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Jaas, String> {
        let property = |name: &str| (name == "dir").then(|| "/etc/zk".to_owned());
        Jaas::parse(Path::new("jaas.conf"), text, &property).map_err(|error| error.to_string())
    }

    fn with(options: &str) -> Login {
        parse(&format!("S {{ a.B required {options}; }};")).unwrap().section("S").unwrap().clone()
    }

    #[test]
    fn an_ordinary_file_is_understood() {
        let text = "// for the server\nServer {\n  org.apache.zookeeper.server.auth.DigestLoginModule required\n  \
            user_super=\"adminsecret\" /* the\n boss */ user_bob=\"bobsecret\";\n};\n\n/ more\n\"Client\" { \
            com.sun.security.auth.module.Krb5LoginModule REQUIRED useKeyTab=true keyTab=\"/etc/bob.keytab\"; };";
        let jaas = parse(text).unwrap();
        let server = jaas.section("Server").unwrap();
        assert_eq!(server.is_kerberos(), Ok(false));
        assert_eq!(server.users().collect::<Vec<_>>(), [("bob", "bobsecret"), ("super", "adminsecret")]);
        assert_eq!(format!("{server:?}"), "Login(\"jaas.conf:2: section Server\")");
        let client = jaas.section("Client").unwrap();
        assert_eq!((client.is_kerberos(), client.option("keyTab")), (Ok(true), Some("/etc/bob.keytab")));
        let missing = "jaas.conf: there is no section QuorumServer; it has Client, Server";
        assert_eq!(jaas.needs("QuorumServer").unwrap_err().to_string(), missing);
    }

    #[test]
    fn values_mean_what_they_mean_in_java() {
        for (text, value) in [
            ("x=\"\"", ""),
            ("x=a-1.b_$*", "a-1.b_$*"),
            ("x=\u{e9}t\u{e9}", "\u{e9}t\u{e9}"),
            (r#"x="a\"b\\c\101\t""#, "a\"b\\cA\t"),
            (r#"x="\4011""#, " 11"),
            ("x=\"${dir}/k${/}t\"", "/etc/zk/k/t"),
            ("x=\"$$ ${{dir}} ${dir\"", "$$ ${{dir}} ${dir"),
            ("x=first x=last", "last"),
        ] {
            assert_eq!(with(text).option("x"), Some(value), "{text}");
        }
        assert_eq!(with("\"user_a@b\"=\"pw\"").users().collect::<Vec<_>>(), [("a@b", "pw")]);
    }

    #[test]
    fn what_java_refuses_is_explained() {
        for (text, why) in [
            ("S { a.B required x=1234; };", "1: a word cannot begin with '1': put it in double quotes"),
            ("S {\n a.B required x=/etc/zk;\n};", "3: expected an option value (a path needs double quotes)"),
            ("S { a.B required x='a'; };", "1: strings need double quotes, not single quotes"),
            ("S { a.B required x=a, y=b; };", "1: options must not be separated by commas"),
            ("# comment", "1: comments begin with //, not with #"),
            ("S { a.B required x=a };", "1: expected an option, or ; after the last one"),
            ("S { a.B required x=a; }", "1: expected ; after the section's closing }"),
            (
                "S { a.B x=a; };",
                "1: no valid flag after the login module; allowed: required, requisite, sufficient, optional",
            ),
            ("S { a.B required x=\"a\n\"; };", "1: a quoted string must end on the same line"),
            (
                "S { a.B required x=\"${home}\"; };",
                "1: option \"x\": the Java property \"home\" is not defined; write its value instead",
            ),
            ("S { };\nS { };", "2: duplicate section S"),
            ("\n/* a\n", "3: the comment that begins on line 2 is not terminated"),
            ("S { a.B required x=a@b; };", "1: '@' must be in double quotes"),
            ("{", "1: expected a section name, found '{'"),
        ] {
            assert_eq!(parse(text).unwrap_err(), format!("jaas.conf:{why}"), "{text}");
        }
        assert_eq!(
            parse("").unwrap().needs("Server").unwrap_err().to_string(),
            "jaas.conf: there is no section Server; it is empty"
        );
    }

    #[test]
    fn any_module_may_carry_passwords_and_kerberos_wins() {
        let why = |modules: &str| parse(&format!("S {{ {modules} }};")).unwrap().section("S").unwrap().is_kerberos();
        assert!(why("").unwrap_err().to_string().contains("it has no login module"));
        assert_eq!(why("org.apache.kafka.common.security.plain.PlainLoginModule required user_a=b;"), Ok(false));
        let both = "org.apache.zookeeper.server.auth.DigestLoginModule required; \
                    com.sun.security.auth.module.Krb5LoginModule required;";
        assert_eq!(why(both), Ok(true));
    }
}
