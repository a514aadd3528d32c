//! The side of `pi cluster audit` that handles files and keys. Where the trails lie, `find` lists
//! them, and this file prints their records. On the operator's machine, `check` verifies what
//! arrives, so that no node vouches for its own trail.
//!
//! **Invariant:** nothing here writes, creates or locks a file of a node, whose disk may be
//! evidence, or mounted read-only.

mod check;
mod find;

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use pi_cluster_file::trails::END;

pub(crate) use self::check::check;
pub(crate) use self::find::list;

/// Prints the records of a listed trail and [`END`], and then waits until standard input is closed.
/// `kubectl exec` can lose the output that is still on its way when the program exits.
pub(crate) fn print_with_end(trail: &Path) -> Result<()> {
    let files = find::files(trail).with_context(|| format!("cannot read {}", trail.display()))?;
    print(files)?;
    io::stdout().write_all(END.as_bytes())?;
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}

/// Prints the records in these files. A trail can have gigabytes, so it is not collected in memory.
pub(crate) fn print(files: impl IntoIterator<Item = PathBuf>) -> Result<()> {
    let mut out = BufWriter::new(io::stdout().lock());
    for file in files {
        match copy_records(&file, &mut out) {
            // Retention has just deleted the file.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            // The reader, such as `head`, does not want the rest.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
            copied => copied.with_context(|| format!("cannot print {}", file.display()))?,
        }
    }
    Ok(())
}

/// Leaves out an incomplete last line, which the node may still be writing.
fn copy_records(segment: &Path, out: &mut impl Write) -> io::Result<()> {
    let (mut file, mut line) = (BufReader::new(File::open(segment)?), Vec::new());
    while file.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
        out.write_all(&line)?;
        line.clear();
    }
    out.flush()
}
