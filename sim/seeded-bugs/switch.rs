// Appended to the patched copy of the engine's lib.rs.

/// Which seeded bug is on. At most one is, per thread: each run has its own thread. For a real member,
/// `DETCD_SEEDED_BUG` switches one on in all threads.
pub mod seeded {
    thread_local! {
        static ON: std::cell::Cell<Option<&'static str>> =
            std::cell::Cell::new(std::env::var("DETCD_SEEDED_BUG").ok().map(|name| &*name.leak()));
    }

    pub fn set(name: Option<&'static str>) {
        ON.set(name);
    }

    pub fn is_on(name: &str) -> bool {
        ON.get() == Some(name)
    }
}
