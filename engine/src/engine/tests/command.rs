//! The commands of a test script.

/// A script command. The first number always identifies the target member.
#[derive(goldenscript::Command)]
pub(super) enum Command {
    /// Creates a cluster and elects its first member, unless leader=false.
    Cluster {
        members: u64,
        #[arg(key, optional)]
        leader: Option<bool>,
        #[arg(key, optional)]
        entry_bytes: Option<usize>,
        #[arg(key, optional)]
        entry_commands: Option<usize>,
        #[arg(key, optional)]
        request_bytes: Option<usize>,
        #[arg(key, optional)]
        log_bytes: Option<usize>,
        #[arg(key, optional)]
        quota: Option<u64>,
        #[arg(key, optional)]
        snapshot_commands: Option<u64>,
        #[arg(key, optional)]
        pending: Option<usize>,
        #[arg(key, optional)]
        slice: Option<usize>,
        #[arg(key, optional)]
        keep_ms: Option<u64>,
        #[arg(key, optional)]
        keep_revisions: Option<i64>,
        #[arg(key, optional)]
        learners: Option<u32>,
        #[arg(key, optional)]
        strict: Option<bool>,
        #[arg(key, optional)]
        healthy_after_ms: Option<u64>,
    },
    /// Runs everything that can happen without advancing time.
    Run,
    /// Does `run`, then advances time by this many milliseconds. A second number restricts this to that
    /// member.
    Go(u64, #[arg(optional)] Option<u64>),
    /// Defers taking effects until `take`.
    Gather(u64),
    Take(u64),
    /// Makes the member's writes durable.
    Persist(u64),
    /// Blocks the member's writes, even during `run` and `go`.
    Stall(u64),
    Unstall(u64),
    /// Sets whether value reads for apply are blocked.
    HoldLoads(u64, bool),
    /// Notifies the first member that the second one's process has exited.
    Gone(u64, u64),
    /// Delivers the currently queued messages, to one member or to all.
    Deliver(#[arg(optional)] Option<u64>),
    Drop(#[arg(optional)] Option<u64>),
    Duplicate,
    /// Holds back the queued messages until `release`.
    Hold,
    Release,
    /// Holds back snapshots.
    HoldSnapshots,
    /// Delivers the oldest snapshot, or the newest with newest=true.
    DeliverSnapshot {
        #[arg(key, optional)]
        newest: Option<bool>,
    },
    ReleaseSnapshots,
    /// Drops all messages to and from this member.
    Partition(u64),
    /// Drops all messages from the first member to the second.
    Cut(u64, u64),
    Heal,
    Crash(u64),
    /// Sets whether a member's disk has space for a snapshot and for more log.
    Room(u64, bool),
    /// Requests this many checkpoints, however short the member's log is.
    Renew(u64, u8),
    /// Corrupts a member's in-memory state, so that it no longer matches the log. Data already on disk stays
    /// intact.
    Damage(u64),
    /// Starts a member from its disk. url=http://m1:1 changes its advertised client URL, and release=3.8
    /// emulates another build.
    Recover {
        member: u64,
        #[arg(key, optional)]
        url: Option<String>,
        #[arg(key, optional)]
        release: Option<String>,
        #[arg(key, optional)]
        priority: Option<u64>,
    },
    /// Starts a member from its disk as a forced single-member cluster.
    Survive(u64),
    /// Saves a snapshot of a member's state, which is carried over to the next cluster.
    Keep(u64),
    /// Checks whether a member admits the saved snapshot from this sender and incarnation, as the leader of
    /// this term.
    Announce {
        member: u64,
        #[arg(key)]
        from: u64,
        #[arg(key)]
        incarnation: u64,
        #[arg(key)]
        term: u64,
        #[arg(key, optional)]
        index: Option<u64>,
        #[arg(key, optional)]
        voters: Option<usize>,
    },
    /// Delivers the whole saved snapshot, as if it had been admitted.
    Plant {
        member: u64,
        #[arg(key)]
        from: u64,
        #[arg(key)]
        incarnation: u64,
        #[arg(key)]
        term: u64,
        #[arg(key, optional)]
        index: Option<u64>,
        #[arg(key, optional)]
        voters: Option<usize>,
    },
    /// Replaces a crashed member's disk with an empty one.
    Wipe(u64),
    /// Copies a crashed member's disk.
    BackUp(u64),
    /// Marks a running member as about to begin a second history, so that its hashes are no longer compared.
    Fork(u64),
    /// Drops the epoch IDs of a running member's history, as if a release before 0.1.2 had stored its state.
    ForgetHistory(u64),
    /// Transfers leadership back and forth between members 1 and 2 this many times.
    Handovers(u64),
    /// Replaces a crashed member's disk with the copy.
    Restore(u64),
    /// Prints messages and writes.
    Trace(bool),
    Status(#[arg(optional)] Option<u64>),
    /// Prints a member's nonzero counters and gauges.
    Measure(u64),
    Agree,
    Put {
        member: u64,
        key: String,
        value: String,
        #[arg(key, optional)]
        lease: Option<i64>,
        #[arg(key, optional)]
        prev: Option<bool>,
        #[arg(key, optional)]
        require_leader: Option<bool>,
    },
    /// Puts `count` keys k0000…, each with a value of `bytes` bytes.
    Puts {
        member: u64,
        count: u64,
        #[arg(key, optional)]
        bytes: Option<usize>,
        #[arg(key, optional)]
        lease: Option<i64>,
        #[arg(key, optional)]
        prefix: Option<String>,
    },
    Get {
        member: u64,
        range: String,
        #[arg(key, optional)]
        revision: Option<i64>,
        #[arg(key, optional)]
        limit: Option<u64>,
        #[arg(key, optional)]
        serializable: Option<bool>,
        #[arg(key, optional)]
        require_leader: Option<bool>,
    },
    /// Simulates this many completed reads, by advancing the member's request counter.
    Reads(u64, u64),
    Del {
        member: u64,
        range: String,
        #[arg(key, optional)]
        prev: Option<bool>,
    },
    /// Runs a transaction: txn 1 "if version(a)=0 then put a 1, get a else del a"
    Txn(u64, String),
    Compact {
        member: u64,
        revision: i64,
        #[arg(key, optional)]
        physical: Option<bool>,
    },
    Grant(u64, i64, i64),
    Revoke(u64, i64),
    Keepalive(u64, i64),
    Ttl {
        member: u64,
        lease: i64,
        #[arg(key, optional)]
        keys: Option<bool>,
    },
    Leases(u64),
    Members(u64, #[arg(optional)] Option<bool>),
    /// Adds a member: add 1 4 learner=true adds member 4 at http://m4:2380. at=N uses member N's URL instead.
    Add {
        member: u64,
        new: u64,
        #[arg(key, optional)]
        learner: Option<bool>,
        #[arg(key, optional)]
        at: Option<u64>,
    },
    /// Removes a member: remove 1 4
    Remove(u64, u64),
    Promote(u64, u64),
    /// Updates peer URLs. move 1 2 9 changes member 2's to http://m9:2380.
    Move(u64, u64, u64),
    /// Transfers leadership to the second member.
    Lead(u64, u64),
    /// Starts a new member with another member's membership: join 4 1
    Join(u64, u64),
    /// Sends a downgrade request: downgrade 1 validate 3.6, downgrade 1 enable 3.6, downgrade 1 cancel
    Downgrade(u64, String, #[arg(optional)] Option<String>),
    /// Prints each member's cluster version and storage version.
    Versions,
    /// Sends an alarm request: alarm 1 list, alarm 1 raise=corrupt at=2, alarm 1 disarm=nospace at=2
    Alarm {
        member: u64,
        #[arg(key, optional)]
        raise: Option<String>,
        #[arg(key, optional)]
        disarm: Option<String>,
        #[arg(key, optional)]
        at: Option<u64>,
    },
    /// Sets the caller of later requests: `nobody`, or a user whose credentials have auth revision `at`. The
    /// default is the target member's auth revision at the time of the request.
    Be {
        name: String,
        #[arg(key, optional)]
        at: Option<u64>,
    },
    /// Sends an auth request in the syntax of the `auth` scripts: auth 1 "user-add alice secret"
    Auth(u64, String),
    /// Logs in a user, as if the member had verified the password.
    Login(u64, String),
    /// Abandons a request, as if its client had stopped waiting.
    Abandon(u64, u64),
    /// Makes the member transfer leadership, as before a shutdown.
    Stop(u64),
    /// Opens a watch stream on a member. `watch` also opens a stream on first use.
    Open(u64, u64, #[arg(optional)] Option<bool>),
    Watch {
        member: u64,
        stream: u64,
        range: String,
        #[arg(key, optional)]
        id: Option<i64>,
        #[arg(key, optional)]
        start: Option<i64>,
        #[arg(key, optional)]
        prev: Option<bool>,
        #[arg(key, optional)]
        fragment: Option<bool>,
    },
    Cancel(u64, u64, i64),
    Progress(u64, u64),
    Close(u64, u64),
    /// Makes the client of a stream stop reading.
    Slow(u64, u64),
    /// Makes the client of a stream read its backlog and resume reading.
    Drain(u64, u64),
    /// Injects a forged heartbeat, bypassing partitions: heartbeat 3 from=1 term=2 commit=99
    Heartbeat {
        member: u64,
        #[arg(key)]
        from: u64,
        #[arg(key)]
        term: u64,
        #[arg(key)]
        commit: u64,
    },
    /// Injects a message from an arbitrary sender: stranger 1 from=9 incarnation=1
    Stranger {
        member: u64,
        #[arg(key)]
        from: u64,
        #[arg(key)]
        incarnation: u64,
        #[arg(key, optional)]
        to_incarnation: Option<u64>,
    },
}
