//! The write load generator of the `check` commands.

use crate::ctl::args::Given;
use crate::ctl::failure::{Failure, INVALID_INPUT};
use crate::ctl::flag::Flag;
use crate::ctl::key_range::end_of_prefix;
use crate::ctl::output;
use crate::ctl::report::shell_word;
use crate::ctl::session::{Member, Session, Times};
use detcd_member::pb::{CompactionRequest, DefragmentRequest, DeleteRangeRequest, PutRequest, RangeRequest};
use futures_util::future::join_all;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// What such a command takes; it writes its keys under this prefix, where no other is given.
pub(super) const fn flags(prefix: &'static str) -> [Flag; 4] {
    [
        Flag::switch("auto-compact", "Compact after the test"),
        Flag::switch("auto-defrag", "Defragment the members after the test"),
        Flag::text("load", "s", "Workload size").one_of(&["s", "m", "l", "xl"]),
        Flag::text("prefix", prefix, "Prefix of the test keys, which are deleted afterwards"),
    ]
}

/// What is written.
pub(super) struct Load {
    pub(super) prefix: String,
    pub(super) clients: usize,
    pub(super) key_bytes: usize,
    pub(super) value_bytes: usize,
    /// So many writes at most.
    pub(super) writes: u64,
    /// Between two of them; together with the number it says how long it takes.
    pub(super) pause: Duration,
}

/// How long writes took, in seconds.
#[derive(Default)]
pub(super) struct Took {
    pub(super) all: Vec<f64>,
    /// How often each text came.
    pub(super) errors: BTreeMap<String, u64>,
    pub(super) seconds: f64,
}

impl Took {
    /// Prints each error with how often it came. Whether there was none.
    pub(super) fn tell_errors(&self) -> Result<bool, Failure> {
        if !self.errors.is_empty() {
            output::line("FAIL: too many errors")?;
        }
        for (text, count) in &self.errors {
            output::line(format!("FAIL: ERROR({text}) -> {count}"))?;
        }
        Ok(self.errors.is_empty())
    }

    pub(super) fn slowest(&self) -> f64 {
        self.all.iter().copied().fold(0.0, f64::max)
    }

    pub(super) fn deviation(&self) -> f64 {
        let count = (self.all.len() as f64).max(1.0);
        let mean = self.all.iter().sum::<f64>() / count;
        (self.all.iter().map(|one| (one - mean).powi(2)).sum::<f64>() / count).sqrt()
    }
}

/// Nobody else's keys are to be deleted afterwards.
pub(super) async fn see_that_it_is_free(session: &mut Session, prefix: &str) -> Result<(), Failure> {
    let range_end = end_of_prefix(prefix.as_bytes()).into();
    let key = prefix.to_owned().into();
    let request = RangeRequest { key, range_end, limit: 1, keys_only: true, ..RangeRequest::default() };
    let found =
        session.ask(Times::Any, request, async |mut member, request| member.kv.range(request).await).await?;
    match found.kvs.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(
            INVALID_INPUT,
            format!(
                "prefix {prefix:?} has keys. Delete with 'etcdctl del --prefix {}' first",
                shell_word(prefix.as_bytes())
            ),
        )),
    }
}

impl Load {
    /// Writes until all is written or `stop` is done.
    pub(super) async fn run(&self, session: &Session, stop: impl Future) -> Took {
        let (began, next, took) = (Instant::now(), Cell::new(0), RefCell::new(Took::default()));
        let client = |mut session: Session| {
            let (next, took) = (&next, &took);
            async move {
                while next.get() < self.writes {
                    let number = next.replace(next.get() + 1);
                    sleep_until(began + self.pause.mul_f64(number as f64)).await;
                    let sent = Instant::now();
                    let call = async |mut member: Member, request: PutRequest| member.kv.put(request).await;
                    match session.ask(Times::Once, self.write(number), call).await {
                        Ok(_) => took.borrow_mut().all.push(sent.elapsed().as_secs_f64()),
                        Err(failure) => *took.borrow_mut().errors.entry(failure.text).or_default() += 1,
                    }
                }
            }
        };
        tokio::select! {
            biased;
            _ = stop => {}
            _ = join_all((0..self.clients).map(|_| client(session.clone()))) => {}
        }
        let mut took = took.into_inner();
        took.seconds = began.elapsed().as_secs_f64();
        took
    }

    fn write(&self, number: u64) -> PutRequest {
        // Keys come in no order, as those of most clients.
        let scrambled = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let key = format!("{}{scrambled:0>width$x}", self.prefix, width = self.key_bytes);
        PutRequest { key: key.into(), value: vec![0; self.value_bytes].into(), ..PutRequest::default() }
    }

    /// Deletes what was written, and what else is wanted.
    pub(super) async fn clean(&self, session: &mut Session, given: &Given) -> Result<(), Failure> {
        let range_end = end_of_prefix(self.prefix.as_bytes()).into();
        let request = DeleteRangeRequest { key: self.prefix.clone().into(), range_end, prev_kv: false };
        let call =
            async |mut member: Member, request: DeleteRangeRequest| member.kv.delete_range(request).await;
        let deleted = session.ask_for_long(Times::Any, request, call).await?;
        if given.is_on("auto-compact") {
            let revision = deleted.header.unwrap_or_default().revision;
            output::line(format!("Compacting with revision {revision}"))?;
            let request = CompactionRequest { revision, physical: true };
            let call =
                async |mut member: Member, request: CompactionRequest| member.kv.compact(request).await;
            session.ask_for_long(Times::Once, request, call).await?;
            output::line(format!("Compacted with revision {revision}"))?;
        }
        let defrags = given.is_on("auto-defrag");
        for endpoint in session.settings.endpoints.clone().iter().filter(|_| defrags) {
            output::line(format!("Defragmenting {endpoint:?}"))?;
            let call = async |mut member: Member, request: DefragmentRequest| {
                member.maintenance.defragment(request).await
            };
            session.at(endpoint)?.ask_for_long(Times::Once, DefragmentRequest {}, call).await?;
            output::line(format!("Defragmented {endpoint:?}"))?;
        }
        Ok(())
    }
}

/// The size that a word of `--load` names, from 0 on.
pub(super) fn size(name: &str) -> Result<usize, Failure> {
    let sizes = [["s", "small"], ["m", "medium"], ["l", "large"], ["xl", "xLarge"]];
    let unknown = || {
        let text = format!("unknown load option {name}");
        Failure::new(crate::ctl::failure::BAD_FEATURE, text).hint("supported loads are s, m, l and xl")
    };
    sizes.iter().position(|names| names.contains(&name)).ok_or_else(unknown)
}
