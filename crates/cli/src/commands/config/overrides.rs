//! Warns if an environment variable overrides a setting that `pi config …` has just made.

use std::collections::BTreeMap;

use crate::config::Config;
use crate::context::Context;

/// The variables whose values no message shows.
const HIDDEN: [&str; 3] = ["PI_ACCESS_KEY", "PI_SECRET_KEY", "PI_TOKEN"];

/// Names each variable that contradicts a new or explicitly given value of the current context.
pub(super) fn warn(before: &Config, after: &Config, cx: &Context) {
    let before = settings(before);
    let given = [Some(cx.global.region.join(",")), cx.global.namespace.clone(), cx.global.server.clone()];

    // With PI_CONTEXT, a change of the current context has no effect, whatever it is.
    let after = settings(after);
    let is_new = |variable, value: &String| {
        before.get(variable) != Some(value) || given.contains(&Some(value.clone()))
    };
    let any_is_new = after.iter().any(|(variable, value)| is_new(variable, value));

    for (variable, value) in &after {
        let Some(set) = cx.var(variable).filter(|set| set != value) else { continue };
        if is_new(variable, value) || (any_is_new && *variable == "PI_CONTEXT") {
            let shown = if HIDDEN.contains(variable) { String::new() } else { format!("={set}") };
            cx.warn(&format!(
                "{variable}{shown} in your environment overrides the configuration file. To use the file's \
                 setting, run: unset {variable}"
            ));
        }
    }
}

/// The settings of the current context, by the variable that overrides each.
fn settings(config: &Config) -> BTreeMap<&'static str, String> {
    let Some(context) = config.context(&config.current_context) else { return BTreeMap::new() };
    let cluster = config.cluster(&context.cluster).cloned().unwrap_or_default();
    let user = config.user(&context.user).cloned().unwrap_or_default();

    // Each variable with a credential overrides the user, whichever kind of credential that has.
    let credential = user.access_key.or(user.token).map(|it| it.expose().to_owned());
    let settings = [
        ("PI_CONTEXT", Some(config.current_context.clone())),
        ("PI_USER", Some(context.user.clone())),
        ("PI_REGION", context.region.clone().or(user.region)),
        ("PI_NAMESPACE", context.namespace.clone()),
        ("PI_PULL_SECRETS", context.pull_secrets.clone()),
        ("PI_LOGIN_SECRET", context.login_secret.clone()),
        ("PI_SERVER", Some(cluster.server).filter(|server| !server.is_empty())),
        ("PI_CLUSTER_NAME", cluster.cluster_name),
        ("PI_CERTIFICATE_AUTHORITY", cluster.certificate_authority.map(|file| file.display().to_string())),
        ("PI_ACCESS_KEY", credential.clone()),
        ("PI_SECRET_KEY", user.secret_key.map(|it| it.expose().to_owned())),
        ("PI_TOKEN", credential),
    ];
    settings.into_iter().filter_map(|(variable, value)| Some((variable, value?))).collect()
}
