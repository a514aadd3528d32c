//! The fuzz targets, one per decoder of untrusted bytes. Register new modules in [`all`].

mod files;
mod gateway;
mod log;
mod login;
pub(crate) mod oidc;
mod requests;
mod token;

use crate::driver::Target;

/// Every target.
#[must_use]
pub fn all() -> Vec<Target> {
    let mut targets = Vec::new();
    targets.extend(files::TARGETS);
    targets.extend(gateway::TARGETS);
    targets.extend(log::TARGETS);
    targets.extend(login::TARGETS);
    targets.extend(oidc::TARGETS);
    targets.extend(requests::TARGETS);
    targets.extend(token::TARGETS);
    targets
}

/// The first lowercase words of a message: enough to identify the failed check, without echoing so
/// much input that every outcome is new.
fn gist(text: &str) -> String {
    let words = text.split([' ', ':', ',', '\'', '"', '`', '.', ';', '(', ')']);
    let plain =
        |word: &&str| word.len() > 1 && word.len() < 13 && word.bytes().all(|byte| byte.is_ascii_lowercase());
    words.filter(plain).take(8).collect::<Vec<_>>().join(" ")
}
