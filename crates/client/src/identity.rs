//! Chooses the caller's credential from options, environment and configuration file, on behalf of
//! [`crate::settings`]. Does no IO.

use std::sync::Arc;

use pi_auth::jwt::Signer;
use pi_auth::{AccessKeyId, SecretKey};
use pi_types::ClusterName;

use crate::credential::Credential;
use crate::hidden::Hidden;
use crate::model::entries::User;
use crate::model::keyless::{Keyless, credential_in};
use crate::options::{Options, Unusable, Var, given};
use crate::tokens::{Gateway, Issued, checked, variable};

/// The chosen credential, not yet validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Identity {
    Missing,
    /// A bearer token, sent unchanged.
    Token(Hidden),
    /// An API credential without a secret key. The caller sends tokens from an OIDC issuer instead.
    Issued(Issued),
    /// An API credential. One of its keys may be missing.
    Keys {
        access_key: Option<Hidden>,
        secret_key: Option<Hidden>,
    },
}

/// The advice in errors about a missing credential.
pub(crate) const HOW_TO_SET: &str = "Set PI_ACCESS_KEY and PI_SECRET_KEY. Or, to save the keys, run `pi config \
                              set-credentials NAME --access-key KEY`, then `pi config set-context NAME \
                              --user NAME`";

/// What the configuration file contributes to the choice of the credential.
pub(crate) struct Configured<'a> {
    pub user: &'a User,
    /// Whether an option selects the user, so that credentials in the environment are ignored.
    pub is_explicit: bool,
    /// Whether the user's login command may run.
    pub allows_commands: bool,
    /// What a login command may learn about the cluster.
    pub gateway: Gateway,
}

impl Identity {
    /// Takes each key from an option, else the environment, else the configured user. A key in an
    /// option overrides tokens.
    pub(crate) fn choose(
        options: &Options,
        var: Var<'_>,
        configured: Configured<'_>,
    ) -> Result<Identity, Unusable> {
        let (identity, keyless) = match Self::overriding(options, var, &configured)? {
            Some(identity) => (identity, Keyless::default()),
            None => (from_user(configured.user)?, configured.user.keyless()),
        };

        // A token of the form `oidc:NAME` is not sent. It names a credential without a secret key.
        let name = identity.keyless_name()?;
        let has_token_source = keyless != Keyless::default() || var("PI_TOKEN_FILE").is_some();
        let is_keyless = name.is_some() || (identity == Identity::Missing && has_token_source);
        if !is_keyless {
            check_unused(&keyless)?;
            return Ok(identity);
        }

        keyless.check().map_err(|why| unusable("user in the configuration", why))?;
        Ok(Identity::Issued(match keyless.command {
            None => Issued::by_platform(name, keyless.audience, var),
            Some(command) if configured.allows_commands => {
                Issued::by_command(name, keyless.audience, command, configured.gateway)
            }
            Some(command) => Issued::by_refused_command(name, command),
        }))
    }

    /// The `NAME` of a token `oidc:NAME`.
    fn keyless_name(&self) -> Result<Option<String>, Unusable> {
        let Identity::Token(token) = self else { return Ok(None) };
        let Some(name) = credential_in(token) else { return Ok(None) };

        // The text is not quoted, because it could be a token.
        let expected = "expected an access key, or TENANT:NAME for a credential from a manifest";
        pi_auth::declared::access_key(name).ok_or_else(|| unusable("credential after `oidc:`", expected))?;
        Ok(Some(name.to_owned()))
    }

    /// The identity from options and environment, if they have one.
    fn overriding(
        options: &Options,
        var: Var<'_>,
        &Configured { user, is_explicit, .. }: &Configured<'_>,
    ) -> Result<Option<Identity>, Unusable> {
        let from_env = |name: &str| if is_explicit { None } else { var(name).map(Hidden::new) };
        let option_access = given(&options.access_key).map(Hidden::new);
        let option_secret = options.secret_key.clone().filter(|key| !key.is_empty());
        let env_access = from_env("PI_ACCESS_KEY");
        let env_secret = from_env("PI_SECRET_KEY");

        let by_option = option_access.is_some() || option_secret.is_some();
        let by_env = env_access.is_some() || env_secret.is_some();

        // `PI_TOKEN` applies unless an option names keys, a user or a context.
        if let (false, Some(token)) = (by_option || is_explicit, variable(var)) {
            if by_env {
                return Err(Unusable::configured(
                    "PI_TOKEN cannot be combined with PI_ACCESS_KEY or PI_SECRET_KEY. Unset the token or \
                     the keys",
                ));
            }
            return Ok(Some(Identity::Token(token)));
        }

        // The two keys may come from different sources.
        Ok((by_option || by_env).then(|| Identity::Keys {
            access_key: option_access.or(env_access).or_else(|| user.access_key.clone()),
            secret_key: option_secret.or(env_secret).or_else(|| user.secret_key.clone()),
        }))
    }

    /// Validates the identity and builds the credential for `cluster`.
    pub(crate) fn credential(&self, cluster: &str) -> Result<Credential, Unusable> {
        match self {
            Identity::Missing => Err(missing()),
            Identity::Token(token) => checked(token.expose())
                .map(Credential::Token)
                .map_err(|invalid| unusable("configured token", invalid)),
            Identity::Issued(issued) => Ok(issued.clone().credential(cluster_name(cluster)?)),
            Identity::Keys { access_key, secret_key } => {
                let access_key = access_key
                    .as_ref()
                    .ok_or_else(|| missing_key("access", "--access-key, PI_ACCESS_KEY"))?;
                let secret_key = secret_key.as_ref().ok_or_else(|| missing_key("secret", "PI_SECRET_KEY"))?;
                let (access_key, secret_key) = parse_keys(access_key.expose(), secret_key)?;
                let signer = Arc::new(Signer::new(access_key, &secret_key));
                Ok(Credential::Signer { signer, cluster: cluster_name(cluster)? })
            }
        }
    }
}

/// Parses both keys of an API credential. The error quotes neither.
pub fn parse_keys(access_key: &str, secret_key: &Hidden) -> Result<(AccessKeyId, SecretKey), Unusable> {
    if secret_key.expose().trim() == "REDACTED" {
        return Err(unusable("secret key", "it is REDACTED, because config view shows it only with --raw"));
    }
    Ok((
        access_key.trim().parse().map_err(|invalid| unusable("access key", invalid))?,
        SecretKey::parse(secret_key.expose().trim()).map_err(|invalid| unusable("secret key", invalid))?,
    ))
}

pub(crate) fn missing() -> Unusable {
    Unusable::configured(format!("no credential is configured. {HOW_TO_SET}"))
}

fn unusable(what: &str, cause: impl std::fmt::Display) -> Unusable {
    Unusable::configured(format!("invalid {what}: {cause}"))
}

fn from_user(user: &User) -> Result<Identity, Unusable> {
    let keys = user.access_key.is_some() || user.secret_key.is_some();
    let tenant_token = user.insecure_tenant.as_ref().map(|tenant| Hidden::new(format!("insecure:{tenant}")));
    let operator_token =
        user.insecure_operator.as_ref().map(|operator| Hidden::new(format!("insecure-operator:{operator}")));
    let mut tokens = [user.token.clone(), tenant_token, operator_token].into_iter().flatten();
    match (keys, tokens.next(), tokens.next()) {
        (true, None, _) => {
            Ok(Identity::Keys { access_key: user.access_key.clone(), secret_key: user.secret_key.clone() })
        }
        (false, Some(token), None) => Ok(Identity::Token(token)),
        (false, None, _) => Ok(Identity::Missing),
        _ => Err(Unusable::configured(
            "a `users` entry in the configuration file has conflicting fields. Keep only one of \
             `access-key`, `token`, `insecure-tenant` and `insecure-operator`. To fix the entry, run `pi \
             config set-credentials`",
        )),
    }
}

/// Refuses the settings of a keyless login beside a key or a fixed token, which would ignore them.
fn check_unused(keyless: &Keyless) -> Result<(), Unusable> {
    match keyless.present_fields().first() {
        Some(field) => Err(Unusable::configured(format!(
            "a `users` entry in the configuration file has both `{field}` and a key or a fixed token. Keep \
             only one of them. To fix the entry, run `pi config set-credentials`"
        ))),
        None => Ok(()),
    }
}

fn missing_key(which: &str, sources: &str) -> Unusable {
    Unusable::configured(format!(
        "the {which} key is missing: an API credential needs both an access key and a secret key. Set both \
         with `pi config set-credentials NAME --access-key KEY`, or use {sources}"
    ))
}

fn cluster_name(text: &str) -> Result<ClusterName, Unusable> {
    if text.is_empty() {
        return Err(Unusable::configured(
            "the cluster name is required to sign tokens. Use --cluster-name NAME or PI_CLUSTER_NAME, or \
             select a cluster from the configuration file: `pi config set-context NAME --cluster NAME`",
        ));
    }
    text.parse().map_err(|invalid| {
        Unusable::configured(format!(
            "invalid cluster name {text:?}: {invalid}. Use the same cluster name as in the nodes' \
             configuration: `pi config set-cluster NAME --cluster-name NAME`"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCESS: &str = "PIAKAAAAAAAAAAAAAAAAAAAA";
    const SECRET: &str = "pisk_nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A";

    fn user() -> User {
        User {
            access_key: Some(Hidden::new("file-a")),
            secret_key: Some(Hidden::new("file-s")),
            ..User::default()
        }
    }

    fn chosen(
        options: &Options,
        vars: &[(&str, &str)],
        user: &User,
        explicit: bool,
    ) -> Result<Identity, Unusable> {
        let var = |name: &str| vars.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        let configured =
            Configured { user, is_explicit: explicit, allows_commands: true, gateway: Gateway::default() };
        Identity::choose(options, &var, configured)
    }

    fn keys(access_key: &str, secret_key: &str) -> Identity {
        Identity::Keys {
            access_key: Some(Hidden::new(access_key)),
            secret_key: Some(Hidden::new(secret_key)),
        }
    }

    fn token(text: &str) -> Identity {
        Identity::Token(Hidden::new(text))
    }

    #[test]
    fn key_precedence_is_options_then_environment_then_file() {
        let none = Options::default();
        let env = [("PI_ACCESS_KEY", "env-a"), ("PI_SECRET_KEY", "env-s")];
        assert_eq!(chosen(&none, &[], &user(), false).unwrap(), keys("file-a", "file-s"));
        assert_eq!(chosen(&none, &env, &user(), false).unwrap(), keys("env-a", "env-s"));
        let options = Options { access_key: Some("opt-a".to_owned()), ..Options::default() };
        assert_eq!(chosen(&options, &env, &user(), false).unwrap(), keys("opt-a", "env-s"));
        assert_eq!(chosen(&options, &[("PI_TOKEN", "t")], &user(), false).unwrap(), keys("opt-a", "file-s"));
    }

    #[test]
    fn pi_token_applies_unless_an_option_selects_the_user() {
        let env = [("PI_TOKEN", "env-token")];
        let none = Options::default();
        assert_eq!(chosen(&none, &env, &user(), false).unwrap(), token("env-token"));
        assert_eq!(chosen(&none, &env, &user(), true).unwrap(), keys("file-a", "file-s"));
        let both = [("PI_TOKEN", "t"), ("PI_ACCESS_KEY", "a")];
        assert!(
            chosen(&none, &both, &user(), false)
                .unwrap_err()
                .to_string()
                .contains("Unset the token or the keys")
        );
    }

    #[test]
    fn pi_token_may_have_what_a_file_has_around_its_text() {
        let read = |text| chosen(&Options::default(), &[("PI_TOKEN", text)], &user(), false);
        assert_eq!(read("\u{feff}env-token\r\n").unwrap(), token("env-token"));
        assert!(matches!(read("oidc:acme:ci\n"), Ok(Identity::Issued(it)) if it.name() == Some("acme:ci")));

        let invalid = read("oidc:canary").unwrap_err().to_string();
        assert!(invalid.contains("TENANT:NAME") && !invalid.contains("canary"), "{invalid}");
    }

    #[test]
    fn an_insecure_user_gets_an_unsigned_token() {
        let none = Options::default();
        let tenant = User { insecure_tenant: Some("acme".to_owned()), ..User::default() };
        assert_eq!(chosen(&none, &[], &tenant, false).unwrap(), token("insecure:acme"));
        let operator = User { insecure_operator: Some("ops".to_owned()), ..User::default() };
        assert_eq!(chosen(&none, &[], &operator, false).unwrap(), token("insecure-operator:ops"));
        let both = User { token: Some(Hidden::new("t")), ..tenant };
        assert!(chosen(&none, &[], &both, false).unwrap_err().to_string().contains("set-credentials"));
        assert_eq!(chosen(&none, &[], &User::default(), false).unwrap(), Identity::Missing);
    }

    #[test]
    fn invalid_keys_are_not_quoted_and_missing_ones_are_named() {
        let text = |identity: &Identity, cluster: &str| {
            identity.credential(cluster).err().expect("must be refused").to_string()
        };
        assert!(keys(ACCESS, SECRET).credential("pi").is_ok());
        assert!(text(&keys(ACCESS, SECRET), "").contains("--cluster-name"));
        assert!(text(&keys(ACCESS, SECRET), "A_B").contains("A_B"));
        for (access_key, secret_key) in [("canary", SECRET), (ACCESS, "canary")] {
            let message = text(&keys(access_key, secret_key), "pi");
            assert!(message.starts_with("invalid ") && !message.contains("canary"), "{message}");
        }
        let missing_key = Identity::Keys { access_key: Some(Hidden::new(ACCESS)), secret_key: None };
        assert!(text(&missing_key, "pi").contains("PI_SECRET_KEY"));
        assert!(text(&Identity::Missing, "pi").contains("set-credentials"));
    }
}
