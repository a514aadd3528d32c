//! Limits the memory that the documents of one file can take, whatever the file contains.

/// A value takes up to about 200 bytes besides its text. An exported secret has about 20 values, so
/// a list of 100,000 passes.
const VALUES_MAX: usize = 5_000_000;
/// The memory that the copies for YAML's anchors, aliases and merges may take. Nested aliases grow
/// exponentially.
const COPIED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// What the documents of a file have used so far.
#[derive(Default)]
pub(super) struct Budget {
    values: usize,
    copied_bytes: usize,
}

impl Budget {
    /// Counts a scalar, a list or an object. A key is no value.
    pub(super) fn count_value(&mut self) -> Result<(), &'static str> {
        self.values += 1;
        self.check()
    }

    pub(super) fn count_copy(&mut self, bytes: usize) -> Result<(), &'static str> {
        self.copied_bytes += bytes;
        self.check()
    }

    /// Fails if the file is beyond a limit.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        if self.values > VALUES_MAX {
            Err("the file has more than 5,000,000 values. If it is a manifest, split it into several files")
        } else if self.copied_bytes > COPIED_BYTES_MAX {
            Err("the anchors and aliases of this file expand to more than 32 MiB")
        } else {
            Ok(())
        }
    }
}

/// An empty list for the parts of a value. `Vec::new` would reserve four places for the first part,
/// which doubles the memory of deeply nested values.
pub(super) fn small_list<T>() -> Vec<T> {
    Vec::with_capacity(1)
}
