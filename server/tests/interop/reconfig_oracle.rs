//! Sends the same valid and invalid `reconfig` requests to an ensemble of Corral's servers and to one of Apache's, and
//! compares the error codes, the zxids, the texts and the stats of the replies, and the dynamic files of all members.
//!
//! Members 1 and 2 run. The other addresses of the ensemble's network have no server. The known differences are left
//! out:
//!
//! | | Apache | Corral |
//! |---|---|---|
//! | the modification time of the node before the first `reconfig` | when the member has activated it | 0 on all members |
//! | the order of the lines if there are large ids | that of a hash table | by id |
//! | a joining line that ends with `=` | accepted | BadArguments |
//! | a line of a bulk request that ends with a space | BadArguments | accepted |
//!
//! **Not here**: all other requests (`oracle`).

use corral_net::client::BlockingClient;
use corral_proto::request::ReconfigRequest;
use corral_proto::{Request, Stat};
use corral_testkit::ensemble::{CORRAL, Ensemble, Implementation, ZOOKEEPER};
use corral_testkit::membership::{
    Configuration, NO_CHANGE, OBSERVER, PARTICIPANT, add, bulk, code_of, read_configuration, reconfig, remove,
};
use corral_testkit::{connect, eventually, metric};
use std::fs;

/// In these requests, `@` stands for the network of the ensemble, and `@3` is the address of member 3.
const ONE: &str = "server.1=@1:2888:3888:participant;@1:2181";
const TWO: &str = "server.2=@2:2888:3888:participant;@2:2181";

/// The joining servers of incremental requests. Member 1 stays the leader throughout.
const JOINING: &[&str] = &[
    "",
    " ",
    ",",
    "nonsense",
    "server.3",
    "server.3=",
    "=@3:2888:3888:observer;2181",
    "server.3=@3",
    "server.3=@3:2888;2181",
    "server.3=@3:2888:3888:observer",
    "server.3=@3:2888:3888:observer;",
    "server.3=@3:2888:3888:observer:more;2181",
    "server.3=@3:2888:3888:king;2181",
    "server.3=@3:2888:2888:observer;2181",
    "server.3=@3:port:3888:observer;2181",
    "server.3=@3:2888:port:observer;2181",
    "server.3=@3:2888:3888:observer;port",
    "server.3=@3:2888:3888:observer;@3:2181:1",
    "server.3=@3:70000:3888:observer;2181",
    "server.3=@3:2888:3888:observer;70000",
    "server.3=[::1:2888:3888:observer;2181",
    "server.3=@3:2888:3888|@3:2889:3889:observer;2181",
    "server.x=@3:2888:3888:observer;2181",
    "server.=@3:2888:3888:observer;2181",
    "server.3=@3:2888:3888:observer;2181",
    "3=@3:2888:3888:OBSERVER;@3:2182",
    " server.3 = @3:2889:3889:observer;2181 , server.4=@4:2888:3888:observer;2181 ",
    "any.thing.5=@5:2888:3888:observer;2181",
    "server.5=@5:1:2:observer;3,server.5=@5:4:5:observer;6",
    "server.10=localhost:2888:3888:observer;localhost:2181",
    "server.11=[::1]:2888:3888:observer;[::1]:2181",
    "server.12=@1:2888:3888:observer;@1:2181",
    "server.3=@3:2888:3888;2181,server.4=@4:2888:3888;2181",
    "server.3=@3:2888:3888;2181",
];

/// The leaving servers of incremental requests.
const LEAVING: &[&str] = &["", "x", "3,x", "server.3", "-1", "99", "1,2", "1,2,3", " 3 , 4 ", "5,5", "10,11,12"];

/// What follows the lines of members 1 and 2 in bulk requests.
const BULK: &[&str] = &[
    ",tickTime=1",
    ",nonsense",
    ",server.x=@3:2888:3888",
    ",server.3=@3:2888",
    ",server.3=@3:2888:2888",
    ",server.3=@3:2888:3888,server.4=@4:2888:3888",
    ",server.3=@3:2888:3888:observer",
    ", server.3 = @3:2888:3888,,",
    ",version=5",
    ",version=x",
    ",group.1=1",
    ",group.1=1:2,group.2=2",
    ",group.x=1:2",
    ",weight.1=2",
    ",group.1=1:2,weight.1=x",
    ",group.1=1,group.2=2",
    ",server.3=@3:2888:3888:observer,group.1=1:2",
    ",group.1=1:2,weight.1=3",
];

/// An ensemble, its only client, and all that this client has seen.
struct Run {
    ensemble: Ensemble,
    client: BlockingClient,
    /// The addresses of the ensemble without their last number.
    network: String,
    transcript: Vec<String>,
}

impl Run {
    fn start(kind: &Implementation) -> Run {
        let mut ensemble = Ensemble::reconfigurable(2);
        // Only the one session may use up zxids.
        ensemble.set_for_member(2, &format!("{}\n{}", ensemble.line(1, PARTICIPANT), ensemble.line(2, OBSERVER)));
        ensemble.start_alone(1, kind);
        ensemble.start(2, kind);
        ensemble.await_mode(2, "follower");
        let network = ensemble.address(1).ip().to_string().strip_suffix('1').expect("member 1").to_owned();
        Run { client: connect(&[ensemble.address(1)]), ensemble, network, transcript: Vec::new() }
    }

    /// The text and the stat without what differs between any two ensembles.
    fn describe(&self, configuration: &Configuration) -> String {
        let Configuration { text, stat } = configuration;
        let mtime = if stat.mzxid.counter() == 0 { 0 } else { stat.mtime.signum() };
        let mut lines: Vec<&str> = text.split('\n').collect();
        if text.contains("server.10=") {
            lines.sort_unstable();
        }
        let data_length = stat.data_length - text.len() as i32;
        let stat = Stat { ctime: stat.ctime.signum(), mtime, data_length, ..*stat };
        format!("{:?} {stat:?}", lines.join("\n").replace(&self.network, "@"))
    }

    /// Sends a request, and records the reply and what a read returns after it.
    fn send(&mut self, request: ReconfigRequest<'_>) -> Configuration {
        let texts = [request.joining, request.leaving, request.members];
        let texts = texts.map(|text| text.map(|text| text.replace('@', &self.network)));
        let [joining, leaving, members] = texts.each_ref().map(Option::as_deref);
        let reply = reconfig(&mut self.client, ReconfigRequest { joining, leaving, members, ..request });
        let described = reply.as_ref().map(|reply| self.describe(reply)).unwrap_or_default();
        let code = code_of(reply);
        let zxid = self.client.session().last_zxid_seen;
        let read = read_configuration(&mut self.client).expect("the node exists");
        self.transcript
            .push(format!("{request:?}\n  code {code} at {zxid}: {described}\n  read {}", self.describe(&read)));
        read
    }

    /// The second request arrives while the first one waits for member 2.
    fn send_two_at_once(&mut self) {
        let ensemble = &self.ensemble;
        let client = &mut self.client;
        let mut codes = Vec::new();
        let proposals = || metric(ensemble.address(1), "zk_proposal_count");
        let before = proposals();

        ensemble.pause(2);
        std::thread::scope(|scope| {
            let requests = [Request::Reconfig(NO_CHANGE); 2];
            let codes = &mut codes;
            scope.spawn(move || client.pipeline(&requests, |_, header, _| codes.push(header.error)).unwrap());
            let next = ensemble.beside_config(1, "dynamic.next");
            let pending = eventually("the change is proposed", || fs::read_to_string(&next).ok());
            self.transcript.push(format!("next {:?}", pending.replace(&self.network, "@")));

            // The rejection of the second request is a proposal too.
            eventually("both requests are proposed", || (proposals() >= before + 2.0).then_some(()));
            ensemble.resume(2);
        });
        self.transcript.push(format!("two at once: {codes:?}"));
    }

    /// Records the names of all files beside the configuration files, and the contents of the dynamic ones.
    fn record_files(&mut self, last: &Configuration) {
        for id in [1, 2] {
            self.ensemble.await_files(id, last);
            let files = fs::read_dir(self.ensemble.config(id).with_file_name("")).expect("the directory exists");
            let mut files: Vec<_> = files.map(|file| file.expect("the directory is readable").path()).collect();
            files.sort();
            for path in files {
                let name = path.file_name().expect("a file has a name").to_string_lossy();
                let text = if name.contains(".dynamic.") { fs::read_to_string(&path).unwrap() } else { String::new() };
                self.transcript.push(format!("member {id} has {name} {:?}", text.replace(&self.network, "@")));
            }
        }
    }
}

fn transcript(kind: &Implementation) -> Vec<String> {
    let mut run = Run::start(kind);
    run.send(remove("1"));
    let two = run.send(add(TWO));
    for version in [0, -2, two.version() - 1, two.version() + 1, two.version(), two.version()] {
        run.send(ReconfigRequest { version, ..NO_CHANGE });
    }
    run.send(ReconfigRequest { version: 0, ..add("nonsense") });
    run.send_two_at_once();

    for lines in JOINING.iter() {
        run.send(add(lines));
    }
    for ids in LEAVING.iter() {
        run.send(remove(ids));
    }
    run.send(ReconfigRequest { leaving: Some("2"), ..add(TWO) });
    run.send(ReconfigRequest { joining: Some("nonsense"), leaving: Some("x"), ..bulk(&format!("{ONE},{TWO}")) });

    for lines in ["", "server.1=@1:2888:3888:observer;@1:2181", "server.3=@3:2888:3888;2181"] {
        run.send(bulk(lines));
    }
    for rest in BULK.iter() {
        run.send(bulk(&format!("{ONE},{TWO}{rest}")));
    }

    // The configuration has groups now.
    run.send(remove("2"));
    run.send(NO_CHANGE);
    run.send(bulk(&format!("{ONE},{TWO}")));

    // An observer does not count towards the new quorum, and a removed member does.
    run.send(add(&TWO.replace(PARTICIPANT, OBSERVER)));
    run.ensemble.await_mode(2, "observer");
    run.send(add(TWO));
    run.send(remove("2"));
    run.ensemble.await_mode(2, "follower");
    let last = run.send(add(TWO));
    run.record_files(&last);
    run.transcript
}

#[test]
fn replies_and_files_are_those_of_apaches_server() {
    let [theirs, ours] = std::thread::scope(|scope| {
        let threads = [&ZOOKEEPER, &CORRAL].map(|kind| scope.spawn(|| transcript(kind)));
        threads.map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    let differences = theirs.iter().zip(&ours).filter(|(theirs, ours)| theirs != ours);
    let differences: Vec<String> =
        differences.map(|(theirs, ours)| format!("theirs {theirs}\nours   {ours}")).collect();
    assert!(
        differences.is_empty(),
        "{} differences:\n{}",
        differences.len(),
        differences[..differences.len().min(10)].join("\n\n")
    );
    assert_eq!(theirs.len(), ours.len());
}
