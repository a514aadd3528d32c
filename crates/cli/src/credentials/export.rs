//! `pi credential export`: prints the credential file of a credential that has no secret key. All
//! of its content is public, so the regions can supply it at any time.

use pi_client::KeyFile;

use super::names::{self, CredentialName, Unanswered};
use super::{create, grant_of, keep_own_regions, open};
use crate::context::Context;
use crate::failure::{Failure, Result};

pub(super) async fn run(name: &CredentialName, cx: &Context) -> Result {
    let mut session = open(cx.global.region.clone(), cx).await?;
    keep_own_regions(&mut session, cx).await;
    let answers = names::look_up(std::slice::from_ref(name), Unanswered::Refuse, &mut session).await?.answers;
    let stored = names::Directory::new(&answers).only(name, &session)?;

    let grant = grant_of(stored).filter(|grant| grant.binding().is_some());
    let (Some(grant), Ok(principal), Ok(access_key)) =
        (grant, stored.principal.parse(), stored.access_key_id.parse())
    else {
        return Err(Failure::local(format!(
            "credential \"{name}\" has a secret key, which no region stores"
        ))
        .advise("If its file is lost, create another credential and delete this one"));
    };

    // Only the regions that have the credential can become the file's default.
    let with_it =
        answers.iter().filter(|(_, all)| all.iter().any(|it| it.access_key_id == stored.access_key_id));
    session.targets.regions = with_it.map(|(region, _)| region.clone()).collect();

    let mut file = KeyFile::generate(principal, grant)?;
    file.access_key = access_key;
    file.connection = Some(create::connection(&session, &file.grant).await?);
    cx.print(file.to_yaml()?.as_bytes());
    Ok(())
}
