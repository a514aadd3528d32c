//! Loads a configuration or a credential file into a [`Model`], and decides whether its login
//! commands (programs that print a token) may run.
//!
//! **Invariant:** a command runs only from a configuration that the user owns and that no other
//! user can access. A credential file comes from someone else, so its command never runs.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::hidden::Hidden;
use crate::key_file::{KeyFile, is_key_file};
use crate::model::Model;
use crate::model::entries::{Cluster, Context, User, put};
use crate::model::keyless::token_naming;
use crate::model::unknown::{UnknownFields, WithUnknown};
use crate::options::Unusable;
use crate::private_file::PrivateFile;

/// Reads the file at `path`. A missing one counts as empty. If parsing or `check` fails, `explain`
/// gets the file's content, and may return a better message.
pub(crate) fn file(
    path: &Path,
    check: fn(&Model) -> Result<(), String>,
    explain: impl Fn(&str) -> Option<String>,
) -> Result<Model, Unusable> {
    let file = PrivateFile::read(path, "configuration").map_err(Unusable::Configured)?;
    let Some(file) = file else { return Ok(Model { allows_commands: true, ..Model::default() }) };

    let checked = |content: &str| text(content).and_then(|model| check(&model).map(|()| model));
    let model = file.parse(|content| checked(content).map_err(|reason| explain(content).unwrap_or(reason)));
    let mut model = model.map_err(Unusable::Configured)?;

    let users = || model.fields.users.iter().map(|entry| &entry.user.known);
    let mode = match model.is_key_file {
        true if users().all(|user| user.secret_key.is_none()) => Ok(()),
        false if users().any(|user| user.exec.is_some()) => file.check_mode_for_commands(),
        _ => file.check_mode(),
    };
    mode.map_err(Unusable::Configured)?;

    model.allows_commands = file.is_own && !model.is_key_file;
    Ok(model)
}

/// Reads a text of unknown origin, whose commands may therefore not run.
pub(crate) fn text(text: &str) -> Result<Model, String> {
    if text.trim().is_empty() {
        Ok(Model::default())
    } else if is_key_file(text) {
        from_key_file(KeyFile::parse(text)?)
    } else {
        Model::parse(text)
    }
}

/// The user that logs in with this credential, without the file's audience and command.
pub(crate) fn user(file: &KeyFile) -> User {
    if !file.has_secret() {
        return User { token: Some(token_naming(&file.audience_name())), ..User::default() };
    }
    let (access_key, secret_key) = file.keys();
    User { access_key: Some(Hidden::new(access_key)), secret_key: Some(secret_key), ..User::default() }
}

/// A credential file counts as a configuration with one cluster, one context and one user.
fn from_key_file(file: KeyFile) -> Result<Model, String> {
    let connection = file.connection.as_ref().ok_or(
        "this credential file does not contain the cluster's address. To add the credential to your \
         configuration: `pi config set-credentials NAME --from-file FILE`",
    )?;
    let name = file.principal.as_str();
    let authority = connection.certificate_authority_data.as_ref();

    let cluster = Cluster {
        certificate_authority_data: authority.map(|pem| STANDARD.encode(pem)),
        cluster_name: Some(connection.cluster_name.clone()),
        insecure_plaintext: authority.is_none(),
        server: connection.server.clone(),
        ..Cluster::default()
    };
    let context = Context {
        cluster: connection.cluster_name.clone(),
        namespace: file.default_namespace().map(|it| it.to_string()),
        region: connection.region.clone(),
        user: name.to_owned(),
        ..Context::default()
    };
    let mut user = known(user(&file));
    user.set_keyless(file.keyless().clone());

    let mut model = Model { is_key_file: true, pull_namespace: file.pull_namespace(), ..Model::default() };
    put(&mut model.fields.clusters, &connection.cluster_name, known(cluster));
    put(&mut model.fields.contexts, name, known(context));
    put(&mut model.fields.users, name, user);
    model.fields.current_context = name.to_owned();
    model.ignored = file.ignored;
    Ok(model)
}

fn known<T>(known: T) -> WithUnknown<T> {
    WithUnknown { known, unknown: UnknownFields::default() }
}
