//! Tests `corral-cli` with real servers, and against ZooKeeper's own shell.
//!
//! The comparison needs Java and the jars of an Apache release, in the directory `CORRAL_TEST_ZOOKEEPER_JARS` or from
//! Debian's packages. A test whose programs are missing is ignored, and its name says why.

mod login;
mod members;
mod one_shot;
mod reconnect;
mod running;
mod terminal;
mod transcript;

use crate::docs::missing_program;
use crate::ensemble::Kind;
use crate::kdc::Kdc;
use crate::trials::{Test, test};

/// The tests of this module.
pub(crate) fn tests() -> Vec<Test> {
    let (shell, terminal) = (transcript::apaches_shell(), terminal::emulator());
    let missing = |why: Option<&&str>| why.map(|why| (*why).to_owned());
    let (no_shell, no_terminal) = (missing(shell.as_ref().err()), missing(terminal.as_ref().err()));
    let no_kdc = missing_program().or_else(Kdc::missing);
    let apache = login::apaches_server();
    let no_apache = no_kdc.clone().or_else(|| apache.is_none().then(|| "needs Java and Debian's zookeeper".to_owned()));
    let reconfigure = |kind: Kind, slot| {
        let (name, shell) = (format!("both_shells_reconfigure_alike ({kind:?})"), shell.clone());
        test(name, no_shell.clone().or_else(|| kind.missing()), move || {
            members::both_shells_reconfigure_alike(&shell.expect("the test is not ignored"), kind, slot);
        })
    };
    vec![
        reconfigure(Kind::Corral, 13),
        reconfigure(Kind::Apache, 14),
        test("passwords_are_taken_from_a_jaas_file", None, login::passwords_are_taken_from_a_jaas_file),
        test("tickets_are_taken_from_kerberos", no_kdc, || login::tickets_are_taken_from_kerberos(None)),
        test("tickets_are_taken_from_kerberos (Apache's server)", no_apache, move || {
            login::tickets_are_taken_from_kerberos(apache.as_deref());
        }),
        test("one_shot_commands_have_exit_codes", None, one_shot::commands_have_exit_codes),
        test("data_arrives_unchanged", None, one_shot::data_arrives_unchanged),
        test("deleteall_deletes_a_tree_with_long_paths", None, one_shot::deleteall_deletes_a_tree_with_long_paths),
        test("json_is_one_value_per_line", None, one_shot::json_is_one_value_per_line),
        test("a_root_is_in_front_of_all_paths", None, one_shot::a_root_is_in_front_of_all_paths),
        test("a_session_survives_a_restart_of_its_server", None, reconnect::a_session_survives_a_restart_of_its_server),
        test("both_shells_print_the_same", no_shell, move || {
            transcript::both_shells_print_the_same(&shell.expect("the test is not ignored"))
        }),
        test("events_do_not_disturb_the_edited_line", no_terminal, terminal::events_do_not_disturb_the_edited_line),
    ]
}
