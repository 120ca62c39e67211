//! DIGEST-MD5 (RFC 2831) with `qop=auth`, as Java does it: a client proves that it knows a password, and so does the
//! server.
//!
//! | who | token |
//! |---|---|
//! | client | empty |
//! | server | the challenge, with a nonce |
//! | client | the response: user, nonce, and a hash with the password |
//! | server | `rspauth`, a hash that only somebody with the password can make |
//!
//! **Invariants**: an unknown user takes the same work and gets the same answer as a wrong password; hashes are
//! compared in constant time; of the passwords, only hashes stay in memory on the accepting side.
//!
//! **Not here**: whether DIGEST-MD5 is wanted at all ([`super::Login`]).

use super::login::Login;
use super::nonce::Nonce;
use super::{Names, Refused, SaslError, Step};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// Upper bound for a response, in bytes. Java has the same one.
const RESPONSE_MAX: usize = 4096;
/// Upper bound for a challenge, in bytes. Java has the same one.
const CHALLENGE_MAX: usize = 2048;
/// How often this nonce was used. There is only one login with each.
const FIRST: &[u8] = b"00000001";
/// A user's name is shown in the log up to this length.
const SHOWN_MAX: usize = 64;

type Hash = [u8; 16];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directive {
    /// The name in lower case.
    pub name: String,
    /// The value without quotes and escapes.
    pub value: Vec<u8>,
}

/// Parses the directives of a token, which have commas or white space between them. Values may have quotes.
pub fn directives(token: &[u8]) -> Result<Vec<Directive>, &'static str> {
    let mut found = Vec::new();
    let mut rest = token;
    loop {
        while let [b',' | b' ' | b'\t' | b'\r' | b'\n', after @ ..] = rest {
            rest = after;
        }
        if rest.is_empty() {
            return Ok(found);
        }

        let end = rest.iter().position(|byte| *byte == b'=').ok_or("a name has no value")?;
        let name = rest[..end].trim_ascii_end();
        if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'"' | b',')) {
            return Err("a value has no name");
        }
        let name = String::from_utf8_lossy(name).to_ascii_lowercase();

        let (value, after) = value(rest[end + 1..].trim_ascii_start())?;
        rest = after;
        found.push(Directive { name, value });
    }
}

/// The value at the beginning of `text`, and what follows it.
fn value(text: &[u8]) -> Result<(Vec<u8>, &[u8]), &'static str> {
    let Some(quoted) = text.strip_prefix(b"\"") else {
        let end = text.iter().position(|byte| *byte == b',' || byte.is_ascii_whitespace()).unwrap_or(text.len());
        let (value, rest) = text.split_at(end);
        return Ok((value.to_vec(), rest));
    };

    let mut value = Vec::new();
    let mut bytes = quoted.iter();
    loop {
        match bytes.next() {
            Some(b'"') => return Ok((value, bytes.as_slice())),
            Some(b'\\') => value.push(*bytes.next().ok_or("unterminated quoted value")?),
            Some(byte) => value.push(*byte),
            None => return Err("unterminated quoted value"),
        }
    }
}

struct Directives(Vec<Directive>);

impl Directives {
    fn parse(token: &[u8], max: usize) -> Result<Directives, Refused> {
        if token.len() > max {
            return Err(Refused::new(format!("a token of {} bytes is too long for DIGEST-MD5", token.len())));
        }
        let all = directives(token).map_err(|why| Refused::new(format!("invalid DIGEST-MD5 token: {why}")))?;
        Ok(Directives(all))
    }

    /// The value of a directive that may be there once.
    fn get(&self, name: &str) -> Result<Option<&[u8]>, Refused> {
        let mut all = self.0.iter().filter(|directive| directive.name == name);
        let first = all.next().map(|directive| &*directive.value);
        if all.next().is_some() { Err(Refused::new(format!("{name} appears twice"))) } else { Ok(first) }
    }

    /// The value of a directive that must be there once.
    fn require(&self, name: &str) -> Result<&[u8], Refused> {
        self.get(name)?.ok_or_else(|| Refused::new(format!("invalid DIGEST-MD5 token: {name} is missing")))
    }
}

/// A text as it is hashed: in ISO 8859-1 if that has all its characters, and else in UTF-8.
fn hashed_form(text: &str) -> Vec<u8> {
    let latin = text.chars().map(|c| u8::try_from(u32::from(c)).ok()).collect::<Option<Vec<u8>>>();
    latin.unwrap_or_else(|| text.as_bytes().to_vec())
}

fn hash(parts: &[&[u8]]) -> Hash {
    let mut hasher = Md5::new();
    for (index, part) in parts.iter().enumerate() {
        if index > 0 {
            hasher.update(b":");
        }
        hasher.update(part);
    }
    hasher.finalize().into()
}

fn hex(hash: Hash) -> String {
    hash.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// What a user's password becomes.
fn secret(user: &str, realm: &str, password: &str) -> Hash {
    hash(&[&hashed_form(user), &hashed_form(realm), &hashed_form(password)])
}

/// What both sides know when they compute their hashes.
struct Exchange<'a> {
    secret: Hash,
    nonce: &'a [u8],
    cnonce: &'a [u8],
    uri: &'a [u8],
    authzid: Option<&'a [u8]>,
}

impl Exchange<'_> {
    /// The proof of one side. `method` is `AUTHENTICATE` for the client, and empty for the server.
    fn proof(&self, method: &str) -> String {
        let mut session: Vec<&[u8]> = vec![&self.secret, self.nonce, self.cnonce];
        session.extend(self.authzid);
        let session = hex(hash(&session));
        let request = hex(hash(&[method.as_bytes(), self.uri]));
        hex(hash(&[session.as_bytes(), self.nonce, FIRST, self.cnonce, b"auth", request.as_bytes()]))
    }

    fn client_proof(&self) -> String {
        self.proof("AUTHENTICATE")
    }

    fn server_proof(&self) -> String {
        self.proof("")
    }
}

/// The users that a server knows.
#[derive(Clone)]
pub(super) struct Users {
    names: Names,
    secrets: Arc<BTreeMap<String, Hash>>,
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Users").field(&self.secrets.len()).finish()
    }
}

impl fmt::Display for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.secrets.len();
        write!(f, "{count} user{}", if count == 1 { "" } else { "s" })
    }
}

impl Users {
    pub(super) fn new(login: &Login, names: Names) -> Result<Users, SaslError> {
        let secret = |(user, password): (&str, &str)| (user.to_owned(), secret(user, names.realm, password));
        let secrets: BTreeMap<String, Hash> = login.users().map(secret).collect();
        if secrets.is_empty() {
            return Err(login.error("it has no users; add lines of the form user_NAME=\"PASSWORD\""));
        }
        Ok(Users { names, secrets: Arc::new(secrets) })
    }

    pub(super) fn begin(&self, nonce: Nonce) -> Acceptor {
        Acceptor { users: self.clone(), nonce: STANDARD.encode(nonce), phase: Phase::New }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    New,
    /// The other side has the challenge, or the response.
    Waiting,
    Done,
    Failed,
}

/// The accepting side of one connection.
#[derive(Debug)]
pub(super) struct Acceptor {
    users: Users,
    nonce: String,
    phase: Phase,
}

impl Acceptor {
    pub(super) fn step(&mut self, token: &[u8]) -> Result<Step, Refused> {
        match std::mem::replace(&mut self.phase, Phase::Failed) {
            // What a client sends first has no meaning: it would continue an earlier login, which is never possible.
            Phase::New => {
                self.phase = Phase::Waiting;
                let realm = self.users.names.realm;
                let nonce = &self.nonce;
                let challenge = format!("realm=\"{realm}\",nonce=\"{nonce}\",charset=utf-8,algorithm=md5-sess");
                Ok(Step::Continue(challenge.into_bytes()))
            }
            Phase::Waiting => {
                let done = self.verify_response(token)?;
                self.phase = Phase::Done;
                Ok(done)
            }
            Phase::Done | Phase::Failed => Err(Refused::new("it sent a token after authentication had finished")),
        }
    }

    fn verify_response(&self, response: &[u8]) -> Result<Step, Refused> {
        let given = Directives::parse(response, RESPONSE_MAX)?;
        let Names { protocol, realm } = self.users.names;
        let is_utf_8 = match given.get("charset")? {
            None => false,
            Some(charset) if charset.eq_ignore_ascii_case(b"utf-8") => true,
            Some(_) => return Err(Refused::new("it uses a charset other than utf-8")),
        };
        let username = given.require("username")?;
        let user = if is_utf_8 {
            String::from_utf8_lossy(username).into_owned()
        } else {
            username.iter().copied().map(char::from).collect()
        };

        let uri = given.require("digest-uri")?;
        if !uri.eq_ignore_ascii_case(format!("{protocol}/{realm}").as_bytes()) {
            return Err(Refused::new(format!("its digest-uri is not {protocol}/{realm}")));
        }
        for (name, wanted) in [("realm", realm.as_bytes()), ("nonce", self.nonce.as_bytes())] {
            if given.require(name)? != wanted {
                return Err(Refused::new(format!("its {name} does not match the challenge")));
            }
        }
        // Java's server needs neither the count nor its leading zeros. The hashes always have `FIRST`.
        let is_first = |count| str::from_utf8(count).is_ok_and(|count| u32::from_str_radix(count, 16) == Ok(1));
        if !given.get("nc")?.is_none_or(is_first) {
            return Err(Refused::new("its nc does not match the challenge"));
        }
        if given.get("qop")?.is_some_and(|qop| qop != b"auth") {
            return Err(Refused::new("it requires SASL encryption, which is not supported; use TLS"));
        }

        let known = self.users.secrets.get(&user);
        let exchange = Exchange {
            secret: known.copied().unwrap_or_default(),
            nonce: self.nonce.as_bytes(),
            cnonce: given.require("cnonce")?,
            uri,
            authzid: given.get("authzid")?,
        };

        let is_right = is_equal(&exchange.client_proof(), given.require("response")?);
        let reply = format!("rspauth={}", exchange.server_proof());
        if !is_right || known.is_none() {
            let shown: String = user.chars().take(SHOWN_MAX).collect();
            return Err(Refused::new(format!("there is no user {shown:?} with this password")));
        }
        Ok(Step::Done { reply: Some(reply.into_bytes()), name: user })
    }
}

fn is_equal(expected: &str, given: &[u8]) -> bool {
    expected.as_bytes().ct_eq(given).into()
}

/// The user as whom this side logs in.
#[derive(Clone)]
pub(super) struct User {
    names: Names,
    name: String,
    password: String,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("User").field(&self.name).finish()
    }
}

impl User {
    pub(super) fn new(login: &Login, names: Names) -> Result<User, SaslError> {
        let require = |option| {
            let missing = || login.error(format!("there is no {option}; add {option}=\"…\""));
            login.option(option).map(str::to_owned).ok_or_else(missing)
        };
        Ok(User { names, name: require("username")?, password: require("password")? })
    }

    pub(super) fn begin(&self, nonce: Nonce) -> Initiator {
        Initiator { user: self.clone(), cnonce: STANDARD.encode(nonce), phase: Phase::New, expected: String::new() }
    }
}

/// The dialling side of one connection.
pub(super) struct Initiator {
    user: User,
    cnonce: String,
    phase: Phase,
    /// The proof that the server has to send.
    expected: String,
}

impl fmt::Debug for Initiator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Initiator").field(&self.user).field(&self.phase).finish()
    }
}

impl Initiator {
    pub(super) fn step(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, Refused> {
        match std::mem::replace(&mut self.phase, Phase::Failed) {
            Phase::New => {
                let response = self.respond(token)?;
                self.phase = Phase::Waiting;
                Ok(Some(response))
            }
            Phase::Waiting => {
                let given = Directives::parse(token, CHALLENGE_MAX)?;
                if !is_equal(&self.expected, given.require("rspauth")?) {
                    return Err(Refused::new("the server has not proved that it knows the password"));
                }
                self.phase = Phase::Done;
                Ok(None)
            }
            Phase::Done | Phase::Failed => {
                Err(Refused::new("the server sent a token after authentication had finished"))
            }
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.phase == Phase::Done
    }

    fn respond(&mut self, challenge: &[u8]) -> Result<Vec<u8>, Refused> {
        let given = Directives::parse(challenge, CHALLENGE_MAX)?;
        let nonce = given.require("nonce")?;
        if given.require("algorithm")? != b"md5-sess" {
            return Err(Refused::new("the server uses an algorithm other than md5-sess"));
        }
        if given.get("qop")?.is_some_and(|all| !all.split(|byte| *byte == b',').any(|qop| qop.trim_ascii() == b"auth"))
        {
            return Err(Refused::new("the server requires SASL encryption, which is not supported; use TLS"));
        }

        let User { names: Names { protocol, realm }, name, password } = &self.user;
        // A server may offer several realms. The first one is its own.
        let offered = given.0.iter().find(|directive| directive.name == "realm");
        let realm_here = offered.map_or((*realm).into(), |directive| String::from_utf8_lossy(&directive.value));
        let uri = format!("{protocol}/{realm}");
        let exchange = Exchange {
            secret: secret(name, &realm_here, password),
            nonce,
            cnonce: self.cnonce.as_bytes(),
            uri: uri.as_bytes(),
            authzid: None,
        };

        let mut response = b"charset=utf-8,username=".to_vec();
        put_quoted(&mut response, name.as_bytes());
        response.extend_from_slice(b",realm=");
        put_quoted(&mut response, realm_here.as_bytes());
        response.extend_from_slice(b",nonce=");
        put_quoted(&mut response, nonce);
        let cnonce = &self.cnonce;
        let proof = exchange.client_proof();
        response.extend_from_slice(
            format!(",nc=00000001,cnonce=\"{cnonce}\",digest-uri=\"{uri}\",maxbuf=65536,response={proof},qop=auth")
                .as_bytes(),
        );

        self.expected = exchange.server_proof();
        Ok(response)
    }
}

fn put_quoted(out: &mut Vec<u8>, value: &[u8]) {
    out.push(b'"');
    for byte in value {
        if matches!(byte, b'"' | b'\\') {
            out.push(b'\\');
        }
        out.push(*byte);
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests;
