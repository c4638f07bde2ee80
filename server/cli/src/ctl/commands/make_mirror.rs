//! `make-mirror`: continuously replicates keys to another cluster.
//!
//! It copies the existing keys in pages at one revision, then applies each later revision as a transaction. Unlike
//! `detcd migrate`, it preserves neither revisions nor leases.

use crate::ctl::args::{Given, Word};
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::key_range::end_of_prefix;
use crate::ctl::output;
use crate::ctl::resumable_watch::Watching;
use crate::ctl::session::{Member, Session, Times};
use crate::ctl::settings::user;
use bytes::Bytes;
use detcd_member::pb::request_op::Request;
use detcd_member::pb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use std::cell::Cell;
use std::time::Duration;
use tokio::time::sleep;

const PAGE_KEYS: i64 = 1000;
/// How often it is told how many changes were carried over.
const TELL_EVERY: Duration = Duration::from_secs(30);

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "make-mirror",
    takes: "[flags] ENDPOINT",
    about: "Copy keys to another cluster and keep replicating changes",
    details: "To move a whole cluster with its revisions and leases, use `detcd migrate`.",
    flags: &[
        Flag::text("dest-cacert", "", "Like --cacert, for the destination"),
        Flag::text("dest-cert", "", "Like --cert, for the destination"),
        Flag::new(
            Kind::Switch,
            "dest-insecure-transport",
            "true",
            "Like --insecure-transport, for the destination",
        ),
        Flag::text("dest-key", "", "Like --key, for the destination"),
        Flag::text("dest-password", "", "Like --password, for the destination"),
        Flag::text("dest-prefix", "", "Replace --prefix with this prefix at the destination"),
        Flag::text("dest-user", "", "Like --user, for the destination"),
        Flag::new(Kind::Count, "max-txn-ops", "128", "Maximum number of changes per transaction"),
        Flag::switch("no-dest-prefix", "Strip --prefix at the destination"),
        Flag::text("prefix", "", "Mirror only keys with this prefix"),
        Flag::number("rev", "Skip the initial copy and replicate changes from this revision"),
    ],
    does: Does::Work(|call| Box::pin(make_mirror(call))),
    ..PLAIN
};

async fn make_mirror(mut call: Call) -> Result<(), Failure> {
    let [destination] = call.given.plain.as_slice() else {
        return Err(Failure::bad_arguments("make-mirror takes one destination argument"));
    };
    let destination = String::from_utf8_lossy(destination).into_owned();
    if call.given.is_on("no-dest-prefix") && call.given.has("dest-prefix") {
        return Err(Failure::bad_arguments(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
        ));
    }
    let source = Session::open(&mut call).await?;
    let given = &call.given;
    let user = user(&given.text("dest-user"), given.text("dest-password"), "Destination Password: ").await?;
    let files = ["dest-cert", "dest-key", "dest-cacert"].map(|name| given.text(name));
    let with_tls = !given.is_on("dest-insecure-transport");
    let target = Session::of(source.settings.of_other(destination, files, with_tls, user)?)?;
    let count = Cell::new(0);
    let mut mirror = Mirror::new(given, target, &count);
    tokio::select! {
        biased;
        failed = mirror.run(source, given.number("rev")) => failed,
        failed = tell(&count) => failed,
    }
}

async fn tell(count: &Cell<u64>) -> Result<(), Failure> {
    loop {
        sleep(TELL_EVERY).await;
        output::line(count.get().to_string())?;
    }
}

struct Mirror<'a> {
    target: Session,
    prefix: Word,
    target_prefix: Word,
    ops_max: usize,
    /// Changes that were carried over.
    count: &'a Cell<u64>,
}

impl<'a> Mirror<'a> {
    fn new(given: &Given, target: Session, count: &'a Cell<u64>) -> Mirror<'a> {
        let prefix = given.bytes("prefix");
        let target_prefix = match given.is_on("no-dest-prefix") {
            true => Word::new(),
            false if given.has("dest-prefix") => given.bytes("dest-prefix"),
            false => prefix.clone(),
        };
        let ops_max = usize::try_from(given.number("max-txn-ops")).unwrap_or_default().max(1);
        Mirror { target, prefix, target_prefix, ops_max, count }
    }

    fn range(&self) -> (Bytes, Bytes) {
        let start = if self.prefix.is_empty() { b"\0".to_vec() } else { self.prefix.clone() };
        (start.into(), end_of_prefix(&self.prefix).into())
    }

    async fn run(&mut self, mut source: Session, revision: i64) -> Result<(), Failure> {
        let start_revision = if revision > 1 { revision } else { self.copy(&mut source).await? + 1 };
        let (key, range_end) = self.range();
        let create = WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() };
        let (mut watching, _questions) = Watching::new(source, create);
        loop {
            let answer = watching.next().await?;
            if answer.compact_revision != 0 {
                let text = "etcdserver: mvcc: required revision has been compacted";
                return Err(Failure::error(text).hint("run it again without --rev"));
            }
            if answer.canceled {
                return Err(Failure::error(answer.cancel_reason));
            }
            let (mut operations, mut revision) = (Vec::new(), 0);
            for event in answer.events.iter().map(detcd_member::wire::Event::decoded) {
                let pair = event.kv.unwrap_or_default();
                // Those of one revision belong together, and a key can be changed once in a transaction.
                if pair.mod_revision() != revision || operations.len() >= self.ops_max {
                    self.send(std::mem::take(&mut operations)).await?;
                }
                revision = pair.mod_revision();
                let key = self.renamed(pair.key());
                operations.push(if event.kind == 0 {
                    let value = Bytes::copy_from_slice(pair.value());
                    Request::RequestPut(PutRequest { key, value, ..PutRequest::default() })
                } else {
                    Request::RequestDeleteRange(DeleteRangeRequest { key, ..DeleteRangeRequest::default() })
                });
            }
            self.send(operations).await?;
        }
    }

    /// All that is there; answers the revision that it is of.
    async fn copy(&mut self, source: &mut Session) -> Result<i64, Failure> {
        let (mut key, range_end) = self.range();
        let mut revision = 0;
        loop {
            let request = RangeRequest {
                key,
                range_end: range_end.clone(),
                limit: PAGE_KEYS,
                revision,
                ..RangeRequest::default()
            };
            let call = async |mut member: Member, request: RangeRequest| member.kv.range(request).await;
            let page = source.ask(Times::Any, request, call).await?;
            if revision == 0 {
                revision = page.header.unwrap_or_default().revision;
            }
            for pairs in page.kvs.chunks(self.ops_max) {
                let put = |pair: &detcd_member::wire::KeyValue| {
                    let (key, value) = (self.renamed(pair.key()), Bytes::copy_from_slice(pair.value()));
                    Request::RequestPut(PutRequest { key, value, ..PutRequest::default() })
                };
                let operations = pairs.iter().map(put).collect();
                self.send(operations).await?;
            }
            match page.kvs.last() {
                Some(last) if page.more => key = [last.key(), b"\0"].concat().into(),
                _ => return Ok(revision),
            }
        }
    }

    fn renamed(&self, key: &[u8]) -> Bytes {
        [&self.target_prefix, key.strip_prefix(self.prefix.as_slice()).unwrap_or(key)].concat().into()
    }

    async fn send(&mut self, operations: Vec<Request>) -> Result<(), Failure> {
        if operations.is_empty() {
            return Ok(());
        }
        let count = operations.len() as u64;
        let success = operations.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
        let request = TxnRequest { success, ..TxnRequest::default() };
        // Twice does no harm: the same keys have the same values.
        self.target
            .ask(Times::Any, request, async |mut member, request| member.kv.txn(request).await)
            .await?;
        self.count.set(self.count.get() + count);
        Ok(())
    }
}
