//! Tests of [`super`]: Java flags as they are commonly written, and their effect on a server's configuration.

use super::super::{Config, Defaults, load_in};
use super::*;
use corral_testkit::editors;
use std::process::Command;

/// Loads a `zoo.cfg` with these further lines. `files` lie beside it.
fn load(lines: &str, files: &[(&str, &[u8])], variables: &[(&str, &str)]) -> Result<(Config, Vec<String>), String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("zoo.cfg");
    std::fs::write(&path, format!("dataDir=/d\nclientPort=2181\n{lines}")).unwrap();
    for (name, text) in files.iter() {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    let environment = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let short = |text: String| text.replace(&format!("{}/", dir.path().display()), "");
    match load_in(&environment, Some(&path), &[], &Defaults { cores: 1 }) {
        Ok((config, warnings)) => Ok((config, warnings.into_iter().map(short).collect())),
        Err(error) => Err(short(error.to_string())),
    }
}

fn with_script(script: &str) -> Result<(Config, Vec<String>), String> {
    load("", &[("java.env", script.as_bytes())], &[])
}

/// Regression: the JAAS file of this line was used, and the rest was dropped.
#[test]
fn a_guard_beside_the_jaas_file_is_applied_however_the_script_is_saved() {
    let script = format!(
        "# für den Server\nexport SERVER_JVMFLAGS=\"-Xmx1g -D{JAAS}=/server \\\n  -Dzookeeper.sessionRequireClientSASLAuth=true\n\
         -Djute.maxbuffer=0x500000\"\nCLIENT_JVMFLAGS=\"-D{JAAS}=/client -Dzookeeper.skipACL=yes\"\n"
    );
    for bytes in editors::saved(&script) {
        let (config, warnings) = load("", &[("java.env", &bytes)], &[]).unwrap();
        assert_eq!((config.access.enforced.len(), config.access.skip, config.frame_bytes_max), (1, false, 5 << 20));
        assert_eq!((config.jaas.unwrap().path, warnings), ("/server".into(), vec![]));
    }
}

/// Bash is the reference.
#[test]
fn the_flags_are_those_that_the_shell_would_pass() {
    for script in [
        "JVMFLAGS=-Dzookeeper.a=1",
        "export JVMFLAGS='-Dzookeeper.a=$1' # -Dzookeeper.b=2",
        "A=1; B=\"x $A\"\nJVMFLAGS=\"-Dzookeeper.a=${A}0 $B\"; export JVMFLAGS",
        "JVMFLAGS=\"-Dzookeeper.a=1\"\nJVMFLAGS+=\" -Dzookeeper.b=\\\"2\\\"\"",
        "declare -x JVMFLAGS=\"-Dzookeeper.a=\"/p/q\" -Dzookeeper.b=a#b\"",
        "E=\nJVMFLAGS=\"-Dzookeeper.a=${E:-d} -Dzookeeper.b=${E-d} -Dzookeeper.c=${NONE:+x} -Dzookeeper.d=${PATH:+x}\"",
        "JVMFLAGS=\"$JVMFLAGS -Dzookeeper.a=1\"\nif [ -d /x ]; then\n  JVMFLAGS=\"$JVMFLAGS -Xmx1g\"\nfi\nJVMFLAGS+=' -Dzookeeper.b=2'",
        "f() { echo hi; }\ncase $A in a) B=1 ;; *) B=2 ;; esac\nJVMFLAGS=\"-Xmx$(echo 1)g -Dzookeeper.a=1\"",
        "JVMFLAGS=-Dzookeeper.a=1\nunset JVMFLAGS\nJVMFLAGS=\"${JVMFLAGS}-Dzookeeper.b=2\"",
        "if [ ! -d / ]; then exit 1; fi\nf() { return 0; }\ncat >/dev/null <<-'END'\nJVMFLAGS=it's\nEND\nJVMFLAGS=-Dzookeeper.a=1",
        "A=1; unset A; JVMFLAGS=\"${A--Dzookeeper.a=1}\"; JVMFLAGS=-Xmx1g true; JVMFLAGS=-Xmx2g | cat",
        "true >/dev/null 2>&1 && A=1\nJVMFLAGS=-Dzookeeper.a=1\\\n2",
    ] {
        let read = |path: &Path| if path.ends_with("java.env") { Ok(script.to_owned()) } else { Ok(String::new()) };
        let environment = Environment::from([("PATH".to_owned(), "/bin".to_owned())]);
        let flags = JavaFlags::read(Side::Server, Some(Path::new("/conf")), &environment, &read).unwrap();
        let ours: Vec<String> =
            flags.properties.iter().map(|property| format!("-D{}={}", property.key, property.value)).collect();
        let mut bash = Command::new("/bin/bash");
        let output =
            bash.env_clear().envs(&environment).args(["-c", &format!("{script}\necho $JVMFLAGS")]).output().unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        let theirs: Vec<&str> = output.split_whitespace().filter(|word| word.starts_with("-D")).collect();
        assert!(!theirs.is_empty(), "{script}: {ours:?} {theirs:?}");
        assert!(ours == theirs, "{script}: {ours:?} {theirs:?}");
    }
}

#[test]
fn each_source_has_the_precedence_that_zookeeper_gives_it() {
    let flag = |number: u32| format!("-Dzookeeper.maxCnxns={number}");
    let script = |number| format!("SERVER_JVMFLAGS=\"$SERVER_JVMFLAGS {}\"", flag(number));
    let first = script(2);
    let second = script(3);
    let own = flag(1);
    let common = flag(4);
    let files = [("zookeeper-env.sh", first.as_bytes()), ("java.env", second.as_bytes())];
    let variables = [("SERVER_JVMFLAGS", &*own), ("CLIENT_JVMFLAGS", "-Dzookeeper.maxCnxns=9"), ("JVMFLAGS", &*common)];
    let max = |lines, files, variables| load(lines, files, variables).unwrap().0.max_cnxns.unwrap();
    assert_eq!([0, 1, 2].map(|count| max("", &files[..count], &variables[..2])), [1, 2, 3]);
    assert_eq!([max("", &files, &variables), max("maxCnxns=5", &files, &variables)], [4, 5]);
    let (_, warnings) = load("maxCnxns=5", &files[1..], &[]).unwrap();
    assert_eq!(warnings, ["java.env:1: maxCnxns has no effect here: it is set again in zoo.cfg:3"]);
    // ZooKeeper never reads this one from the file.
    let (config, _) = load("jute.maxbuffer=2000", &[], &[("JAVA_TOOL_OPTIONS", "-Djute.maxbuffer=3000")]).unwrap();
    assert_eq!(config.frame_bytes_max, 3000);
}

#[test]
fn a_script_may_read_another_one() {
    let more = ("more", &b"\nJVMFLAGS=-Dzookeeper.audit.enable=true"[..]);
    for script in [
        ". \"$ZOOCFGDIR/more\"",
        "HOME=$ZOOCFGDIR; source ~/more",
        ". \"$(dirname \"${BASH_SOURCE[0]}\")/more\"",
        "F=$ZOOCFGDIR/more; [ -f $F ] && . $F",
        "F=$ZOOCFGDIR/more\nif [[ -r $F ]]; then\n  . $F\nfi",
    ] {
        let (config, warnings) = load("", &[("java.env", script.as_bytes()), more], &[]).unwrap();
        assert!(
            matches!(&config.security_settings()[..], [only] if only.origin.to_string().ends_with("/more:2")),
            "{script}"
        );
        assert_eq!(warnings, [""; 0]);
    }
    for script in ["[ -f /x ] && . $ZOOCFGDIR/more", "F=$ZOOCFGDIR/more; [ -f $F ] || . $F"] {
        assert!(load("", &[("java.env", script.as_bytes()), more], &[]).is_err(), "{script}");
    }
}

#[test]
fn the_variables_of_the_jvm_may_have_quotes() {
    let (config, _) = with_script("export JAVA_TOOL_OPTIONS='-Dzookeeper.superUser=\"a b\"'").unwrap();
    assert_eq!(config.security_settings()[0].value, "a b");
}

/// `§` stands for a flag whose value must be in no message.
#[test]
fn a_property_that_cannot_be_known_stops_the_start() {
    for (script, expected) in [
        ("\nif true; then\n JVMFLAGS=§\nfi", "java.env:3: zookeeper.skipACL depends on a condition"),
        ("A=§\n[ -f /x ] &&\n  JVMFLAGS=$A", "java.env:3: zookeeper.skipACL depends on a condition"),
        ("JVMFLAGS=§\n[ -f /x ] || JVMFLAGS=", "java.env:2: zookeeper.skipACL depends on a condition"),
        ("f() {\nJVMFLAGS=§\n}", "java.env:2: zookeeper.skipACL depends on a condition"),
        ("[ -f /x ] && return\nJVMFLAGS=§", "java.env:2: zookeeper.skipACL depends on a condition"),
        (
            "true && CLIENT_JVMFLAGS=§\nJVMFLAGS=$CLIENT_JVMFLAGS",
            "java.env:1: zookeeper.skipACL depends on a condition",
        ),
        ("JVMFLAGS=${HOSTNAME:+§}", "java.env:1: zookeeper.skipACL depends on a condition"),
        ("A=1; for A in 2; do :; done\nJVMFLAGS=§$A", "java.env:1: zookeeper.skipACL depends on a condition"),
        (
            "JVMFLAGS=-Dzookeeper.ssl.keyStore.password:secret",
            "java.env:1: zookeeper.ssl.keyStore.password is not followed by =",
        ),
        ("JVMFLAGS=-Da=b\\\n§", "java.env:1: zookeeper.skipACL is a part of the value of a"),
        (
            "JVMFLAGS=-Dzookeeper.sessionRequireClientSaslAuth=true",
            "java.env:1: sessionRequireClientSaslAuth: unknown key; did you",
        ),
        (
            &format!("A='a '\n{}{}", "A=$A$A;".repeat(16), "true && A=b;".repeat(999)),
            "java.env:2: the script is too large",
        ),
        (&format!("A={}", "${A:-".repeat(9999)), "java.env:1: the script is too large"),
        ("JVMFLAGS=-Xmx1g §", "java.env:1: zookeeper.skipACL is set in a line that is not understood"),
        ("export JVMFLAGS=-Xmx1g §", "java.env:1: zookeeper.skipACL is set in a line that is not understood"),
        ("JVMFLAGS = \"§\"", "java.env:1: zookeeper.skipACL is set in a line that is not understood"),
        ("JVMFLAGS=-Xmx1g\u{a0}§", "java.env:1: the Unicode space U+00A0"),
        ("JVMFLAGS=(§)", "java.env:1: zookeeper.skipACL is set in a line that is not understood"),
        ("JVMFLAGS=\"§", "java.env:1: zookeeper.skipACL is set in a line that is not understood"),
        ("JVMFLAGS=$(echo §)", "java.env:1: zookeeper.skipACL is set in a line that is not understood"),
        ("JVMFLAGS=§`cat /x`", "java.env:1: zookeeper.skipACL depends on a condition"),
        ("JVMFLAGS=§$NONE", "java.env:1: zookeeper.skipACL depends on a condition"),
        ("A=1\ntrue && A=2\nJVMFLAGS=§$A", "java.env:2: zookeeper.skipACL depends on a condition"),
        ("JVMFLAGS=\u{2013}Dzookeeper.skipACL=secret", "java.env:1: a property does not begin with -D"),
        ("JVMFLAGS=-Dzookeeper.sslQuorum=true", "java.env:1: sslQuorum: ZooKeeper reads this key only from zoo.cfg"),
        ("JVMFLAGS=-Dzookeeper.ssl.ocsp=true", "java.env:1: ssl.ocsp: OCSP is not supported"),
        (". $ZOOCFGDIR/java.env", "java.env: the script is too large, or nests too deeply"),
        (&format!("A=1\n{}", "A=$A$A\n".repeat(99)), "java.env:22: the script is too large"),
    ] {
        let error = with_script(&script.replace('§', "-Dzookeeper.skipACL=secret"));
        let error = error.map(drop).unwrap_err();
        assert!(error.starts_with(expected), "{script}: {error}");
        assert!(!error.contains("secret"), "{script}: {error}");
    }
}

#[test]
fn a_script_that_is_not_utf8_stops_the_start() {
    let error = load("", &[("java.env", b"A=f\xfcr")], &[]).unwrap_err();
    assert!(error.starts_with("java.env: cannot be read: line 1 is not UTF-8"), "{error}");
}

#[test]
fn a_property_without_effect_is_named() {
    for (script, expected) in [
        ("JVMFLAGS=-Dzookeeper.audit.enable=true\nJVMFLAGS=-Xmx1g", "a later line replaces JVMFLAGS"),
        ("SERVER_FLAGS=-Dzookeeper.audit.enable=true", "do not pass SERVER_FLAGS on; use SERVER_JVMFLAGS"),
        ("JAVA_OPTS=-Djava.security.auth.login.config=/j", "it is used, but move it to SERVER_JVMFLAGS"),
        ("JVMFLAGS=-Dzookeeper.snapCont=1", "did you mean snapCount?"),
        ("JVMFLAGS=-DrequireClientAuthScheme=sasl", "has no effect without the prefix"),
        ("JVMFLAGS=-Dzookeeper.tickTime=1", "ZooKeeper reads this key only from zoo.cfg"),
        ("JVMFLAGS=-Djdk.tls.disabledAlgorithms=RSA", "is for Java only"),
        ("JVMFLAGS=-Djava.security.krb5.conf=/k", "KRB5_CONFIG"),
        ("JVMFLAGS=$(cat /flags)", "flags from a command or another file are not read"),
        ("true && JVMFLAGS=\"$JVMFLAGS $(cat /flags)\"", "flags from a command or another file are not read"),
        ("read -r JVMFLAGS </flags", "flags from a command or another file are not read"),
        ("JAVA_TOOL_OPTIONS=-Dzookeeper.skipACL=yes", "JAVA_TOOL_OPTIONS is not exported"),
        ("JVMFLAGS=\"-Xmx1g $AUTH\"", "a variable among the flags is not set"),
        ("JVMFLAGS=-Da=b\u{a0}-Xmx1g", "U+00A0 does not separate flags"),
        ("JVMFLAGS=-Xmx1g-Djute.maxbuffer=1", "jute.maxbuffer is a part of another flag"),
        (". $ZOOCFGDIR/gone", "the included script does not exist"),
        (". $NONE/more", "any flags that this line sets are ignored"),
        (". /conf/*.sh", "any flags that this line sets are ignored"),
        ("cd /conf; . ./more", "any flags that this line sets are ignored"),
        ("eval \"$(cat /more)\"", "any flags that this line sets are ignored"),
        ("export $(cat /more)", "any flags that this line sets are ignored"),
    ] {
        let (_, warnings) = with_script(script).unwrap();
        assert!(
            matches!(&warnings[..], [only] if only.starts_with("java.env:1: ") && only.contains(expected)),
            "{warnings:?}"
        );
    }
}

#[test]
fn what_is_only_for_java_or_for_clients_is_left_alone() {
    let script = "JVMFLAGS=\"-Xmx$(calc)m -Dzookeeper.log.dir=$LOGS -Dzookeeper.client.secure=true -Dcom.sun.management.jmxremote\"\n\
                  if true; then CLIENT_JVMFLAGS=-Dzookeeper.sasl.client=false; JVMFLAGS=\"$JVMFLAGS -Dzookeeper.root.logger=X\"; fi\n\
                  echo \"flags: $JVMFLAGS\"\necho it's";
    let (config, warnings) = with_script(script).unwrap();
    assert_eq!((config.settings.len(), warnings), (2, vec![]));
}

#[test]
fn a_file_may_be_a_url() {
    for value in ["/a/b", "=/a/b", "file:/a/b", "file:///a/b", "=file:/a/b"] {
        assert_eq!(path(value), Path::new("/a/b"), "{value}");
    }
}
