//! The simulator's integration tests, in one binary because each binary takes seconds to link.

#[cfg(madsim)]
mod archive;
#[cfg(madsim)]
mod bad_input;
#[cfg(madsim)]
mod cutover;
#[cfg(madsim)]
mod fairness;
#[cfg(madsim)]
mod faults;
mod guard;
#[cfg(madsim)]
mod released;
#[cfg(madsim)]
mod seeds;
#[cfg(madsim)]
mod sources;
#[cfg(madsim)]
mod standby;
