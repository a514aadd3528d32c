//! The C and C++ libraries whose source is part of a crate. Cargo knows nothing about them, but
//! their licences and their security advisories are their own.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::{Component, licence_texts, purl};

struct Library {
    name: &'static str,
    /// Its name on GitHub.
    repository: &'static str,
    version: String,
    licence: &'static str,
    /// The files with the notices of the parts that are compiled, relative to the crate.
    notices: &'static [&'static str],
}

/// The library in the crate with this name and version, whose files are in `dir`.
pub fn library((name, version): (&str, &str), dir: &Path) -> Result<Option<Component>> {
    let library = match name {
        "aws-lc-sys" => Library {
            name: "AWS-LC",
            repository: "aws/aws-lc",
            version: defined(&dir.join("aws-lc/include/openssl/base.h"), "AWSLC_VERSION_NUMBER_STRING")?,
            licence: "Apache-2.0 AND ISC AND MIT AND BSD-3-Clause",
            notices: &["aws-lc/LICENSE", "aws-lc/third_party/fiat/LICENSE"],
        },
        "libmimalloc-sys" => {
            let header = dir.join("mimalloc/include/mimalloc.h");
            let number: u32 = defined(&header, "MI_MALLOC_VERSION")?.parse()?;
            Library {
                name: "mimalloc",
                repository: "microsoft/mimalloc",
                version: format!("{}.{}.{}", number / 10_000, number / 100 % 100, number % 100),
                licence: "MIT",
                notices: &["mimalloc/LICENSE"],
            }
        }
        // RocksDB offers GPL-2.0 or Apache-2.0, and we take the latter.
        "librocksdb-sys" => Library {
            name: "RocksDB",
            repository: "facebook/rocksdb",
            version: version.split_once('+').context("the version does not name RocksDB's")?.1.to_owned(),
            licence: "Apache-2.0 AND BSD-3-Clause AND BSD-2-Clause AND Zlib",
            notices: &[
                "rocksdb/AUTHORS",
                "rocksdb/LICENSE.Apache",
                "rocksdb/LICENSE.leveldb",
                "rocksdb/util/crc32c.cc",
                "rocksdb/util/xxhash.h",
                "rocksdb/util/xxph3.h",
            ],
        },
        _ => return Ok(None),
    };

    let Library { name, repository, version, licence, notices } = library;
    Ok(Some(Component {
        name: name.to_owned(),
        purl: purl(&format!("github/{repository}"), &format!("v{version}")),
        source: format!("https://github.com/{repository}/tree/v{version}"),
        licence: Some(licence.to_owned()),
        notices: notices.iter().map(|file| licence_texts::read(&dir.join(file))).collect::<Result<_>>()?,
        version,
        ..Component::default()
    }))
}

/// The value of a macro in a C header.
fn defined(header: &Path, name: &str) -> Result<String> {
    let start = format!("#define {name} ");
    let text = fs::read_to_string(header)?;
    let value = text.lines().find_map(|line| line.strip_prefix(&start)?.split(' ').next());
    Ok(value.with_context(|| format!("{} lacks {name}", header.display()))?.trim_matches('"').to_owned())
}
