use super::Peer::{Empty, Pending, Unreachable};
use super::*;

const ME: MemberId = MemberId(1);

/// Builds a cluster of two members, at the URLs "own" and "other". A member with a name has started.
fn cluster(id: u64, members: [(u64, &str); 2]) -> InitialCluster {
    let members = members.into_iter().zip(["own", "other"]).map(|((id, name), url)| {
        let member = Member::new(MemberId(id), vec![url.to_owned()], false);
        (member.id, Member { name: name.to_owned(), ..member })
    });
    InitialCluster { id: ClusterId(id), members: members.collect() }
}

fn flags() -> Flags {
    Flags { name: "a".to_owned(), peer_urls: vec!["own".to_owned()], ..Flags::default() }
}

fn runs(cluster: &InitialCluster, has_data: bool) -> Peer {
    let listed_as = member_at(cluster, &flags().peer_urls).map(|place| place.id);
    Peer::Runs { cluster: cluster.clone(), has_data, listed_as }
}

fn without(member: u64, mut cluster: InitialCluster) -> InitialCluster {
    cluster.members.remove(&MemberId(member));
    cluster
}

#[test]
fn empty_member_bootstraps_only_new_cluster() {
    let [new, serving, whole] =
        [["", ""], ["", "b"], ["a", "b"]].map(|[own, other]| cluster(7, [(1, own), (2, other)]));
    let (replaced, restored) = (cluster(7, [(3, ""), (2, "b")]), cluster(8, [(3, ""), (4, "b")]));
    let (found, apply) = (&Some(Start::Found(new.clone(), ME)), &Some(Start::Apply));
    let join = |cluster: &InitialCluster, id| Some(Start::Join(cluster.clone(), MemberId(id)));
    let refuse = |id| Some(Start::Refuse(Refusal::HasStarted(MemberId(id))));
    // The expected results are for the default flags, --strict-bootstrap and --auto-rejoin.
    for (peers, expected) in [
        ([Empty, runs(&new, false)], [found; 3]),
        ([Empty, Pending], [&None; 3]),
        ([Empty, Unreachable], [found, &None, &None]),
        ([Pending, runs(&new, true)], [&join(&new, 1); 3]),
        ([Unreachable, runs(&serving, true)], [&join(&serving, 1), &None, &None]),
        ([runs(&new, true), runs(&whole, true)], [&refuse(1), &refuse(1), apply]),
        ([Pending, runs(&replaced, true)], [&join(&replaced, 3), &join(&replaced, 3), apply]),
        ([Empty, runs(&restored, true)], [&join(&restored, 3), &join(&restored, 3), apply]),
        ([Empty, runs(&cluster(8, [(3, "a"), (4, "b")]), true)], [found, &refuse(3), apply]),
    ] {
        let decided = [(false, false), (true, false), (true, true)].map(|(is_strict, rejoins)| {
            let founds = Some((new.clone(), ME));
            decide(&Flags { founds, is_strict, rejoins, ..flags() }, Directory::Empty, &peers)
        });
        assert_eq!(decided.each_ref(), expected, "{peers:?}");
    }
}

#[test]
fn rejoining_member_takes_slot_in_unused_restored_cluster() {
    let (restored, served) = (cluster(8, [(3, ""), (4, "")]), cluster(8, [(3, ""), (4, "b")]));
    let join = Some(Start::Join(restored.clone(), MemberId(3)));
    for (peers, expected) in [
        ([Empty, runs(&restored, true)], &join),
        ([Unreachable, runs(&restored, true)], &join),
        ([Pending, runs(&restored, true)], &None),
        ([Unreachable, Empty], &None),
        ([runs(&restored, true), runs(&served, true)], &Some(Start::Apply)),
        ([Empty, runs(&without(3, restored.clone()), true)], &Some(Start::Apply)),
    ] {
        for founds in [None, Some((cluster(7, [(1, ""), (2, "")]), ME))] {
            let flags = Flags { founds, is_strict: true, rejoins: true, ..flags() };
            assert_eq!(&decide(&flags, Directory::Empty, &peers), expected, "{flags:?}, {peers:?}");
        }
    }
}

#[test]
fn joining_member_without_peers_is_refused() {
    for rejoins in [false, true] {
        let start = decide(&Flags { rejoins, ..flags() }, Directory::Empty, &[]);
        assert_eq!(start, Some(Start::Refuse(Refusal::Unlisted)), "rejoins: {rejoins}");
    }
}

#[test]
fn strict_bootstrap_does_not_wait_for_removed_member() {
    let (first, later) = (cluster(7, [(1, ""), (2, "")]), cluster(7, [(1, ""), (3, "c")]));
    let flags = Flags { founds: Some((first, ME)), is_strict: true, ..flags() };
    let peers = [runs(&later, true), Unreachable, Unreachable];
    assert_eq!(decide(&flags, Directory::Empty, &peers[..2]), Some(Start::Join(later, ME)));
    assert_eq!(decide(&flags, Directory::Empty, &peers), None);
}

#[test]
fn late_initial_member_does_not_wait_for_failed_peer() {
    let mut five = cluster(7, [(1, ""), (2, "b")]);
    five.members.extend([3, 4, 5].map(MemberId).map(|id| (id, Member::new(id, Vec::new(), false))));
    let running = || runs(&five, false);
    for (rejoins, third, fourth, expected) in [
        (true, running(), Unreachable, Some(Start::Apply)),
        (true, running(), Pending, None),
        (true, Empty, Unreachable, None),
        (false, running(), Unreachable, None),
    ] {
        let flags = Flags { founds: Some((five.clone(), ME)), is_strict: true, rejoins, ..flags() };
        let peers = [running(), running(), third, fourth];
        assert_eq!(decide(&flags, Directory::Empty, &peers), expected, "{peers:?}");
    }
}

#[test]
fn added_member_joins_only_if_never_started() {
    let (added, started) = (cluster(7, [(1, ""), (2, "b")]), cluster(7, [(1, "a"), (2, "b")]));
    let lagging = runs(&without(1, added.clone()), true);
    for (peers, expected) in [
        ([Pending, runs(&added, true)], Some(Start::Join(added.clone(), ME))),
        ([lagging.clone(), Pending], None),
        ([lagging, Unreachable], Some(Start::Refuse(Refusal::Unlisted))),
        ([runs(&added, true), runs(&started, true)], Some(Start::Refuse(Refusal::HasStarted(ME)))),
    ] {
        assert_eq!(decide(&flags(), Directory::Empty, &peers), expected, "{peers:?}");
    }
}

#[test]
fn removed_member_rejoins_only_as_its_successor() {
    let lagging = cluster(7, [(1, "a"), (2, "b")]);
    let (replaced, removed) = (cluster(7, [(3, "a"), (2, "b")]), without(1, lagging.clone()));
    let refuse = Some(Start::Refuse(Refusal::Removed(ME)));
    for (peers, expected) in [
        ([Pending, runs(&replaced, true)], &Some(Start::Apply)),
        ([runs(&removed, true), runs(&replaced, true)], &Some(Start::Apply)),
        ([Unreachable, runs(&removed, true)], &refuse),
        ([Pending, runs(&removed, true)], &None),
        ([Unreachable, runs(&lagging, true)], &None),
        ([Unreachable, Empty], &None),
    ] {
        let decided = [(true, false), (false, false), (true, true)].map(|(rejoins, is_survivor)| {
            decide(&Flags { rejoins, is_survivor, ..flags() }, Directory::Removed(ME), &peers)
        });
        assert_eq!(decided.each_ref(), [expected, &refuse, &refuse], "{peers:?}");
    }
}

#[test]
fn recorded_defect_overrides_corruption_except_on_survivor() {
    use Start::{Isolate, Resume};
    let [files, state, log] = [Repair::Files, Repair::State, Repair::Log].map(Start::Repair);
    // The expected results are for an intact and a corrupt directory.
    for (defect, expected) in [
        (None, [&Resume, &files]),
        (Some(Defect::NeedsState), [&state, &files]),
        (Some(Defect::LostEntries), [&log, &log]),
        (Some(Defect::Conflict), [&Isolate, &Isolate]),
    ] {
        let decided = |is_survivor| {
            let flags = Flags { is_survivor, ..flags() };
            [false, true]
                .map(|is_corrupt| decide(&flags, Directory::Read { is_corrupt, defect }, &[]).unwrap())
        };
        assert_eq!(decided(false).each_ref(), expected, "{defect:?}");
        assert_eq!(decided(true).each_ref(), [&Resume, &files], "{defect:?}");
    }
}

#[test]
fn directory_is_refused_only_if_name_and_url_match_another_member() {
    let members = cluster(7, [(1, "a"), (2, "b")]).members;
    let refuse = Start::Refuse(Refusal::OtherMember { owner: ME, configured: MemberId(2) });
    for (name, url, expected) in [
        ("a", "own", Start::Resume),
        ("a", "other", Start::Resume),
        ("b", "own", Start::Resume),
        ("b", "new", Start::Resume),
        ("b", "other", refuse),
    ] {
        let flags = Flags { name: name.to_owned(), peer_urls: vec![url.to_owned()], ..Flags::default() };
        assert_eq!(decide(&flags, Directory::Replayed(ME, &members), &[]), Some(expected), "{name} at {url}");
    }
}
