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
    /// The next request, if the client sends one now.
    pub(in super::super) fn ask(&mut self, now: Duration) -> Option<Vec<u8>> {
        if self.phase != Phase::Open || self.asked.len() >= IN_FLIGHT_MAX {
            return None;
        }
        let wish = match self.retires || self.is_quiet && !self.ephemerals.is_empty() {
            true if now < self.sent_at + self.settings.scaled(TIMEOUT) / 3 => return None,
            true => Purpose::Ping,
            false => self.wish(),
        };
        self.sent_at = now;
        let xid = match wish {
            Purpose::WatchAgain(_) => Xid::SET_WATCHES,
            Purpose::Ping => Xid::PING,
            _ => {
                self.last_xid += 1;
                Xid(self.last_xid)
            }
        };
        if let Purpose::Extended(extended) = wish {
            let (op, body) = extended.encode();
            self.asked.push_back(InFlight { xid, op: OpCode::Multi, wish, effect: Effect::Any });
            return Some([RequestHeader { xid, op }.to_vec(), body].concat());
        }
        let own = self.promises.last().expect("it has a session").path.clone();
        self.requests += 1;
        // Data of different lengths, so that their replies differ, too.
        let data = format!("{}-{}{}", self.number, self.requests, ".".repeat(self.requests as usize % 61));
        let about = |path: &str| format!("{path} {data}");
        let text;
        let create = |path, data, flags| CreateRequest { path, data: Some(data), acl: AclList::OPEN, flags };
        let set = |path, data| SetDataRequest { path, data: Some(data), version: -1 };
        let mut raw = Vec::new();
        let (number, path, lists);
        let request = match &wish {
            Purpose::CreateOwn => Request::Create(create(&own, b"0", 0)),
            Purpose::SetOwn(tried) => {
                number = tried.to_string();
                Request::SetData(set(&own, number.as_bytes()))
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
                path = format!("/large-{}-{}", self.number, self.requests);
                text = " ".repeat(self.settings.value_max);
                Request::Create(create(&path, text.as_bytes(), 0))
            }
            Purpose::Delete(path) => Request::Delete(PathVersion { path, version: -1 }),
            Purpose::CreateTwins => {
                TWINS.iter().for_each(|path| MultiOp::Create(create(path, data.as_bytes(), 0)).encode_into(&mut raw));
                Request::Multi(MultiRequest::from_encoded(TWINS.len(), &raw))
            }
            Purpose::SetTwins => {
                TWINS.iter().for_each(|path| MultiOp::SetData(set(path, data.as_bytes())).encode_into(&mut raw));
                Request::Multi(MultiRequest::from_encoded(TWINS.len(), &raw))
            }
            Purpose::GetTwins => {
                TWINS.iter().for_each(|path| ReadOp::GetData(path).encode_into(&mut raw));
                Request::MultiRead(MultiReadRequest::from_encoded(TWINS.len(), &raw))
            }
            Purpose::FailingMulti => {
                let ops = [
                    MultiOp::Create(create(NEVER_CREATED, b"", 0)),
                    MultiOp::SetData(set(TWINS[0], b"rolled back")),
                    MultiOp::Check(PathVersion { path: "/", version: i32::MAX }),
                    MultiOp::Delete(PathVersion { path: TWINS[1], version: -1 }),
                ];
                ops.iter().for_each(|op| op.encode_into(&mut raw));
                Request::Multi(MultiRequest::from_encoded(ops.len(), &raw))
            }
            Purpose::CreateParent => Request::Create(create(PARENT, b"", 0)),
            Purpose::ChangeChild(path, true) => Request::Create(create(path, b"", 0)),
            Purpose::ChangeChild(path, false) => Request::Delete(PathVersion { path, version: -1 }),
            Purpose::ListChildren(watch) => Request::GetChildren2(PathWatch { path: PARENT, watch: *watch }),
            Purpose::Sync => Request::Sync(Some("/")),
            Purpose::WatchAgain(_) => {
                let of = |is_there: bool| {
                    let watches = self.watches.iter().filter(move |(_, seen)| (**seen != Zxid::ZERO) == is_there);
                    watches.map(|(path, _)| *path)
                };
                let everything = self.wants_all.then_some("/");
                lists = [
                    encoded(of(true)),
                    encoded(of(false)),
                    encoded(self.watches_children.then_some(PARENT).into_iter()),
                    encoded(self.wants.iter().copied()),
                    encoded(everything.into_iter()),
                ];
                let [data, exist, child, persistent, recursive] =
                    lists.each_ref().map(|(count, list)| StrList::from_encoded(*count, list));
                let relative_zxid = self.last_zxid;
                let again = SetWatchesRequest { relative_zxid, data, exist, child, persistent, recursive };
                match self.wants.is_empty() && !self.wants_all {
                    true => Request::SetWatches(again),
                    false => Request::SetWatches2(again),
                }
            }
            Purpose::Persist(path) => Request::AddWatch(path, AddWatchMode::Persistent),
            Purpose::WatchAll => Request::AddWatch("/", AddWatchMode::Recursive),
            Purpose::Ephemeral => {
                self.ephemerals_tried += 1;
                path = format!("/ephemeral-{}-{}", self.number, self.ephemerals_tried);
                Request::Create(create(&path, b"", 1))
            }
            Purpose::FindEphemeral(path) => Request::Exists(PathWatch { path, watch: false }),
            Purpose::Ping => Request::Ping,
            Purpose::AutoDeleted(is_container) => {
                self.mortals += 1;
                path = self.newest_mortal();
                match is_container {
                    true => Request::CreateContainer(create(&path, b"", 4)),
                    false => Request::CreateTtl(create(&path, b"", 5), MORTAL_MS),
                }
            }
            Purpose::Kid => {
                path = self.newest_mortal() + "/kid";
                Request::Create(create(&path, b"", 1))
            }
            Purpose::Close => Request::CloseSession,
            Purpose::Reconfigure(request) => Request::Reconfig(request.body()),
            Purpose::GetConfig => Request::GetData(PathWatch { path: CONFIG, watch: false }),
            Purpose::Extended(_) => unreachable!("it was encoded above"),
        };
        let (op, effect) = (request.op(), Effect::of(&request));
        let mut frame = Vec::new();
        put_frame(&mut frame, |out| {
            RequestHeader { xid, op: op.code() }.encode(out);
            request.encode(out);
        });
        match wish {
            Purpose::Persist(path) => _ = self.wants.insert(path),
            Purpose::WatchAll => self.wants_all = true,
            _ => {}
        }
        self.asked.push_back(InFlight { xid, op, wish, effect });
        Some(frame[4..].to_vec())
    }

    fn newest_mortal(&self) -> String {
        format!("/mortal-{}-{}", self.number, self.mortals)
    }

    fn wish(&mut self) -> Purpose {
        let shared = SHARED[self.random.random_range(0..SHARED.len())];
        let watch = self.random.random();
        if std::mem::take(&mut self.watches_again) {
            let persistent = SHARED.into_iter().filter(|path| self.wants_all || self.wants.contains(path));
            return Purpose::WatchAgain(persistent.collect());
        }
        let promise = self.promises.last_mut().expect("it has a session");
        let creates = promise.acknowledged == 0 && !self.is_read_only;
        if creates && !self.asked.iter().any(|asked| matches!(asked.wish, Purpose::CreateOwn)) {
            promise.tried = promise.tried.max(1);
            return Purpose::CreateOwn;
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
            94..96 => Purpose::Sync,
            96 => match watch {
                true => Purpose::Persist(shared),
                false => Purpose::WatchAll,
            },
            97 => Purpose::Ephemeral,
            98 if self.random.random() => Purpose::AutoDeleted(watch),
            98 => Purpose::Kid,
            99 => Purpose::Close,
            100..102 => Purpose::FailingMulti,
            102..107 if self.children_seen.is_none() => Purpose::CreateParent,
            102..107 => Purpose::ChangeChild(pick(&mut self.random, &CHILDREN), watch),
            _ => Purpose::ListChildren(watch),
        }
    }
}

/// The number of paths, and their encoded list.
fn encoded<'a>(paths: impl Iterator<Item = &'a str>) -> (u32, Vec<u8>) {
    let (mut count, mut list) = (0, Vec::new());
    for path in paths {
        count += 1;
        put_string(&mut list, path);
    }
    (count, list)
}
