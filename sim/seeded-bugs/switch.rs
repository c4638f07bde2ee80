// Appended to the patched copy of the engine's lib.rs.

/// Which seeded bug is on. At most one is, per thread: each run has its own thread.
pub mod seeded {
    thread_local! {
        static ON: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
    }

    pub fn set(name: Option<&'static str>) {
        ON.set(name);
    }

    pub fn is_on(name: &str) -> bool {
        ON.get() == Some(name)
    }
}
