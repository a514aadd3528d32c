//! Refuses a manifest with a field that Pi would ignore although the user relies on it, such as a
//! pod's `imagePullSecret` or a malformed expiry date.

use super::pod;
use super::route::Routed;
use crate::failure::{Failure, Result};
use crate::manifest::{Content, Document};
use crate::object::Id;
use crate::secrets::guard::Difference;
use crate::session::{Region, Session};

/// Fails with a line for each such field of the documents.
pub(super) fn refuse<'a>(documents: impl IntoIterator<Item = &'a Document>) -> Result {
    let lines = Vec::from_iter(documents.into_iter().flat_map(described));
    if lines.is_empty() {
        return Ok(());
    }
    Err(Failure::local(lines.join("\n")).no_effect().advise("Correct or remove the field"))
}

/// Like [`refuse`], but only warns of a document that all its regions have already stored.
pub(super) async fn refuse_unless_stored(objects: &[Routed<Document>], session: &Session) -> Result {
    let doubtful = Vec::from_iter(objects.iter().filter(|it| !it.document.ignored.is_empty()));
    let first_new = async |region: Region<'_>| {
        let own = Vec::from_iter(doubtful.iter().copied().filter(|it| it.goes_to(region)));
        let answers = region.read_all(&own, async |it| is_stored(region, &it.id, &it.document).await).await;

        // A region that is down must not stop a repetition in the others.
        own.into_iter().zip(answers).find_map(|(object, answer)| {
            let passes = answer.unwrap_or_else(|failure| failure.is_outage() && object.regions.len() > 1);
            (!passes).then_some(&object.document)
        })
    };
    refuse(session.each_region(first_new).await.into_iter().flatten().next())?;

    doubtful.iter().flat_map(|it| described(&it.document)).for_each(|warning| session.cx.warn(&warning));
    Ok(())
}

fn described(document: &Document) -> impl Iterator<Item = String> {
    document.ignored.iter().map(|field| format!("{}: {field}", document.header.place))
}

async fn is_stored(region: Region<'_>, id: &Id, document: &Document) -> Result<bool> {
    match &document.content {
        Content::Pod(manifest) => Ok(pod::has_manifest(&region.get_pod(id, false).await?, manifest)),
        Content::Secret(secret) => Ok(!Difference::ask(region, id, &secret.payload).await?.has_other_bytes),
    }
}
