//! Members: learners that come, move and go, and what is asked of members that are none.
//!
//! No added member ever runs, so that none is ever in sync, and no voter is added: one member cannot outvote two. What
//! members that run do to each other is the simulator's, and `server/tests/compat/membership`.

use super::Generate;
use crate::process::LEARNERS_MAX;
use crate::symbols::MEMBER;
use detcd::pb;

/// What neither takes as a URL of a peer. What etcd alone takes is in docs/compatibility.md.
const BAD_URLS: [&str; 6] = [
    "",
    "127.1.0.0:1",
    "http://127.1.0.0",
    "ftp://127.1.0.0:1",
    "http://127.1.0.0:1/path",
    "http://127.1.0.0:port",
];

/// What the script asked for.
#[derive(Default)]
pub(super) struct Members {
    /// Numbers of the learners that are there, and a URL of each.
    learners: Vec<(u64, String)>,
    added: u64,
    urls: u64,
}

impl Generate {
    /// A few requests about members, and the list that they leave.
    pub(super) fn members(&mut self) {
        for _ in 0..1 + self.random.below(6) {
            match self.random.below(12) {
                0..4 => self.add_learner(),
                4 => {
                    let urls = vec![self.fresh_url(), (*self.pick(&BAD_URLS)).to_owned()];
                    let is_learner = self.one_in(2);
                    self.call("MemberAdd", &pb::MemberAddRequest { peer_ur_ls: urls, is_learner });
                }
                5..8 => {
                    let id = self.member();
                    self.members.learners.retain(|(learner, _)| *learner != id);
                    self.call("MemberRemove", &pb::MemberRemoveRequest { id });
                }
                8 => {
                    let id = self.member();
                    self.call("MemberPromote", &pb::MemberPromoteRequest { id });
                }
                9..11 => self.update_member(),
                _ => {
                    let target_id = self.member();
                    self.call("MoveLeader", &pb::MoveLeaderRequest { target_id });
                }
            }
        }
        self.call("MemberList", &pb::MemberListRequest { linearizable: true });
    }

    /// After a crash, etcd 3.7.5 replays an update without validating it, even one that it has rejected. An update with the
    /// URL of another member is therefore checked at once, and then superseded.
    fn update_member(&mut self) {
        let (id, urls) = (self.member(), self.peer_urls());
        let may_conflict = urls.len() > 1;
        self.call("MemberUpdate", &pb::MemberUpdateRequest { id, peer_ur_ls: urls });
        if may_conflict {
            self.call("MemberList", &pb::MemberListRequest { linearizable: true });
            let peer_ur_ls = vec![self.fresh_url()];
            self.call("MemberUpdate", &pb::MemberUpdateRequest { id, peer_ur_ls });
        }
    }

    /// Most often taken: what is too many, or has a URL of another, is not.
    fn add_learner(&mut self) {
        let urls = self.peer_urls();
        let fresh = urls.first().cloned().unwrap_or_default();
        if urls.len() == 1 && self.members.learners.len() < LEARNERS_MAX {
            self.members.added += 1;
            self.members.learners.push((MEMBER + self.members.added, fresh));
        }
        self.call("MemberAdd", &pb::MemberAddRequest { peer_ur_ls: urls, is_learner: true });
    }

    /// A learner that is there, the member itself, one that is gone, or nobody.
    fn member(&mut self) -> u64 {
        let learners: Vec<u64> = self.members.learners.iter().map(|(learner, _)| *learner).collect();
        match self.random.below(8) {
            0 => *self.pick(&[0, u64::MAX]),
            1 => MEMBER,
            2 => MEMBER + 1 + self.random.below(self.members.added + 1),
            _ if learners.is_empty() => MEMBER,
            _ => *self.pick(&learners),
        }
    }

    /// A new URL, and now and then one more that another has.
    ///
    /// The same URLs twice in one second would be the same id twice, and the two servers have seconds of their own.
    fn peer_urls(&mut self) -> Vec<String> {
        let mut urls = vec![self.fresh_url()];
        let used: Vec<String> = self.members.learners.iter().map(|(_, url)| url.clone()).collect();
        if !used.is_empty() && self.one_in(5) {
            urls.push(self.pick(&used).clone());
        }
        urls
    }

    /// Both servers dial these URLs, so they have loopback addresses and a port that is not in use.
    fn fresh_url(&mut self) -> String {
        self.members.urls += 1;
        format!("http://127.1.{}.{}:1", self.members.urls / 256, self.members.urls % 256)
    }
}
