//! Asks the gateways which regions are down. That needs no credential.

use std::collections::BTreeSet;

use pi_client::settings::Side;

use crate::config;
use crate::context::Context;
use crate::session::Session;

/// The regions whose leaders no gateway reaches. `None` if no gateway answers.
pub(super) async fn regions_that_are_down(cx: &Context) -> Option<BTreeSet<String>> {
    let session = Session::anonymous(config::settings(Side::Operator, cx).ok()?, cx).ok()?;
    let views = session.views().await;

    let names = |is_available: bool| {
        let regions = views.iter().flat_map(|view| &view.regions);
        BTreeSet::from_iter(regions.filter(|it| it.available == is_available).map(|it| it.name.clone()))
    };
    (!views.is_empty()).then(|| &names(false) - &names(true))
}
