//! Finds a region's outdated contacts. One is outdated if no member of the region answers there.
//!
//! A running gateway follows the members, but after a restart it knows only its contacts. Outdated
//! ones are therefore logged, counted in a metric, and reported to the region, which raises an
//! alarm.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use pi_runtime::shutdown::Shutdown;

use crate::follow::poll_node;
use crate::groups::is_pristine;
use crate::region::Region;
use crate::view::PollAnswer;

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// A contact is outdated after this many consecutive checks with the same result. Together they
/// must take longer than detecting that a member is down, or a contact that is another name of that
/// member would be reported.
const FAILED_CHECKS: u32 = 3;

/// Checks the contacts of `region` until shutdown.
pub(crate) async fn check(region: Arc<Region>, shutdown: Shutdown) -> anyhow::Result<()> {
    let mut suspects = Vec::new();
    let mut checks = 0_u32;
    while shutdown.sleep(CHECK_EVERY).await {
        // While a member is down, a contact that does not answer may be another name of that
        // member.
        let route = region.route();
        if !route.leader.is_available() || !route.out_of_reach().is_empty() {
            checks = 0;
            continue;
        }
        let found = contacts_without_member(&region).await;
        checks = if found == suspects { checks.saturating_add(1) } else { 1 };
        suspects = found;
        if suspects.is_empty() || checks >= FAILED_CHECKS {
            set_outdated(&region, &suspects);
        }
    }
    Ok(())
}

fn set_outdated(region: &Region, outdated: &[String]) {
    let before = std::mem::replace(&mut region.contacts.lock().outdated, outdated.to_vec());
    if !outdated.is_empty() && before != outdated {
        let members: Vec<_> = region.route().nodes.iter().map(|node| node.address.clone()).collect();
        let advice = "run `pi cluster deploy -f FILE` with the current cluster file. \
             Without one, set `seeds` to the members' addresses and reload the gateway";
        tracing::warn!(
            region = region.name(),
            ?outdated,
            ?members,
            "some seed addresses do not match any member of the region: {advice}"
        );
    }
}

/// The contacts at which no member answers. Comparing addresses is not enough, because a contact
/// may be a DNS name or a load balancer.
async fn contacts_without_member(region: &Region) -> Vec<String> {
    let members = region.route().nodes.clone();
    let is_member = |id| members.iter().any(|member| member.id == id);
    // A contact that equals a member's address needs no poll. `others` are the remaining contacts,
    // so if they are fewer than the configured ones, at least one contact is a member's address.
    let others = region.other_contacts(&members);
    let names_a_member = others.len() < region.contacts.lock().configured.len();
    let mut answers = join_all(others.into_iter().map(|contact| poll_node(region, contact))).await;

    // Keep the contacts at which no member answers. If that drops any, a contact has led to a
    // member.
    let before = answers.len();
    answers.retain(|(_, answer)| !answer.as_ref().is_some_and(|answer| is_member(answer.members.node_id)));

    // A generated configuration lists a new node before it joins. That node answers that it is
    // *pristine*: in no Raft group yet. Its contact is not outdated if another contact leads to a
    // member, by its address (`names_a_member`) or by its answer (`answers` has shrunk). If none
    // does, the contact is reported too, because the gateway would find no member after a restart.
    if names_a_member || answers.len() < before {
        let waits_to_join = |answer: &PollAnswer| is_pristine(&answer.members);
        answers.retain(|(_, answer)| !answer.as_ref().is_some_and(waits_to_join));
    }
    answers.iter().map(|(contact, _)| contact.address.clone()).collect()
}
