//! Randomized fault tests, with three fixed members or with membership changes. They check that members agree
//! (the cluster verifies this at every index), that no acknowledged put is lost or applied twice, and that a
//! read sees every put that was acknowledged before the read began.

use super::cluster::Cluster;
use super::parse::{key_range, put_request};
use crate::ids::MemberId;
use crate::random::Random;
use crate::request::{MembershipChange, PutLease, RangeRequest, Request};
use std::collections::{BTreeMap, BTreeSet};

const MEMBERS: u64 = 3;
/// The maximum cluster size, including members that have not started.
const MEMBERS_MAX: usize = 5;

#[derive(Default)]
struct Clients {
    /// The keys of pending puts, by member and request counter.
    puts: BTreeMap<(u64, u64), String>,
    /// The keys that each read must see: all that were acknowledged before it began.
    reads: BTreeMap<(u64, u64), BTreeSet<String>>,
    acknowledged: BTreeSet<String>,
    answered_reads: usize,
}

impl Clients {
    fn take_in(&mut self, seed: u64, out: &str) {
        for line in out.lines() {
            let Some((who, answer)) = line.split_once(": ") else { continue };
            let Some((member, counter)) = who.split_once('#') else { continue };
            let id = (member.parse().unwrap(), counter.parse().unwrap());
            if let Some(key) = self.puts.remove(&id)
                && answer.starts_with("put")
            {
                self.acknowledged.insert(key);
            }
            let Some(must_see) = self.reads.remove(&id).filter(|_| answer.starts_with('[')) else { continue };
            self.answered_reads += 1;
            let seen = keys(answer);
            let missed: Vec<&String> = must_see.difference(&seen).collect();
            assert!(missed.is_empty(), "seed {seed}: read {id:?} misses {missed:?}");
        }
    }

    fn forget(&mut self, member: u64) {
        self.puts.retain(|(at, _), _| *at != member);
        self.reads.retain(|(at, _), _| *at != member);
    }
}

/// Extracts the keys from a response such as `[k1=x@2 k2=x@3] of 2 …`.
fn keys(answer: &str) -> BTreeSet<String> {
    let records = answer.trim_start_matches('[').split(']').next().unwrap().split_whitespace();
    records.map(|record| record.split('=').next().unwrap().to_owned()).collect()
}

/// Injects one random fault or request.
fn happen(cluster: &mut Cluster, clients: &mut Clients, random: &mut Random, number: u64) {
    let id = anybody(cluster, random);
    let is_up = cluster.node(id).member.engine.is_some();
    match random.below(22) {
        0..6 if is_up => {
            let key = format!("k{number}");
            clients.puts.insert((id, cluster.node(id).member.request_counter + 1), key.clone());
            let put = put_request(&key, "x", 0, false);
            assert_eq!(put.lease, PutLease::Set(crate::ids::LeaseId(0)));
            cluster.ask(id, false, Request::Put(put));
        }
        6..9 if is_up => {
            clients
                .reads
                .insert((id, cluster.node(id).member.request_counter + 1), clients.acknowledged.clone());
            cluster.ask(id, false, Request::Range(RangeRequest::of(key_range("a.."))));
        }
        9 if is_up => {
            clients.forget(id);
            cluster.crash(id);
        }
        10..13 if !is_up => cluster.start(id),
        13 if is_up => cluster.step(id, crate::input::Input::TransferLeadership),
        14 => {
            let other = anybody(cluster, random);
            cluster.cut.insert((id, other));
        }
        15 => cluster.cut.clear(),
        16 => {
            let copies: Vec<_> = cluster.queue.iter().take(3).cloned().collect();
            cluster.queue.extend(copies);
        }
        17 => cluster.queue.retain(|message| message.to.0 != id),
        18 if is_up => cluster.node(id).boot.is_stalled ^= true,
        19 => cluster.held.append(&mut cluster.queue),
        20 => cluster.queue.append(&mut cluster.held),
        _ => {
            let ms = [10, 100, 500, 1500][usize::try_from(random.below(4)).unwrap()];
            cluster.pass(ms, None).expect("the cluster should settle");
        }
    }
}

/// Picks a random member that has ever started, including removed ones.
fn anybody(cluster: &Cluster, random: &mut Random) -> u64 {
    let ids: Vec<u64> = cluster.nodes.keys().copied().collect();
    ids[usize::try_from(random.below(ids.len() as u64)).expect("a few members")]
}

/// Requests a random membership change, or starts the members that were added.
fn random_membership_change(cluster: &mut Cluster, random: &mut Random) {
    let id = anybody(cluster, random);
    let Some(engine) = &cluster.node(id).member.engine else { return };
    let known: Vec<u64> = engine.state().members().keys().map(|member| member.0).collect();
    let about = known[usize::try_from(random.below(known.len() as u64)).expect("a few members")];
    let change = match random.below(8) {
        0..3 if known.len() < MEMBERS_MAX => {
            let new = 1 + known.iter().chain(cluster.nodes.keys()).max().expect("at least one");
            let peer_urls = vec![format!("http://m{new}:2380")];
            MembershipChange::Add { id: MemberId(new), peer_urls, is_learner: random.below(2) == 0 }
        }
        3..5 => MembershipChange::Remove(MemberId(about)),
        5 => MembershipChange::Promote(MemberId(about)),
        6 => return cluster.ask(id, false, Request::MoveLeader(MemberId(about))),
        _ => return start_new(cluster, id),
    };
    cluster.ask(id, false, Request::Membership(change));
}

/// Stops the removed members that were never notified, because all the peers they know have exited. Returns
/// one of the remaining members.
fn stop_removed(cluster: &mut Cluster) -> u64 {
    let states =
        cluster.nodes.iter().filter_map(|(id, node)| Some((*id, node.member.engine.as_ref()?.state())));
    let (last, state) =
        states.max_by_key(|(_, state)| state.applied()).expect("the last voter is never removed");
    let removed: Vec<u64> = state.removed().iter().map(|member| member.0).collect();
    for id in removed {
        if cluster.nodes.contains_key(&id) {
            cluster.crash(id);
        }
    }
    last
}

/// Starts every member in `from`'s membership that has never run.
fn start_new(cluster: &mut Cluster, from: u64) {
    let known: Vec<u64> = cluster.engine(from).state().members().keys().map(|member| member.0).collect();
    for new in known {
        if !cluster.nodes.contains_key(&new) {
            cluster.join(new, from);
        }
    }
}

fn run_seed(seed: u64, changes_members: bool) -> usize {
    let mut random = Random::new(seed);
    let (mut cluster, mut clients) = (Cluster::default(), Clients::default());
    let knobs = |config: &mut crate::config::Config| {
        config.log_bytes_max = 400;
        config.snapshot_commands_min = 10;
        config.change_rules.learners_max = 2;
        config.change_rules.is_strict = seed.is_multiple_of(2);
    };
    cluster.create(MEMBERS, knobs);
    for number in 0..250 {
        if changes_members && random.below(6) == 0 {
            random_membership_change(&mut cluster, &mut random);
        }
        happen(&mut cluster, &mut clients, &mut random, number);
        clients.take_in(seed, &std::mem::take(&mut cluster.out));
    }
    cluster.cut.clear();
    for _ in 0..3 {
        // The last added member may become visible only once there is a leader.
        let ids: Vec<u64> = cluster.nodes.keys().copied().collect();
        for id in ids {
            cluster.node(id).boot.is_stalled = false;
            match cluster.node(id).member.engine {
                None => cluster.start(id),
                Some(_) => start_new(&mut cluster, id),
            }
        }
        cluster.pass(10_000, None).expect("the cluster should settle");
    }
    let up = stop_removed(&mut cluster);
    clients.take_in(seed, &std::mem::take(&mut cluster.out));
    cluster.agree();
    assert_eq!(cluster.out.lines().count(), 1, "seed {seed}: all at one index: {}", cluster.out);
    let everything = RangeRequest::of(key_range("a.."));
    let found =
        cluster.engine(up).state().store().range(&everything).expect("the current revision is readable");
    let twice = found.kvs.iter().find(|record| record.version() != 1);
    assert_eq!(twice, None, "seed {seed}: applied twice");
    let kept: BTreeSet<String> =
        found.kvs.iter().map(|record| record.key().escape_ascii().to_string()).collect();
    let lost: Vec<&String> = clients.acknowledged.difference(&kept).collect();
    assert!(lost.is_empty(), "seed {seed}: lost {lost:?}");
    clients.acknowledged.len() + clients.answered_reads
}

#[test]
fn random_faults_preserve_consistency() {
    let answered: usize = (1..=60).map(|seed| run_seed(seed, false)).sum();
    assert!(answered > 1000, "only {answered} requests were answered: nothing is tested");
}

#[test]
fn random_membership_changes_preserve_consistency() {
    let answered: usize = (1..=100).map(|seed| run_seed(seed, true)).sum();
    assert!(answered > 1500, "only {answered} requests were answered: nothing is tested");
}
