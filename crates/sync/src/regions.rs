//! Starts the connections to all regions of the list. `region` keeps each of them working.

use std::collections::BTreeSet;

use futures::future::join_all;
use pi_types::RegionName;
use tokio::time::sleep;

use crate::Error;
use crate::fault::delays;
use crate::plan::Owner;
use crate::region::{Changes, Company, Region, describe, is_temporary, no_connection, sign_in};
use crate::report::Report;

pub(crate) struct Regions<'a> {
    /// The owner of the copies.
    pub first: Region<'a>,
    pub later: Vec<Region<'a>>,
}

impl<'a> Regions<'a> {
    /// Waits until any region answers. Fails if the first one refuses the credential.
    pub(crate) async fn connect(
        names: &[RegionName],
        namespaces: &BTreeSet<&str>,
        report: &'a Report<'a>,
    ) -> Result<Regions<'a>, Error> {
        let (first, later) = names.split_first().ok_or(Error::Usage("no region specified".to_owned()))?;
        let company = if later.is_empty() { Company::Alone } else { Company::OneOfSeveral };

        let mut delays = delays();
        let mut is_first = true;
        let (client, answered) = 'waiting: loop {
            for name in names {
                match sign_in(name.as_str(), company, namespaces, report).await {
                    Ok(signed_in) => break 'waiting signed_in,
                    Err(_) if name != first => {}
                    Err(Error::Pi(error)) if is_temporary(&error) => {
                        if std::mem::take(&mut is_first) {
                            report.note(name.as_str(), &no_connection(&describe(&error)));
                        }
                    }
                    Err(error) => return Err(error),
                }
            }
            sleep(delays.next_delay()).await;
        };

        let region = |name: &RegionName| {
            let owner = Owner { region: name.to_string(), ..answered.clone() };
            let region = Region::new(owner, company, client.clone(), namespaces, report);
            if answered.region == name.as_str() {
                region.signed_in();
            } else if name == first {
                region.mark_broken(None);
            }
            region
        };
        Ok(Regions { first: region(first), later: later.iter().map(region).collect() })
    }

    /// Keeps the listings of all regions current, and passes changes to `changed`. Never returns.
    pub(crate) async fn follow(&self, changed: &dyn Fn(&Changes<'_>)) {
        let all = std::iter::once(&self.first).chain(&self.later);
        join_all(all.map(|region| region.follow(changed))).await;
    }

    /// Returns only if `may_give_up`, when the first region keeps refusing the credential.
    pub(crate) async fn follow_configuration(&self, may_give_up: bool) -> pi_client::Error {
        let later = self.later.iter().map(|region| region.follow_configuration(false));
        tokio::select! {
            refused = self.first.follow_configuration(may_give_up) => refused,
            _ = join_all(later), if !self.later.is_empty() => unreachable!("a later region never gives up"),
        }
    }
}
