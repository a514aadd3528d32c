//! Reads a secret in the later regions, so that `plan` can choose the logins of its copy.
//!
//! A later region that fails holds up no write. The copy is written without that region's help, and
//! then retried.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::Controller;
use crate::fault::Fault;
use crate::plan::{Choice, Login, NoAnswer, Observed, Original, Plan, Variant, Variants};
use crate::region::{Listed, Reach, Region, Replaced};

/// A [`Choice`], and the failure of a region that could have changed it.
pub(super) struct Chosen {
    pub choice: Choice,
    pub fault: Option<Fault>,
}

impl Controller<'_> {
    /// Chooses the logins of the Secret `name`. `first` is the first region's secret and its
    /// shareable part, unless that region is down. `None` if a region's next listing is needed,
    /// which queues the Secret again.
    pub(super) async fn choose(
        &self,
        plan: &Plan<'_>,
        name: &str,
        first: Option<(&Rc<Listed>, Rc<Original>)>,
        observed: Option<&Observed>,
    ) -> Option<Chosen> {
        let mut asked: Vec<(&Region<'_>, Rc<Listed>)> = Vec::new();
        let first = first.map(|(listed, original)| {
            asked.push((self.region, Rc::clone(listed)));
            Variant::new(&self.region.owner.region, original)
        });

        let (mut later, fault) = (Vec::new(), RefCell::new(None));
        for region in self.later {
            let Some(source) = region.source(plan.source) else { continue };
            let listed = match source.reach(region) {
                Reach::Unread => return None,
                Reach::Down => None,
                Reach::Up(view) => view.secrets.get(name).cloned(),
            };
            let Some(listed) = listed else { continue };
            match listed.original(region).await {
                Ok(original) => later.push(Variant::new(&region.owner.region, original?)),
                Err(failure) => _ = fault.replace(Some(failure)),
            }
            asked.push((region, listed));
        }

        let is_outdated = Cell::new(false);
        let ask = async |name: &str, login: &Login| {
            let (region, listed) = asked.iter().find(|(it, _)| it.owner.region == name).ok_or(NoAnswer)?;
            match listed.replaced(region, login).await {
                Ok(Replaced::Known(replaced)) => return Ok(replaced),
                Ok(Replaced::ListingOutdated) => is_outdated.set(true),
                Err(failure) => _ = fault.replace(Some(failure)),
            }
            Err(NoAnswer)
        };
        let variants = Variants { first, later, ask, now_ms: pi_runtime::time::now_ms() };
        let choice = plan.choose(&variants, name, observed).await;
        (!is_outdated.get()).then(|| Chosen { choice, fault: fault.take() })
    }
}
