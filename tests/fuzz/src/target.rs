//! What a fuzz target consists of. The targets themselves are in [`crate::targets`].

use std::fmt::Display;
use std::path::Path;
use std::{fs, io};

/// A decoder under test.
#[derive(Clone, Copy)]
pub struct Target {
    /// The name of the target and of its corpus directory.
    pub name: &'static str,
    /// Decodes any bytes. Panics if an invariant is violated.
    pub run: fn(&[u8]) -> Outcome,
    /// A dictionary of tokens to insert into inputs.
    pub words: &'static [&'static [u8]],
    /// Generated initial inputs, in addition to the corpus files.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// Whether an input is valid. If a target has several decoders, one of them must accept it.
pub type Outcome = Result<(), Refused>;

/// The message of a decoder's error. Every error is formatted, because that can panic too.
#[derive(Debug)]
pub struct Refused(pub String);

impl<E: Display> From<E> for Refused {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

impl Target {
    /// Writes the seeds to `dir/corpus/`, and the words to `dir/dictionary` in libFuzzer's format.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn export(&self, dir: &Path) -> io::Result<()> {
        let corpus = dir.join("corpus");
        fs::create_dir_all(&corpus)?;
        for (number, seed) in (self.seeds)().iter().enumerate() {
            fs::write(corpus.join(format!("seed-{number}")), seed)?;
        }

        // libFuzzer refuses an empty file.
        let mut dictionary = format!("# The words of {}.\n", self.name);
        for word in self.words {
            let escaped: Vec<_> = word.iter().map(|byte| format!("\\x{byte:02x}")).collect();
            dictionary += &format!("\"{}\"\n", escaped.concat());
        }
        fs::write(dir.join("dictionary"), dictionary)
    }
}
