//! Members that log in at each other with Kerberos, with a KDC on this machine. Apache's take part, too.

use crate::mixed::leader_dies_and_follows;
use crate::tls::SASL;
use corral_net::client::four_letter_word;
use corral_testkit::ensemble::{CORRAL, Ensemble, ZOOKEEPER};
use corral_testkit::kdc::Kdc;
use corral_testkit::sasl::write_jaas;
use corral_testkit::writers::Writers;
use corral_testkit::{Server, WAIT_MAX, command, eventually, temp_dir};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

/// The principal of a member.
fn name_of(ensemble: &Ensemble, id: usize) -> String {
    format!("zkquorum/{}", ensemble.address(id).ip())
}

/// Lets a member log in at others as `name`. It needs a restart.
fn log_in_as(ensemble: &Ensemble, kdc: &Kdc, id: usize, name: &str) -> PathBuf {
    let sections = kdc.section("QuorumLearner", name) + &kdc.section("QuorumServer", &name_of(ensemble, id));
    write_jaas(ensemble.dir(id), &sections)
}

/// An ensemble whose members need tickets. None of them runs yet.
fn prepared(dir: &Path) -> (Ensemble, Kdc) {
    let mut ensemble = Ensemble::new(3, 0);
    let kdc = Kdc::start(dir);
    for id in 1..=3 {
        kdc.add(&name_of(&ensemble, id));
    }
    for id in 1..=3 {
        let jaas = log_in_as(&ensemble, &kdc, id, &name_of(&ensemble, id));
        ensemble.set_for_member(id, &format!("sasl.jaasFile={}", jaas.display()));
    }
    ensemble.set(SASL);
    ensemble.set("quorum.auth.kerberos.servicePrincipal=zkquorum/_HOST");
    for (name, path) in kdc.environment() {
        ensemble.set_variable(name, path);
    }
    (ensemble, kdc)
}

/// Each kind leads and follows the other, while clients write.
#[test]
fn members_of_both_kinds_log_in_with_tickets() {
    for kinds in [[&CORRAL, &ZOOKEEPER, &CORRAL], [&ZOOKEEPER, &CORRAL, &ZOOKEEPER]] {
        let dir = temp_dir();
        let (mut ensemble, _kdc) = prepared(dir.path());
        let option = format!("-Djava.security.krb5.conf={}", dir.path().join("krb5.conf").display());
        ensemble.set_variable("JAVA_TOOL_OPTIONS", option.into());
        ensemble.start_each(&kinds);
        leader_dies_and_follows(&mut ensemble, kinds[2]);
    }
}

#[test]
fn only_hosts_of_the_ensemble_are_members() {
    let dir = temp_dir();
    let (mut ensemble, kdc) = prepared(dir.path());
    ensemble.start_all(&CORRAL);
    let writers = Writers::start(&ensemble.addresses(), 3);
    writers.await_more(100);
    ensemble.kill(3);
    writers.await_more(100);
    // Whoever has any ticket is not a member yet.
    log_in_as(&ensemble, &kdc, 3, "bob");
    ensemble.start(3, &CORRAL);
    eventually("the others refuse it", || {
        let log_text = [1, 2].map(|id| ensemble.log_text(id));
        log_text
            .iter()
            .any(|log_text| log_text.contains("bob@LAB.EXAMPLE does not name a host of a server line"))
            .then_some(())
    });
    assert_eq!(ensemble.mode(3), None);
    ensemble.kill(3);
    log_in_as(&ensemble, &kdc, 3, &name_of(&ensemble, 3));
    ensemble.start(3, &CORRAL);
    ensemble.await_serving(3);
    ensemble.check(&writers.finish());
}

/// The server lines have `127.0.0.1`, and the principals `localhost`.
#[test]
fn principals_may_have_canonical_host_names() {
    let dir = temp_dir();
    let kdc = Kdc::start(dir.path());
    let sections = ["QuorumLearner", "QuorumServer"].map(|section| kdc.section(section, "zookeeper/localhost"));
    let ports = [(); 4]
        .map(|()| TcpListener::bind("127.0.0.1:0").unwrap())
        .map(|listener| listener.local_addr().unwrap().port());
    let settings = format!(
        "{SASL}\nsasl.jaasFile={}\nquorum.auth.kerberos.servicePrincipal=zookeeper/_HOST\nkerberos.canonicalizeHostNames=true\n\
         server.1=127.0.0.1:{}:{}\nserver.2=127.0.0.1:{}:{}",
        write_jaas(dir.path(), &sections.concat()).display(),
        ports[0],
        ports[1],
        ports[2],
        ports[3]
    );
    let members = ["1", "2"].map(|id| {
        let data = dir.path().join(id);
        std::fs::create_dir(&data).unwrap();
        std::fs::write(data.join("myid"), id).unwrap();
        let mut command = command(&data, &Vec::from_iter(settings.lines()));
        command.envs(kdc.environment());
        Server::run(command)
    });
    let follows = || four_letter_word(members[0].address, "srvr", WAIT_MAX).is_ok_and(|reply| reply.contains("Mode: "));
    eventually("they form a quorum", || follows().then_some(()));
}
