//! Leaves the personal logins out of `-o kubernetes`, because every pod of a Kubernetes namespace
//! could read them.

use pi_types::docker_config::{PERSONAL_LOGINS, Personal};

use crate::context::Context;
use crate::object::Resource;

/// The secret without its personal logins, which a note names. `None` if it has no other login.
pub(super) fn leave_out(resource: Resource, cx: &Context) -> Option<Resource> {
    let Resource::Secret(mut secret, Some(payload)) = resource else { return Some(resource) };
    let personal = Personal::of(&secret.annotations);
    let name = &secret.name;

    let Some(shared) = personal.shared_part(&payload).ok().filter(|shared| !shared.is_empty) else {
        cx.warn(&format!(
            "secret {name} is left out, because it has only personal logins, which `docker login` has stored. \
             Export a secret with a login of the team instead"
        ));
        return None;
    };
    if shared.payload != payload {
        cx.note(&format!("note: the personal logins of secret {name} are left out"));
    }

    secret.annotations.remove(PERSONAL_LOGINS);
    Some(Resource::Secret(secret, Some(shared.payload)))
}
