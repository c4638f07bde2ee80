//! A power failure after each disk operation of a flush, a cleanup, and a conversion in either direction.

use super::identity::Recording;
use super::power::{Kept, Machine, Tree};
use super::recovery::{Keys, config_in, deps_on};
use detcd::disk::downgrade::{to_format_1, to_format_2};
use detcd::member::{Member, Options};
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{RangeRequest, Request, Response};
use detcd_engine::storage::named_files;
use detcd_testkit::eventually;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

const KEYS: u64 = 3;
const PUTS: u64 = 18;
const VALUE_BYTES: usize = 400;

async fn start(machine: &Machine) -> Member {
    let mut options = Options::default();
    // Write buffers of 1 KiB.
    options.memory_budget_bytes = Some(64 * 1024);
    let deps = deps_on(machine.boot(), Arc::new(Recording::default()));
    options.start(config_in(Path::new("/data")), deps, 7).await.unwrap()
}

fn value(number: u64) -> String {
    format!("{number:0VALUE_BYTES$}")
}

/// The keys and values after this many puts.
fn expected(puts: u64) -> BTreeMap<Vec<u8>, Vec<u8>> {
    (0..puts).map(|number| (format!("key {}", number % KEYS).into(), value(number).into())).collect()
}

/// Starts from a disk image, checks the contents, and returns the number of puts in it.
async fn recovered_puts(tree: &Tree) -> u64 {
    let member = start(&Machine::with(tree)).await;
    Keys::of(&member).await;
    let all = KeyRange::parse(b"\0".as_slice().into(), b"\0".as_slice().into());
    let reply = member.handle().request(Request::Range(RangeRequest::of(all)), true).await.unwrap();
    member.stop().await;
    let (Response::Range(found), puts) = (reply.response, reply.revision as u64 - 1) else { unreachable!() };
    let found: BTreeMap<_, _> = found.kvs.iter().map(|kv| (kv.key().to_vec(), kv.value().to_vec())).collect();
    assert!(found == expected(puts), "wrong contents after {puts} puts: {:#?}", tree.keys());
    puts
}

fn contents(machine: &Machine, extension: &str) -> Vec<Vec<u8>> {
    let tree = machine.left(Kept::All, Kept::All).into_iter();
    tree.filter(|(path, _)| path.extension().is_some_and(|found| found == extension))
        .flat_map(|(_, bytes)| bytes)
        .collect()
}

/// Overwrites a few keys, compacts, and waits until the space is reclaimed.
async fn write_and_clean_up(machine: &Machine) {
    let member = start(machine).await;
    let keys = Keys::of(&member).await;
    for number in 0..PUTS {
        keys.put(format!("key {}", number % KEYS), &value(number)).await;
        machine.acknowledge();
    }
    keys.compact().await;
    let is_clean = || contents(machine, "val").concat().len() < 3 * KEYS as usize * VALUE_BYTES;
    eventually("smaller value files", || async { is_clean().then_some(()) }).await;
    member.stop().await;
}

#[tokio::test]
async fn flushes_and_cleanups_lose_no_acknowledged_write() {
    let machine = Machine::with(&Tree::from([("/data".into(), None)]));
    start(&machine).await.stop().await;
    machine.remember();
    write_and_clean_up(&machine).await;
    let removed = |call: &&String| call.starts_with("remove") && call.ends_with(".val");
    assert!(machine.calls().iter().filter(removed).count() >= 2);
    let crashes = machine.left_at_any_time();
    assert!(crashes.len() > 100, "only {} crashes", crashes.len());
    for (tree, (_, acknowledged)) in crashes {
        assert!(recovered_puts(&tree).await >= acknowledged, "{:#?}", tree.keys());
    }
}

#[tokio::test]
async fn interrupted_conversion_in_either_direction_loses_no_data() {
    let machine = Machine::with(&Tree::from([("/data".into(), None)]));
    write_and_clean_up(&machine).await;
    let all_begin_with =
        |magic: &[u8]| contents(&machine, "snap").iter().all(|bytes| bytes.starts_with(magic));
    machine.remember();
    to_format_1(&machine.boot(), Path::new("/data"), &|_, _| {}).await.unwrap();
    assert!(all_begin_with(b"DETCDSNP") && !machine.holds(Path::new("/data/member/values")));
    let member = start(&machine).await;
    eventually("two manifests", || async { all_begin_with(b"DETCDMAN").then_some(()) }).await;
    member.stop().await;
    let crashes = machine.left_at_any_time();
    assert!(crashes.len() > 30, "only {} crashes", crashes.len());
    for tree in crashes.into_keys() {
        assert_eq!(recovered_puts(&tree).await, PUTS);
        // An earlier release starts from any directory that is marked as format 1.
        let meta = tree[Path::new("/data/member/meta")].clone().unwrap();
        if String::from_utf8(meta).unwrap().contains("format 1\n") {
            assert!(
                contents(&Machine::with(&tree), "snap").iter().all(|bytes| bytes.starts_with(b"DETCDSNP"))
            );
        }
    }
}

#[tokio::test]
async fn member_without_reserve_restarts_on_a_full_disk() {
    let machine = Machine::with(&Tree::from([("/data".into(), None)]));
    let member = start(&machine).await;
    Keys::of(&member).await.put("key".to_owned(), "value").await;
    member.stop().await;
    // The boot count gains a digit on the way, so `meta` grows.
    for _ in 0..10 {
        machine.has_room_for(Some(machine.left(Kept::All, Kept::All).values().flatten().map(Vec::len).sum()));
        let member = start(&machine).await;
        assert_eq!(Keys::of(&member).await.count().await, (1, 2));
        member.stop().await;
    }
}

#[tokio::test]
async fn conversion_can_be_retried_after_disk_full() {
    let machine = Machine::with(&Tree::from([("/data".into(), None)]));
    write_and_clean_up(&machine).await;
    machine.has_room_for(Some(machine.left(Kept::All, Kept::All).values().flatten().map(Vec::len).sum()));
    let error = to_format_1(&machine.boot(), Path::new("/data"), &|_, _| {}).await.unwrap_err();
    assert!(error.to_string().contains("conversion.snap.tmp"), "{error}");
    assert_eq!(recovered_puts(&machine.left(Kept::All, Kept::All)).await, PUTS);
    machine.has_room_for(None);
    to_format_1(&machine.boot(), Path::new("/data"), &|_, _| {}).await.unwrap();
    assert_eq!(recovered_puts(&machine.left(Kept::All, Kept::All)).await, PUTS);
}

#[tokio::test]
async fn interrupted_conversion_to_format_2_loses_no_data() {
    let machine = Machine::with(&Tree::from([("/data".into(), None)]));
    write_and_clean_up(&machine).await;
    machine.remember();
    to_format_2(&machine.boot(), Path::new("/data"), &|_, _| {}).await.unwrap();
    let mut checked_runs = 0;
    for tree in machine.left_at_any_time().into_keys() {
        assert_eq!(recovered_puts(&tree).await, PUTS);
        let read = |path: &str| tree[&Path::new("/data/member").join(path)].clone().unwrap();
        if String::from_utf8(read("meta")).unwrap().contains("format 2\n") {
            let manifests = contents(&Machine::with(&tree), "snap");
            for run in manifests.iter().flat_map(|manifest| named_files(manifest).unwrap().unwrap().runs) {
                assert!(read(&format!("values/{run:016x}.idx")).starts_with(b"DETCDRUN\x01\0\0\0"));
                checked_runs += 1;
            }
        }
    }
    assert!(checked_runs >= 2);
}
