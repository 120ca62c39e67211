//! A server that is both the source and the target of a restore.

use corral_engine::tree::image::{Builder, NodeImage};
use corral_net::client::BlockingClient;
use corral_proto::{AclList, Request, SessionId, StatPersisted, Zxid};
use corral_testkit::output::Run;
use corral_testkit::sequences::{cli, entry, fill, push, restore_path};
use corral_testkit::{Server, connect, temp_dir, write_snapshot};
use tempfile::TempDir;

/// A server, and a client of it.
pub(super) struct Site {
    pub(super) client: BlockingClient,
    pub(super) server: Server,
    pub(super) dir: TempDir,
}

impl Site {
    pub(super) fn start(settings: &[&str]) -> Site {
        Site::start_in(temp_dir(), settings)
    }

    pub(super) fn start_in(dir: TempDir, settings: &[&str]) -> Site {
        let server = Server::start(dir.path(), &[&["forceSync=no"], settings].concat());
        Site { client: connect(&[server.address]), server, dir }
    }

    /// A server whose node `/queue` has had so many children, and has those with these numbers.
    pub(super) fn with_counter(created: i32, numbers: &[u32]) -> Site {
        let Site { client, server, dir } = Site::start(&[]);
        client.close().unwrap();
        drop(server);

        let mut tree = Builder::new(0);
        let stat = StatPersisted::new(Zxid(1), 0, SessionId::NONE);
        let image = |created| NodeImage { data: None, acl: AclList::OPEN, stat: StatPersisted { created, ..stat } };
        tree.node("/queue", &image(created)).unwrap();
        for number in numbers {
            tree.node(&entry("/queue", *number), &image(0)).unwrap();
        }

        write_snapshot(dir.path(), tree.finish(Zxid(2), Zxid(2), None));
        Site::start_in(dir, &[])
    }

    /// Creates `/app` and the directory `/app/queue`, in which the first `consumed` of `made` entries are gone.
    pub(super) fn fill_queue(&mut self, made: u32, consumed: u32) {
        self.cli("create /app");
        self.cli("create /app/queue");
        fill(&mut self.client, "/app/queue", made, consumed);
    }

    pub(super) fn cli(&self, line: &str) {
        cli(self.server.address, line);
    }

    /// Restores from the server's own files.
    pub(super) fn restore(&self, path: &str, options: &str) -> Run {
        restore_path(self.dir.path(), path, self.server.address, options)
    }

    /// The option that selects the present state.
    pub(super) fn now(&mut self) -> String {
        self.client.request(&Request::Sync(Some("/"))).unwrap();
        format!("--zxid {}", self.client.session().last_zxid_seen)
    }

    pub(super) fn push(&mut self, dir: &str) -> u32 {
        push(&mut self.client, dir, b"new").unwrap()
    }
}
