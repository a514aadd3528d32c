//! Named steps at which a crash test can abort the process.
//!
//! They are compiled only in tests and with the feature `failpoints`. `PI_STORAGE_CRASH_AT=name`
//! aborts when the step is first reached, and `name:3` the third time.

/// The environment variable that names the step.
#[cfg(any(test, feature = "failpoints"))]
pub(crate) const CRASH_AT: &str = "PI_STORAGE_CRASH_AT";

/// Aborts the process if the environment names this step.
#[cfg(any(test, feature = "failpoints"))]
pub(crate) fn reach(step: &str) {
    use std::sync::LazyLock;
    use std::sync::atomic::{AtomicU64, Ordering};

    static TARGET: LazyLock<Option<(String, u64)>> = LazyLock::new(|| {
        let value = std::env::var(CRASH_AT).ok()?;
        match value.split_once(':') {
            Some((name, nth)) => Some((name.to_owned(), nth.parse().ok()?)),
            None => Some((value, 1)),
        }
    });
    static REACHED: AtomicU64 = AtomicU64::new(0);

    let Some((name, nth)) = &*TARGET else { return };
    if name == step && REACHED.fetch_add(1, Ordering::Relaxed) + 1 == *nth {
        // Not a panic, because no destructor or flush may run.
        std::process::abort();
    }
}

#[cfg(not(any(test, feature = "failpoints")))]
pub(crate) fn reach(_step: &str) {}
