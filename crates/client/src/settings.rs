//! Determines a program's server, credential, regions and namespace. Options override the
//! environment, which overrides the configuration file. The merge does no IO, so it does not check
//! that the regions exist. `identity.rs` chooses the credential.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use pi_auth::AccessKeyId;
use pi_auth::oidc::Unverified;
use pi_runtime::platform::CA_BUNDLE;
use pi_types::terminal::{in_backticks, shell_word};
use pi_types::{Invalid, Namespace, NamespaceList, RegionName, RequestId, SecretName};

use crate::config_file::ConfigFile;
use crate::credential::Credential;
use crate::hidden::Hidden;
use crate::identity::{self, Configured, Identity};
use crate::model::entries::{Context, Entry, User};
use crate::origin::Origin;
use crate::tokens::Gateway;
use crate::{Builder, Client, Proxy};

pub use crate::identity::parse_keys;
pub use crate::options::{Authority, Options, Unusable, Var, given};

/// The default deadline of a mutation. It outlasts an election and the retries after it, because
/// giving up can leave the outcome unknown.
const REQUEST_TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);

/// The default deadline of a read. It is short: giving up is harmless, and a user may be waiting.
const READ_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// The regions that a command acts in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Regions {
    /// One region, which the output does not name.
    One(RegionName),
    /// Several regions, handled independently. Each output line names its region.
    Several(Vec<RegionName>),
    /// All regions of the cluster.
    All,
}

/// Whether a command is for tenants or for operators, which selects the default context.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// Uses the current context.
    Tenant,
    /// Uses the operator context, or else the current one.
    Operator,
}

/// The merged settings. A missing region or server is an error only when a command needs it.
#[derive(Debug, Clone)]
pub struct Settings {
    endpoints: Vec<String>,
    authority: Option<Authority>,
    /// The proxy's URL, which may contain a password. It is validated when it is used.
    proxy: Option<Hidden>,
    /// The cluster name to sign tokens for, if configured.
    cluster_name: Option<String>,
    /// The name of the cluster's entry in the configuration.
    entry: String,
    identity: Identity,
    /// The configuration's user, which options and environment may have overridden.
    user: User,
    /// The regions that the configuration names, which options and environment may have overridden.
    configured_regions: Option<String>,
    /// Whether the configuration is a credential file, which `pi config` cannot edit.
    is_from_key_file: bool,
    regions: Option<Regions>,
    /// The name of the chosen context, or empty.
    context: String,
    /// Whether the configuration has contexts, but neither a context nor a user is chosen.
    lacks_choice: bool,
    namespaces: Option<NamespaceList>,
    /// The namespace for plugins if none is set, from a credential file.
    pull_namespace: Option<Namespace>,
    pull_secrets: Option<String>,
    login_secret: Option<String>,
    timeout: Option<Duration>,
    request_id: Option<RequestId>,
}

const HOW_TO_SET_SERVER: &str = "Use --server HOST:PORT or PI_SERVER. Or, to save the address, run `pi \
                                 config set-cluster NAME --server HOST:PORT --certificate-authority FILE`, \
                                 then `pi config set-context NAME --cluster NAME`";
const HOW_TO_SET_REGION: &str = "Use --region REGION, --all-regions or PI_REGION. To set a default: `pi \
                                 config set-context NAME --region REGION`. To list the regions: `pi region \
                                 list`";

impl ConfigFile {
    /// Merges options, environment and configuration. Fails on invalid or unknown names, and if a
    /// chosen entry has a field that only a later version supports.
    pub fn settings(&self, options: &Options, var: Var<'_>, side: Side) -> Result<Settings, Unusable> {
        let config = &self.config;
        let option_or_env = |option: &Option<String>, variable: &str| given(option).or_else(|| var(variable));
        let context_name = option_or_env(&options.context, "PI_CONTEXT").unwrap_or_else(|| match side {
            Side::Operator if !config.operator_context.is_empty() => config.operator_context.clone(),
            Side::Operator | Side::Tenant => config.current_context.clone(),
        });
        let context = find("context", &context_name, &config.contexts)?;
        let user_name = option_or_env(&options.user, "PI_USER").unwrap_or_else(|| context.user.clone());
        let user = find("user", &user_name, &config.users)?;
        let (entry, cluster) = match (&context.cluster, config.clusters.as_slice()) {
            // A context need not name the cluster if there is only one.
            (name, [only]) if name.is_empty() => (only.name.clone(), supported(only)?),
            (name, all) => (name.clone(), find("cluster", name, all)?),
        };

        let server = option_or_env(&options.server, "PI_SERVER").unwrap_or_else(|| cluster.server.clone());
        let ca_of_env = || var("PI_CERTIFICATE_AUTHORITY").map(PathBuf::from);
        let is_plaintext = || {
            cluster.insecure_plaintext || var("PI_INSECURE_PLAINTEXT").is_some_and(|value| value == "true")
        };
        let authority = match options.certificate_authority.clone().or_else(ca_of_env) {
            _ if options.insecure_plaintext => Some(Authority::None),
            // An explicit CA turns TLS on, even if the configuration asks for plaintext.
            Some(file) => Some(Authority::File(file)),
            None if is_plaintext() => Some(Authority::None),
            None => cluster.authority()?,
        };
        let endpoints: Vec<String> = comma_separated(&server).map(str::to_owned).collect();
        let configured = Configured {
            user: &user,
            is_explicit: given(&options.user).is_some() || given(&options.context).is_some(),
            allows_commands: self.allows_commands,
            gateway: Gateway { server: endpoints.first().cloned(), authority: authority.clone() },
        };
        let namespace =
            option_or_env(&options.namespace, "PI_NAMESPACE").or_else(|| context.namespace.clone());
        Ok(Settings {
            endpoints,
            authority,
            proxy: var("PI_PROXY").map(Hidden::new).or(cluster.proxy_url),
            cluster_name: option_or_env(&options.cluster_name, "PI_CLUSTER_NAME").or(cluster.cluster_name),
            entry,
            namespaces: namespace.map(|text| parse("namespace", &text)).transpose()?,
            pull_namespace: self.pull_namespace.clone(),
            identity: Identity::choose(options, var, configured)?,
            regions: chosen_regions(options, var, &context, &user)?,
            configured_regions: context.region.or_else(|| user.region.clone()),
            user,
            is_from_key_file: self.is_key_file,
            lacks_choice: !config.contexts.is_empty() && context_name.is_empty() && user_name.is_empty(),
            context: context_name,
            pull_secrets: option_or_env(&options.pull_secrets, "PI_PULL_SECRETS").or(context.pull_secrets),
            login_secret: var("PI_LOGIN_SECRET").or(context.login_secret),
            timeout: options.request_timeout,
            request_id: options.request_id,
        })
    }
}

impl Settings {
    /// Checks that server, credential and region are set. One error lists all that are missing.
    pub fn check(&self) -> Result<(), Unusable> {
        self.check_context()?;

        let required = [
            ("server", HOW_TO_SET_SERVER, self.endpoints().err()),
            (
                "credential",
                identity::HOW_TO_SET,
                (self.identity == Identity::Missing).then(identity::missing),
            ),
            ("region", HOW_TO_SET_REGION, self.regions().err()),
        ];
        let mut missing: Vec<_> = required.into_iter().filter(|(.., error)| error.is_some()).collect();
        if missing.len() < 2 {
            return missing.pop().and_then(|(.., error)| error).map_or(Ok(()), Err);
        }
        let names = missing.iter().map(|(name, ..)| *name).collect::<Vec<_>>().join(", ");
        let lines: String =
            missing.iter().map(|(name, how, _)| format!("\n  {:<12}{how}", format!("{name}:"))).collect();
        Err(Unusable::configured(format!(
            "not configured: {names}. If you have a credential file, run `pi config import FILE`. Otherwise \
             set each one:{lines}"
        )))
    }

    /// Fails if the credential is missing because no context is chosen.
    pub fn check_context(&self) -> Result<(), Unusable> {
        if self.identity == Identity::Missing && self.lacks_choice {
            return Err(Unusable::configured(
                "current-context is not set. To choose a context, run `pi config use-context NAME`, or set \
                 PI_CONTEXT. To list the contexts: `pi config get-contexts`",
            ));
        }
        Ok(())
    }

    /// The gateways' addresses, at least one.
    pub fn endpoints(&self) -> Result<&[String], Unusable> {
        if self.endpoints.is_empty() {
            return Err(Unusable::configured(format!("no server is configured. {HOW_TO_SET_SERVER}")));
        }
        Ok(&self.endpoints)
    }

    /// The CA certificates for verifying servers.
    pub fn authority(&self) -> Result<&Authority, Unusable> {
        self.authority.as_ref().ok_or_else(|| {
            let (name, set) = match self.entry.as_str() {
                "" => (
                    String::new(),
                    "PI_CERTIFICATE_AUTHORITY=FILE, or for `pi` also --certificate-authority FILE".to_owned(),
                ),
                entry => (
                    format!(" for cluster {entry:?}"),
                    format!("`pi config set-cluster {} --certificate-authority FILE`", shell_word(entry)),
                ),
            };
            Unusable::configured(format!(
                "no CA certificate is set{name}, so the gateway cannot be verified. To set it: {set}. If \
                 the gateway uses a public CA, pass the system's CA bundle, such as \
                 {CA_BUNDLE}"
            ))
        })
    }

    /// Whether the cluster must be asked for its name, which tokens are signed for.
    pub fn asks_for_cluster_name(&self) -> bool {
        self.cluster_name.is_none() && matches!(self.identity, Identity::Keys { .. } | Identity::Issued(_))
    }

    /// The configured cluster name, else `discovered`, else the name of the configuration entry.
    pub fn cluster_name(&self, discovered: &str) -> String {
        let discovered = || (!discovered.is_empty()).then(|| discovered.to_owned());
        self.cluster_name.clone().or_else(discovered).unwrap_or_else(|| self.entry.clone())
    }

    /// The caller's credential. `cluster` is the name that the gateway reported, or empty.
    pub fn credential(&self, cluster: &str) -> Result<Credential, Unusable> {
        self.identity.credential(&self.cluster_name(cluster))
    }

    /// The access key of a credential that logs in with an issuer's token.
    pub fn workload_access_key(&self) -> Option<AccessKeyId> {
        pi_auth::declared::access_key(self.workload_name()?)
    }

    fn workload_name(&self) -> Option<&str> {
        if let Identity::Issued(issued) = &self.identity { issued.name() } else { None }
    }

    /// Whether the caller's tokens come from a login command, which may wait for a person.
    pub fn has_login_command(&self) -> bool {
        matches!(&self.identity, Identity::Issued(issued) if issued.has_command())
    }

    /// The URL from which the caller's tokens are fetched, if they come from a service.
    pub(crate) fn token_service(&self) -> Option<pi_net::https::Url> {
        if let Identity::Issued(issued) = &self.identity { issued.service() } else { None }
    }

    /// Acts as the pod whose service account token a kubelet has passed: with that token, and in
    /// that pod's namespace. A token for another service is ignored if a credential with a key is
    /// configured.
    pub fn act_as_pod(&mut self, token: Hidden) -> Result<(), Unusable> {
        let claims = Unverified::read(token.expose());
        let is_for_pi = claims.as_ref().is_some_and(|claims| claims.access_key.is_some());
        if !is_for_pi && matches!(self.identity, Identity::Keys { .. } | Identity::Token(_)) {
            return Ok(());
        }

        let unusable = || {
            Unusable::configured(
                "expected a service account token from the kubelet, but got another kind of token",
            )
        };
        self.namespaces = Some(claims.and_then(|claims| claims.namespace).ok_or_else(unusable)?.into());
        self.identity = Identity::Token(token);
        Ok(())
    }

    /// The regions to act in.
    pub fn regions(&self) -> Result<&Regions, Unusable> {
        self.regions.as_ref().ok_or_else(|| {
            let context = shell_word(if self.context.is_empty() { "NAME" } else { &self.context });
            let command = in_backticks(&format!("pi config set-context {context} --region REGION"));
            let default =
                if self.is_editable() { format!(". To set a default: {command}") } else { String::new() };
            Unusable::Given(format!(
                "no region specified. Use -r REGION or PI_REGION. For several regions, use -r A,B or \
                 --all-regions. To list the regions: `pi region list`{default}"
            ))
        })
    }

    /// Whether `pi config` can change the configuration. It cannot change a credential file.
    pub fn is_editable(&self) -> bool {
        !self.is_from_key_file
    }

    fn origin(&self) -> Origin {
        let uses_issuer = match &self.identity {
            Identity::Issued(_) => true,
            Identity::Token(token) => Unverified::read(token.expose()).is_some(),
            Identity::Keys { .. } | Identity::Missing => false,
        };

        // A token in PI_TOKEN overrides the configured user, but is for that user's credential.
        let configured = self.user.keyless_name();
        let name = match &self.identity {
            Identity::Keys { access_key: Some(key), .. } => {
                key.expose().parse::<AccessKeyId>().ok().map(|key| key.to_string())
            }
            _ => self.workload_name().or(configured).map(str::to_owned),
        };

        // The configured regions belong to the configured credential, not to overriding keys.
        let has_configured_keys =
            self.user.access_key.as_ref().is_some_and(|key| self.acts_with(key.expose()));
        let is_configured = has_configured_keys || (uses_issuer && configured.is_some());
        let regions = if is_configured { self.configured_regions.clone() } else { None };
        Origin { regions, uses_issuer, name }
    }

    /// Whether `key` is the caller's own access key.
    pub fn acts_with(&self, key: &str) -> bool {
        self.access_key() == Some(key)
    }

    /// The caller's own access key, unless it logs in with a token. It is not validated.
    pub fn access_key(&self) -> Option<&str> {
        let Identity::Keys { access_key: Some(own), .. } = &self.identity else { return None };
        Some(own.expose())
    }

    /// The namespace, if one is set explicitly. Of a list, it is the first.
    pub fn namespace_given(&self) -> Option<&Namespace> {
        self.namespaces.as_ref().map(NamespaceList::first)
    }

    /// The namespace to act in.
    pub fn namespace(&self) -> Namespace {
        self.namespace_given().cloned().unwrap_or_default()
    }

    /// The first of [`Self::pull_namespaces`], in which `docker login` stores.
    pub fn pull_namespace(&self) -> Namespace {
        self.namespace_given().or(self.pull_namespace.as_ref()).cloned().unwrap_or_default()
    }

    /// The namespaces that plugins search. If none is set, and a credential file excludes
    /// `default`, it is the credential's first one.
    pub fn pull_namespaces(&self) -> NamespaceList {
        self.namespaces.clone().unwrap_or_else(|| self.pull_namespace().into())
    }

    /// The secrets that plugins search for credentials. Empty means the whole namespace.
    pub fn pull_secrets(&self) -> Result<Vec<SecretName>, Unusable> {
        let names = self.pull_secrets.iter().flat_map(|list| comma_separated(list));
        names.map(|name| parse_secret(name, "--secret, PI_PULL_SECRETS or pull-secrets")).collect()
    }

    /// The secret in which `docker login` stores credentials. `None` disables login.
    pub fn login_secret(&self) -> Result<Option<SecretName>, Unusable> {
        let name = self.login_secret.as_deref().map(str::trim).filter(|name| !name.is_empty());
        name.map(|name| parse_secret(name, "PI_LOGIN_SECRET or login-secret")).transpose()
    }

    /// A client builder for the configured servers, without a credential.
    pub fn client(&self) -> Result<Builder, Unusable> {
        let mut builder = Client::builder().endpoints(self.endpoints()?.to_vec()).deadline(self.timeout());
        builder.origin = self.origin();
        builder.authority = Some(self.authority()?.clone());
        let proxy =
            self.proxy.as_ref().filter(|url| !url.is_empty()).map(|url| url.expose().parse::<Proxy>());
        builder.proxy = proxy
            .transpose()
            .map_err(|error| Unusable::configured(format!("PI_PROXY or proxy-url: {error}")))?;
        Ok(builder)
    }

    /// The id of a mutation to retry.
    pub fn request_id(&self) -> Option<RequestId> {
        self.request_id
    }

    /// Whether the user set a timeout.
    pub fn has_timeout(&self) -> bool {
        self.timeout.is_some()
    }

    /// The deadline of a mutation, and of connecting a watch.
    pub fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(REQUEST_TIMEOUT_DEFAULT)
    }

    /// The deadline of a read.
    pub fn read_timeout(&self) -> Duration {
        self.timeout.unwrap_or(READ_TIMEOUT_DEFAULT)
    }
}

fn comma_separated(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Looks up an entry of the configuration. An empty name stands for an empty entry.
fn find<E: Entry>(what: &str, name: &str, all: &[E]) -> Result<E::Fields, Unusable> {
    match all.iter().find(|entry| entry.name() == name) {
        _ if name.is_empty() => Ok(E::Fields::default()),
        Some(entry) => supported(entry),
        None => {
            let known: Vec<&str> = all.iter().map(Entry::name).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            Err(Unusable::configured(format!(
                "the configuration has no {what} {name:?} (available: {known}). See `pi config view`"
            )))
        }
    }
}

/// The fields of an entry, unless it has one that only a later version supports.
fn supported<E: Entry>(entry: &E) -> Result<E::Fields, Unusable> {
    entry.check_supported().map_err(|reason| {
        Unusable::configured(format!(
            "configuration: {reason}. You can still use the other contexts in the configuration file"
        ))
    })?;
    Ok(entry.fields().clone())
}

fn chosen_regions(
    options: &Options,
    var: Var<'_>,
    context: &Context,
    user: &User,
) -> Result<Option<Regions>, Unusable> {
    if options.all_regions {
        return Ok(Some(Regions::All));
    }

    let texts: Vec<String> = if !options.region.is_empty() {
        options.region.clone()
    } else {
        let listed = var("PI_REGION").or_else(|| context.region.clone()).or_else(|| user.region.clone());
        listed.iter().flat_map(|list| list.split(',')).map(str::to_owned).collect()
    };

    // Keep the user's order, without duplicates.
    let mut names: Vec<RegionName> = Vec::new();
    for text in texts.iter().map(|text| text.trim()).filter(|text| !text.is_empty()) {
        let name = parse("region", text)?;
        if !names.contains(&name) {
            names.push(name);
        }
    }

    Ok(match names.len() {
        0 => None,
        1 => names.pop().map(Regions::One),
        _ => Some(Regions::Several(names)),
    })
}

fn parse<T: FromStr<Err = Invalid>>(what: &str, text: &str) -> Result<T, Unusable> {
    text.parse().map_err(|invalid| Unusable::Given(format!("invalid {what} {text:?}: {invalid}")))
}

fn parse_secret(text: &str, source: &str) -> Result<SecretName, Unusable> {
    text.parse()
        .map_err(|invalid| Unusable::configured(format!("invalid secret {text:?} in {source}: {invalid}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Cluster, Config};

    fn file() -> ConfigFile {
        let mut file = ConfigFile::default();
        file.config = Config { current_context: "c".to_owned(), ..Config::default() };
        let config = &mut file.config;
        config.cluster_entry("k").server = "file:1, file:2".to_owned();
        config.operator_context = "o".to_owned();
        *config.context_entry("o") = Context {
            region: Some("operator-region".to_owned()),
            user: "v".to_owned(),
            ..Context::default()
        };
        *config.context_entry("c") = Context {
            cluster: "k".to_owned(),
            namespace: Some("file-ns".to_owned()),
            region: Some("file-region".to_owned()),
            user: "u".to_owned(),
            ..Context::default()
        };
        config.user_entry("u").token = Some(Hidden::new("file-token"));
        config.user_entry("u").region = Some("user-region".to_owned());
        config.user_entry("v").insecure_operator = Some("ops".to_owned());
        file
    }

    fn merged(options: Options, vars: &[(&str, &str)]) -> Result<Settings, Unusable> {
        let var = |name: &str| vars.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        file().settings(&options, &var, Side::Tenant)
    }

    fn token(settings: &Settings) -> String {
        match settings.credential("") {
            Ok(Credential::Token(token)) => token.expose().to_owned(),
            Ok(_) => "no fixed token".to_owned(),
            Err(failure) => failure.to_string(),
        }
    }

    fn one(name: &str) -> Regions {
        Regions::One(name.parse().unwrap())
    }

    #[test]
    fn precedence_is_options_then_environment_then_file() {
        let file = merged(Options::default(), &[]).unwrap();
        assert_eq!(file.endpoints().unwrap(), ["file:1", "file:2"]);
        assert_eq!(file.regions().unwrap(), &one("file-region"));
        assert_eq!(file.namespace().as_str(), "file-ns");
        assert_eq!(token(&file), "file-token");

        let vars = [
            ("PI_SERVER", "env:1"),
            ("PI_REGION", "env-region"),
            ("PI_NAMESPACE", "env-ns"),
            ("PI_TOKEN", "env-token"),
        ];
        let env = merged(Options::default(), &vars).unwrap();
        assert_eq!(env.endpoints().unwrap(), ["env:1"]);
        assert_eq!(env.regions().unwrap(), &one("env-region"));
        assert_eq!(env.namespace().as_str(), "env-ns");
        assert_eq!(token(&env), "env-token");

        let by_user = Options { user: Some("u".to_owned()), ..Options::default() };
        assert_eq!(token(&merged(by_user, &vars).unwrap()), "file-token");
        let options = Options {
            server: Some("opt:1".to_owned()),
            region: vec!["opt-region".to_owned()],
            namespace: Some("opt-ns".to_owned()),
            ..Options::default()
        };
        let option = merged(options, &vars).unwrap();
        assert_eq!(option.endpoints().unwrap(), ["opt:1"]);
        assert_eq!(option.regions().unwrap(), &one("opt-region"));
        assert_eq!(option.namespace().as_str(), "opt-ns");
    }

    #[test]
    fn pull_secrets_and_the_login_secret_are_parsed() {
        let secrets = |vars: &[(&str, &str)]| {
            let merged = merged(Options::default(), vars).unwrap();
            let named: Vec<String> = merged.pull_secrets()?.iter().map(ToString::to_string).collect();
            Ok::<_, Unusable>((named.join(" "), merged.login_secret()?.map(|it| it.to_string())))
        };
        assert_eq!(secrets(&[]).unwrap(), (String::new(), None));
        let both = secrets(&[("PI_PULL_SECRETS", "a, b,"), ("PI_LOGIN_SECRET", "c")]).unwrap();
        assert_eq!(both, ("a b".to_owned(), Some("c".to_owned())));
        let wrong = secrets(&[("PI_PULL_SECRETS", "a b")]).unwrap_err().to_string();
        assert!(wrong.contains("\"a b\"") && wrong.contains("PI_PULL_SECRETS"), "{wrong}");
    }

    #[test]
    fn regions_are_deduplicated_into_one_several_or_all() {
        let regions = |names: &[&str]| {
            let region = names.iter().map(|it| (*it).to_owned()).collect();
            merged(Options { region, ..Options::default() }, &[]).unwrap().regions().unwrap().clone()
        };
        assert_eq!(regions(&["a", "a"]), one("a"));
        let several = ["a", "b"].map(|it| it.parse().unwrap()).to_vec();
        assert_eq!(regions(&["a", "b", "a"]), Regions::Several(several));
        let all = Options { all_regions: true, ..Options::default() };
        assert_eq!(merged(all, &[("PI_REGION", "x")]).unwrap().regions().unwrap(), &Regions::All);
    }

    #[test]
    fn a_missing_setting_is_an_error_only_when_needed() {
        let empty = ConfigFile::default().settings(&Options::default(), &|_| None, Side::Tenant).unwrap();
        assert!(empty.endpoints().unwrap_err().to_string().contains("--server"));
        assert!(empty.regions().unwrap_err().to_string().contains("pi region list"));
        assert!(token(&empty).contains("set-credentials"));
        assert_eq!(empty.namespace().as_str(), "default");
    }

    #[test]
    fn an_unknown_context_or_user_lists_the_known_ones() {
        let text = |options| merged(options, &[]).unwrap_err().to_string();
        let context = text(Options { context: Some("x".to_owned()), ..Options::default() });
        assert!(context.contains("no context \"x\" (available: o, c)"), "{context}");
        let user = text(Options { user: Some("x".to_owned()), ..Options::default() });
        assert!(user.contains("no user \"x\" (available: u, v)"), "{user}");
    }

    #[test]
    fn reads_have_a_shorter_default_timeout() {
        let default = merged(Options::default(), &[]).unwrap();
        assert_eq!(
            (default.timeout(), default.read_timeout()),
            (REQUEST_TIMEOUT_DEFAULT, READ_TIMEOUT_DEFAULT)
        );
        let options = Options { request_timeout: Some(Duration::from_secs(9)), ..Options::default() };
        let settings = merged(options, &[]).unwrap();
        let nine = Duration::from_secs(9);
        assert_eq!((settings.timeout(), settings.read_timeout()), (nine, nine));
    }

    #[test]
    fn one_error_lists_all_missing_settings_with_advice() {
        let message = |vars: &[(&str, &str)]| {
            let var = |name: &str| vars.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
            let merged = ConfigFile::default().settings(&Options::default(), &var, Side::Tenant);
            merged.unwrap().check().unwrap_err().to_string()
        };
        let all = message(&[]);
        assert!(all.starts_with("not configured: server, credential, region. If you have"), "{all}");
        for command in ["set-cluster NAME --server", "set-credentials NAME", "set-context NAME --region"] {
            assert!(all.contains(command), "{command}: {all}");
        }
        let two = message(&[("PI_TOKEN", "t")]);
        assert!(two.starts_with("not configured: server, region."), "{two}");
        let one = message(&[("PI_TOKEN", "t"), ("PI_SERVER", "s:1")]);
        assert!(one.starts_with("no region specified"), "{one}");
    }

    #[test]
    fn operator_commands_default_to_the_operator_context() {
        let region = |side, context: Option<&str>| {
            let context = context.map(str::to_owned);
            let options = Options { context, ..Options::default() };
            file().settings(&options, &|_| None, side).unwrap().regions().unwrap().clone()
        };
        assert_eq!(region(Side::Operator, None), one("operator-region"));
        assert_eq!(region(Side::Tenant, None), one("file-region"));
        assert_eq!(region(Side::Operator, Some("c")), one("file-region"));
    }

    #[test]
    fn a_configured_cluster_name_overrides_the_discovered_one() {
        let name = |options: &Options, vars: &[(&str, &str)], change: fn(&mut Cluster)| {
            let mut file = file();
            change(file.config.cluster_entry("k"));
            let var = |name: &str| vars.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
            file.settings(options, &var, Side::Tenant).unwrap().cluster_name("answered")
        };
        let none = Options::default();
        let named = |cluster: &mut Cluster| cluster.cluster_name = Some("own".to_owned());
        assert_eq!(name(&none, &[], |_| ()), "answered");
        let settings = merged(none.clone(), &[]).unwrap();
        assert_eq!(settings.cluster_name(""), "k", "a plaintext gateway reports no name");
        assert_eq!(name(&none, &[], named), "own");
        assert_eq!(name(&none, &[("PI_CLUSTER_NAME", "env")], named), "env");
        let option = Options { cluster_name: Some("opt".to_owned()), ..none };
        assert_eq!(name(&option, &[("PI_CLUSTER_NAME", "env")], named), "opt");
    }
}
