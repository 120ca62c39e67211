//! The logins that `ZOO_ENABLE_AUTH` requires, on new and on existing data.

use super::entry_point::spec;
use super::runtime::{Runtime, Spec, words};

#[test]
fn bitnamis_logins_are_required_but_lock_out_no_existing_clients() {
    let runtime = Runtime::new(2);
    let login = "ZOO_ENABLE_AUTH=yes ZOO_SERVER_USERS=a ZOO_SERVER_PASSWORDS=b ZOO_CLIENT_USER=a ZOO_CLIENT_PASSWORD=b";
    let server = |more: &str| spec(&runtime, "/bitnami", &format!("{login} {more}"));
    let start = |more, serves_anonymous| {
        let container = runtime.start(&server(more));
        container.await_success(&words("zkCli.sh sync /"));
        assert_eq!(container.exec(&words("corral-cli sync /")).is_ok(), serves_anonymous, "{more}");
        container
    };
    let assert_refused = |spec: &Spec, reason| {
        let (code, output) = runtime.run(spec);
        assert!(code == 3, "{output}");
        assert!(output.contains(reason), "{output}");
    };

    start("", false).stop();
    start("", false).stop();

    let old = start("ALLOW_ANONYMOUS_LOGIN=yes", true);
    let peers = format!("ZOO_SERVER_ID=2 ZOO_SERVERS={}:3888,0.0.0.0:2888:3888", runtime.address(1, 2888));
    let mounts = vec![(runtime.volume("empty"), "/bitnami".into())];
    assert_refused(&Spec { host: 2, mounts, ..server(&peers) }, "serves clients without a login");
    old.stop();

    assert_refused(&server(""), "may have clients without a login");
    start("ZOO_CFG_sessionRequireClientSASLAuth=true", false).stop();
    start("", false).stop();
}
