//! Decides on what terms a member takes part in its cluster. The server gathers the evidence and acts. Not a stable API.
//!
//! | The data directory | Decision |
//! | --- | --- |
//! | is empty | [`start::Founder::decide`]: found the cluster, join it, wait or refuse |
//! | belongs to a removed member | [`start::has_successor`]: rejoin or stay out |
//! | has lost a part of its WAL | [`recovery`]: the term and the vote with which the member returns |

pub mod recovery;
pub mod start;
