//! Reads a whole file or stream within a size limit, so that a wrong path cannot exhaust memory.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use zeroize::Zeroizing;

/// The limit of [`read`]: far above any configuration, cluster file or record.
pub const WHOLE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The first buffer of [`read_bounded`]. It holds any usual key, token or credential.
const FIRST_BUFFER_BYTES: usize = 8 * 1024;

/// Reads a file or stream to its end, and fails if it has more than `bytes_max` bytes. Leaves no
/// copy of the content in freed memory.
pub fn read_bounded(source: impl io::Read, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut source = source.take(bytes_max.saturating_add(1));
    let mut buffer = Zeroizing::new(vec![0; FIRST_BUFFER_BYTES]);
    let mut filled = 0;

    loop {
        // A `Vec` that grows by itself does not wipe its old allocation.
        if filled == buffer.len() {
            let mut larger = Zeroizing::new(vec![0; 2 * filled]);
            larger[..filled].copy_from_slice(&buffer);
            buffer = larger;
        }
        match source.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }

    if filled as u64 > bytes_max {
        return Err(too_large(bytes_max));
    }
    buffer.truncate(filled);
    Ok(buffer)
}

/// Reads a file or pipe of at most [`WHOLE_BYTES_MAX`] bytes.
pub fn read(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    read_at_most(path, WHOLE_BYTES_MAX)
}

/// Reads a file or pipe of at most `bytes_max` bytes. A larger file is refused unread.
pub fn read_at_most(path: &Path, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    check_size(path, bytes_max)?;
    read_bounded(File::open(path)?, bytes_max)
}

/// Fails if `path` is a regular file of more than `bytes_max` bytes. Other problems, such as a
/// missing file, are left to the code that then reads the file.
pub fn check_size(path: &Path, bytes_max: u64) -> io::Result<()> {
    let is_large = path.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() > bytes_max);
    if is_large { Err(too_large(bytes_max)) } else { Ok(()) }
}

fn too_large(bytes_max: u64) -> io::Error {
    io::Error::new(io::ErrorKind::FileTooLarge, format!("the content exceeds the limit of {bytes_max} bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bounded_read_returns_everything_up_to_its_limit_and_refuses_more() {
        for size in [1, FIRST_BUFFER_BYTES, 5 * FIRST_BUFFER_BYTES + 1] {
            let content = Vec::from_iter((0..=250).cycle().take(size));
            assert_eq!(*read_bounded(&content[..], size as u64).unwrap(), content);
            assert!(read_bounded(&content[..], size as u64 - 1).is_err());
        }

        let endless = read_bounded(io::repeat(0), 10).unwrap_err();
        assert_eq!(endless.to_string(), "the content exceeds the limit of 10 bytes");
    }

    #[test]
    fn a_file_is_read_up_to_its_limit_and_a_device_is_cut_off() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(10).unwrap();
        assert_eq!(read_at_most(file.path(), 10).unwrap().len(), 10);
        assert_eq!(check_size(file.path(), 9).unwrap_err().kind(), io::ErrorKind::FileTooLarge);

        file.as_file().set_len(1 << 30).unwrap();
        assert_eq!(
            read(file.path()).unwrap_err().to_string(),
            "the content exceeds the limit of 16777216 bytes"
        );
        assert_eq!(read_at_most(Path::new("/dev/zero"), 10).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }
}
