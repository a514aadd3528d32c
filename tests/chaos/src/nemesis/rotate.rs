//! Rotates the key, which reseals every payload under load.

use anyhow::Result;

use super::Target;

pub(super) async fn fire(target: &mut Target, region: &str) -> Result<String> {
    target.pi(region, &["cluster", "rotate-key", "--no-wait"]).await
}
