//! The alarms for credentials that another region has revoked, and that still work in this one.

use pi_proto::admin::v1::{Alarm, OutstandingRevocation, RevocationObstacle};
use pi_proto::alarm::{Name, alarm};

use crate::Inspection;
use crate::advice::Region;
use crate::health::Health;

/// One alarm for each revocation that the leader names, and one for the rest.
pub(crate) fn alarms(seen: &Inspection, health: &Health, region: Region<'_>) -> Vec<Alarm> {
    let Some(status) = health.leader.and_then(|(id, _)| seen.status(id)) else { return Vec::new() };
    let mut all = Vec::from_iter(status.outstanding_revocations.iter().map(|it| describe(it, region)));

    let omitted = status.outstanding_revocations_omitted;
    if omitted > 0 {
        let text = format!("{omitted} more credentials that another region has revoked still work here");
        let remedy = "to find the credentials that differ between regions: `pi credential list`";
        all.push(alarm(Name::RevocationOutstanding, 0, text, remedy));
    }
    all
}

fn describe(revocation: &OutstandingRevocation, region: Region<'_>) -> Alarm {
    let OutstandingRevocation { access_key_id: key, holder, author_access_key_id: author, .. } = revocation;
    let repeat = format!(
        "if `pi credential list` shows that another region has disabled it, repeat that: `pi credential disable \
         {key}`. If it must work in {region}, then run `pi credential enable {key} -r {region}`. If the \
         revocation was a mistake, withdraw it instead: `pi credential enable {key}`"
    );

    let (cause, remedy) = match revocation.obstacle() {
        RevocationObstacle::UpgradeNotFinal => (
            "this region's upgrade is not finalized".to_owned(),
            format!(
                "disable it: `pi credential disable {key}`. Or run `pi cluster upgrade finalize -r {region}`"
            ),
        ),
        RevocationObstacle::AuthorUnknown => {
            (format!("this region cannot verify the revocation's author {author}"), repeat)
        }
        RevocationObstacle::AuthorNotPermitted => {
            (format!("the revocation's author {author} may not disable it here"), repeat)
        }
        RevocationObstacle::LastOperator => (
            "it is this region's last enabled operator".to_owned(),
            format!(
                "create another operator, and the revocation takes effect: `pi credential create NAME --operator \
                 -r {region} --output FILE`"
            ),
        ),
        RevocationObstacle::Unspecified => (
            "the leader could not write the change".to_owned(),
            "fix the region's other alarms. The gateways then deliver the revocation again".to_owned(),
        ),
    };

    let text =
        format!("another region has revoked {key} ({holder}), but it still works here, because {cause}");
    alarm(Name::RevocationOutstanding, 0, text, remedy)
}
