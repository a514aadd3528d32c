//! Finds out for `pi integrate --check` whether one login serves all images of a registry. Docker
//! and Podman send only the host, so of two logins for two paths they get the same one for both.

use pi_types::docker_config::{Address, ImageName, registry};
use pi_types::phrases::ONLY_MATCH;

use crate::region::{ImageLogin, Region};

/// Describes another path of `host` whose images need another login than `found`, if `found` is
/// itself for a path.
pub(crate) async fn other_login(region: &Region, host: &ImageName, found: &ImageLogin) -> Option<String> {
    registry(&found.entry).filter(|address| address.contains('/'))?;

    let is_own = region.own_secret_of(found).is_some();
    let keys = match region.registries().await {
        Ok(keys) => keys,
        // The role `pull` cannot list. It learns only that another secret matches the host too.
        Err(_) if !is_own && !found.reason.starts_with(ONLY_MATCH) => {
            return Some("another secret has a login for this registry too".to_owned());
        }
        Err(_) => found.entries.clone(),
    };

    for key in keys {
        let image = Address::parse(&key).filter(|it| it.covers(host)).and_then(|it| it.sample_image());
        if let Some(image) = image
            && region.find(&image).await.is_ok_and(|other| !other.is_same_login(found))
        {
            return Some(format!("{key} has another login"));
        }
    }
    None
}
