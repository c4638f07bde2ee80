//! Decides on what terms a member takes part in its cluster. The server gathers the evidence and acts. Not a stable API.
//!
//! | Question | Decision |
//! | --- | --- |
//! | Does this member found, join, resume, repair or refuse? | [`start::decide`] |
//! | With whose state, and with which term and vote, does a repaired member return? | [`recovery::plan`] |
//! | Which ID does a running member give to one that has no data? | [`rejoin::decide`] |

pub mod recovery;
pub mod rejoin;
pub mod start;
