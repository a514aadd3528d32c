//! Runs the programs of a release together with the current ones.
//!
//! `cargo xtask compat` and `cargo xtask prerelease` name the release's folder in
//! `PI_RELEASED_BIN_DIR`. Without the variable, the tests are skipped.

mod audit;
mod build;
mod files;
mod operators;
mod plugins;
mod replaced;
mod site;
mod upgrade;
mod users;

use build::Build;
use pi_dev::Role;
use site::Site;

/// Runs everything that the `pi` and the plugins of `clients` do against the site's servers.
async fn use_clients(site: &mut Site, clients: &Build) {
    users::manage_secrets(site, clients).await;
    users::meet_limits(site, clients).await;
    users::watch_changes(site, clients).await;
    users::pull_an_image(site, clients).await;
    plugins::get_credentials(site, clients).await;

    operators::manage_credentials(site, clients).await;
    operators::manage_the_region(site, clients).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn released_clients_work_with_current_servers() {
    let Some(released) = Build::released() else { return };
    let current = Build::current();
    let mut site = Site::start("old-clients", 1, |role| match role {
        Role::Region => &current,
        Role::Gateway | Role::Kubelet => &released,
    })
    .await;
    use_clients(&mut site, &released).await;

    site.replace(Role::Gateway, 1, &current).await;
    use_clients(&mut site, &released).await;
    files::hand_over(&site, &current, &released).await;
    files::compare_json(&site, &released, &current).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn current_clients_work_with_released_servers() {
    let Some(released) = Build::released() else { return };
    let current = Build::current();
    let mut site = Site::start("old-servers", 1, |role| match role {
        Role::Region | Role::Gateway => &released,
        Role::Kubelet => &current,
    })
    .await;
    use_clients(&mut site, &current).await;
    files::hand_over(&site, &released, &current).await;
    files::compare_json(&site, &released, &current).await;

    site.replace(Role::Gateway, 1, &current).await;
    use_clients(&mut site, &current).await;
}
