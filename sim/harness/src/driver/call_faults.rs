//! The faults that wait for a node's next call or message.

use crate::fault::CallFault;
use std::time::Duration;
use tokio::sync::oneshot;

/// Of one node. It survives the node's restarts.
#[derive(Default)]
pub(super) struct Traps {
    /// Each with its text, as it was planned.
    armed: Vec<(CallFault, String)>,
    /// Sending resets a watch stream.
    pub(super) watches: Vec<oneshot::Sender<()>>,
    pub(super) newest_lease: Option<i64>,
}

/// What happens to a write.
#[derive(Clone, Copy)]
pub(super) enum WriteFault {
    LoseResponse,
    Delay(Duration),
}

impl Traps {
    pub(super) fn arm(&mut self, fault: CallFault, text: String) {
        if fault == CallFault::CompactBeforeResume {
            self.watches.drain(..).for_each(|reset| _ = reset.send(()));
        }
        self.armed.push((fault, text));
    }

    /// Returns the faults that were still waiting.
    pub(super) fn disarm(&mut self) -> impl Iterator<Item = String> {
        self.armed.drain(..).map(|(_, text)| text)
    }

    fn spring<T>(&mut self, mut select: impl FnMut(&mut CallFault) -> Option<T>) -> Option<T> {
        let (index, sprung) = self
            .armed
            .iter_mut()
            .enumerate()
            .find_map(|(index, (fault, _))| Some((index, select(fault)?)))?;
        self.armed.remove(index);
        Some(sprung)
    }

    pub(super) fn on_write(&mut self) -> Option<WriteFault> {
        self.spring(|fault| match *fault {
            CallFault::LoseResponse => Some(WriteFault::LoseResponse),
            CallFault::DelayWrite(by) => Some(WriteFault::Delay(by)),
            _ => None,
        })
    }

    /// Counts a message of a stream, and returns whether the stream is reset after it.
    pub(super) fn resets_stream(&mut self) -> bool {
        let count_down = |fault: &mut CallFault| {
            let CallFault::ResetStream(messages) = fault else { return None };
            *messages -= 1;
            (*messages == 0).then_some(())
        };
        self.spring(count_down).is_some()
    }

    pub(super) fn compacts_before_watch(&mut self) -> bool {
        self.spring(|fault| (*fault == CallFault::CompactBeforeResume).then_some(())).is_some()
    }
}
