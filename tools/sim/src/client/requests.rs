//! Chooses and encodes the requests of a client.
//!
//! **Not here**: what their replies must show (`replies`).

use super::super::settings::pick;
use super::*;
use corral_engine::tree::CONFIG;
use corral_net::put_frame;
use corral_proto::jute::{StrList, put_string};
use corral_proto::multi::{MultiReadRequest, ReadOp};
use corral_proto::request::{AddWatchMode, CreateRequest, PathVersion, PathWatch, RequestHeader, SetWatchesRequest};
use corral_proto::{AclList, MultiOp, MultiRequest};

impl Client {
    /// The next request, if the client sends one now. Some client has `seen` this transaction.
    pub(in super::super) fn next_request(&mut self, now: Duration, seen: Zxid) -> Option<Vec<u8>> {
        if self.phase != Phase::Open || self.in_flight.len() >= IN_FLIGHT_MAX {
            return None;
        }

        let only_pings = self.retires || self.is_quiet && !self.ephemerals.is_empty();
        if only_pings && now < self.sent_at + self.settings.session_timeout() / 3 {
            return None;
        }

        let purpose = if only_pings { Purpose::Ping } else { self.draw_purpose(seen) };
        self.sent_at = now;
        let xid = match purpose {
            Purpose::WatchAgain(_) => Xid::SET_WATCHES,
            Purpose::Ping => Xid::PING,
            _ => {
                self.last_xid += 1;
                Xid(self.last_xid)
            }
        };

        if let Purpose::Extended(extended) = purpose {
            let (op, body) = extended.encode();
            self.in_flight.push_back(InFlight { xid, op: OpCode::Multi, purpose, effect: Effect::Any });
            return Some([RequestHeader { xid, op }.to_vec(), body].concat());
        }

        self.requests += 1;
        let is_parent =
            matches!(purpose, Purpose::CreateParent | Purpose::ChangeChild(_, true) | Purpose::AutoDeleted(_));
        if is_parent || matches!(purpose, Purpose::Hoard | Purpose::Ephemeral | Purpose::EphemeralChild) {
            self.reserve_requests += 1;
        }
        match purpose {
            Purpose::Ephemeral => self.ephemerals_tried += 1,
            Purpose::AutoDeleted(_) => self.mortals += 1,
            Purpose::Persist(path) => _ = self.wants.insert(path),
            Purpose::WatchAll => self.wants_all = true,
            _ => {}
        }

        let Encoded { frame, op, effect } = self.encode(xid, &purpose);
        self.in_flight.push_back(InFlight { xid, op, purpose, effect });
        Some(frame)
    }

    fn encode(&self, xid: Xid, purpose: &Purpose) -> Encoded {
        let own = self.promises.last().expect("it has a session").path.clone();
        // Data of different lengths, so that their replies differ, too.
        let data = format!("{}-{}{}", self.number, self.requests, ".".repeat(self.requests as usize % 61));
        let about = |path: &str| format!("{path} {data}");
        let create = |path, data, flags| CreateRequest { path, data: Some(data), acl: AclList::OPEN, flags };
        let set = |path, data| SetDataRequest { path, data: Some(data), version: -1 };

        // The request borrows from these.
        let text;
        let path;
        let mut raw = Vec::new();

        let request = match purpose {
            Purpose::CreateOwn => Request::Create(create(&own, b"0", 0)),
            Purpose::SetOwn(tried) => {
                text = tried.to_string();
                Request::SetData(set(&own, text.as_bytes()))
            }
            Purpose::GetOwn(_) => Request::GetData(PathWatch { path: &own, watch: false }),
            Purpose::Get(path, watch) => Request::GetData(PathWatch { path, watch: *watch }),
            Purpose::Exists(path, watch) => Request::Exists(PathWatch { path, watch: *watch }),
            Purpose::Set(path, padding) => {
                text = about(path) + &" ".repeat(*padding);
                Request::SetData(set(path, text.as_bytes()))
            }
            Purpose::Create(path) => {
                text = about(path);
                Request::Create2(create(path, text.as_bytes(), 0))
            }
            Purpose::Grow => {
                path = format!("{LEAKED}{}-{}", self.number, self.requests);
                text = " ".repeat(self.settings.value_max);
                Request::Create(create(&path, text.as_bytes(), 0))
            }
            Purpose::Hoard => {
                path = format!("/hoarded-{}", self.requests);
                Request::Create(create(&path, &[0; 1800], 1))
            }
            Purpose::Delete(path) => Request::Delete(PathVersion { path, version: -1 }),
            Purpose::CreateTwins => {
                let creates = TWINS.map(|path| MultiOp::Create(create(path, data.as_bytes(), 0)));
                Request::Multi(MultiRequest::of(&creates, &mut raw))
            }
            Purpose::SetTwins => {
                let sets = TWINS.map(|path| MultiOp::SetData(set(path, data.as_bytes())));
                Request::Multi(MultiRequest::of(&sets, &mut raw))
            }
            Purpose::GetTwins => Request::MultiRead(MultiReadRequest::of(&TWINS.map(ReadOp::GetData), &mut raw)),
            Purpose::FailingMulti => {
                let ops = [
                    MultiOp::Create(create(NEVER_CREATED, b"", 0)),
                    MultiOp::SetData(set(TWINS[0], b"rolled back")),
                    MultiOp::Check(PathVersion { path: "/", version: i32::MAX }),
                    MultiOp::Delete(PathVersion { path: TWINS[1], version: -1 }),
                ];
                Request::Multi(MultiRequest::of(&ops, &mut raw))
            }
            Purpose::CreateParent => Request::Create(create(PARENT, b"", 0)),
            Purpose::ChangeChild(path, true) => Request::Create(create(path, b"", 0)),
            Purpose::ChangeChild(path, false) => Request::Delete(PathVersion { path, version: -1 }),
            Purpose::ListChildren(watch) => Request::GetChildren2(PathWatch { path: PARENT, watch: *watch }),
            Purpose::Sync(_) => Request::Sync(Some("/")),
            Purpose::Lock(step) => step.request(),
            Purpose::WatchAgain(_) => return self.encode_set_watches(xid),
            Purpose::Persist(path) => Request::AddWatch(path, AddWatchMode::Persistent),
            Purpose::WatchAll => Request::AddWatch("/", AddWatchMode::Recursive),
            Purpose::Ephemeral => {
                path = format!("/ephemeral-{}-{}", self.number, self.ephemerals_tried);
                Request::Create(create(&path, b"", 1))
            }
            Purpose::FindEphemeral(path) => Request::Exists(PathWatch { path, watch: false }),
            Purpose::Ping => Request::Ping,
            Purpose::AutoDeleted(is_container) => {
                path = self.newest_mortal();
                if *is_container {
                    Request::CreateContainer(create(&path, b"", 4))
                } else {
                    Request::CreateTtl(create(&path, b"", 5), MORTAL_MS)
                }
            }
            Purpose::EphemeralChild => {
                path = self.newest_mortal() + "/kid";
                Request::Create(create(&path, b"", 1))
            }
            Purpose::Close => Request::CloseSession,
            Purpose::Reconfigure(request) => Request::Reconfig(request.body()),
            Purpose::GetConfig => Request::GetData(PathWatch { path: CONFIG, watch: false }),
            Purpose::Extended(_) => unreachable!("an extension encodes itself"),
        };
        Encoded::new(xid, &request)
    }

    /// Encodes the request that sets the watches of the last connection again.
    fn encode_set_watches(&self, xid: Xid) -> Encoded {
        let watched = |exists: bool| {
            let watches = self.watches.iter().filter(move |(_, seen)| (**seen != Zxid::ZERO) == exists);
            watches.map(|(path, _)| *path)
        };
        let data = PathList::new(watched(true));
        let exist = PathList::new(watched(false));
        let child = PathList::new(self.watches_children.then_some(PARENT));
        let persistent = PathList::new(self.wants.iter().copied());
        let recursive = PathList::new(self.wants_all.then_some("/"));

        let watches = SetWatchesRequest {
            relative_zxid: self.last_zxid,
            data: data.as_list(),
            exist: exist.as_list(),
            child: child.as_list(),
            persistent: persistent.as_list(),
            recursive: recursive.as_list(),
        };
        let has_persistent = !self.wants.is_empty() || self.wants_all;
        let request = if has_persistent { Request::SetWatches2(watches) } else { Request::SetWatches(watches) };
        Encoded::new(xid, &request)
    }

    fn newest_mortal(&self) -> String {
        format!("/mortal-{}-{}", self.number, self.mortals)
    }

    fn draw_purpose(&mut self, seen: Zxid) -> Purpose {
        let shared = SHARED[self.random.random_range(0..SHARED.len())];
        let watch = self.random.random();

        if std::mem::take(&mut self.watches_again) {
            let persistent = SHARED.into_iter().filter(|path| self.wants_all || self.wants.contains(path));
            return Purpose::WatchAgain(persistent.collect());
        }

        let promise = self.promises.last_mut().expect("it has a session");
        let creates = promise.acknowledged == 0 && !self.is_read_only && !self.lacks_own;
        if creates && !self.in_flight.iter().any(|request| matches!(request.purpose, Purpose::CreateOwn)) {
            promise.tried = promise.tried.max(1);
            return Purpose::CreateOwn;
        }

        if let Some(left) = self.reads_left.checked_sub(1) {
            self.reads_left = left;
            return if self.number.is_multiple_of(2) { Purpose::Sync(seen) } else { Purpose::GetOwn(promise.tried) };
        }

        let is_locking = self.in_flight.iter().any(|request| matches!(request.purpose, Purpose::Lock(_)));
        if self.settings.has_session_guarantees()
            && !self.is_read_only
            && !is_locking
            && self.random.random_ratio(1, 12)
        {
            return Purpose::Lock(self.lock.next_step(watch));
        }
        if self.is_quiet {
            return Purpose::Ephemeral;
        }
        if let Some(planned) = self.planned.pop_front() {
            return planned;
        }
        if self.settings.has_keeper_extensions && self.random.random() {
            return Purpose::Extended(Extended::draw(&mut self.random, self.is_read_only));
        }

        match self.random.random_range(0..114) {
            0..28 if let Some(path) = self.ephemerals.get(self.random.random_range(0..40)) => {
                Purpose::FindEphemeral(path.clone())
            }
            0..30 => {
                promise.tried += 1;
                Purpose::SetOwn(promise.tried)
            }
            30..45 => Purpose::GetOwn(promise.tried),
            45..58 => Purpose::Get(shared, watch),
            58..64 => Purpose::Exists(shared, watch),
            64..74 => {
                Purpose::Set(shared, if watch { self.random.random_range(0..=self.settings.value_max) } else { 0 })
            }
            74..78 => Purpose::Create(shared),
            78..80 => Purpose::Delete(shared),
            80 => Purpose::CreateTwins,
            81..87 => Purpose::SetTwins,
            87..94 => Purpose::GetTwins,
            94..96 => Purpose::Sync(seen),
            96 if watch => Purpose::Persist(shared),
            96 => Purpose::WatchAll,
            97 => Purpose::Ephemeral,
            98 if self.random.random() => Purpose::AutoDeleted(watch),
            98 => Purpose::EphemeralChild,
            99 => Purpose::Close,
            100..102 => Purpose::FailingMulti,
            102..107 if self.children_seen.is_none() => Purpose::CreateParent,
            102..107 => Purpose::ChangeChild(pick(&mut self.random, &CHILDREN), watch),
            _ => Purpose::ListChildren(watch),
        }
    }
}

/// An encoded request, with what is needed to check its reply.
struct Encoded {
    /// The frame without its length.
    frame: Vec<u8>,
    op: OpCode,
    effect: Effect,
}

impl Encoded {
    fn new(xid: Xid, request: &Request<'_>) -> Encoded {
        let op = request.op();
        let mut frame = Vec::new();
        put_frame(&mut frame, |out| {
            RequestHeader { xid, op: op.code() }.encode(out);
            request.encode(out);
        });
        Encoded { frame: frame[4..].to_vec(), op, effect: Effect::of(request) }
    }
}

#[derive(Default)]
struct PathList {
    count: u32,
    bytes: Vec<u8>,
}

impl PathList {
    fn new<'a>(paths: impl IntoIterator<Item = &'a str>) -> PathList {
        let mut list = PathList::default();
        for path in paths {
            list.count += 1;
            put_string(&mut list.bytes, path);
        }
        list
    }

    fn as_list(&self) -> StrList<'_> {
        StrList::from_encoded(self.count, &self.bytes)
    }
}
