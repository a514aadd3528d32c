//! Reads a kubelet's `CredentialProviderConfig`, and refuses what makes the kubelet exit at start.

use std::collections::BTreeSet;
use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::{FILE_BYTES_MAX, files_in};
use crate::context::read_file;
use crate::manifest::yaml;

const KIND: &str = "CredentialProviderConfig";
const CONFIG_GROUP: &str = "kubelet.config.k8s.io";
const PROVIDER_GROUP: &str = "credentialprovider.kubelet.k8s.io";
/// The versions of both groups.
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Config {
    api_version: String,
    kind: String,
    providers: Vec<Provider>,
}

/// One entry of `providers`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Provider {
    pub name: String,
    pub api_version: String,
    pub match_images: Vec<String>,
    default_cache_duration: String,
    pub args: Option<Vec<String>>,
    pub env: Option<Vec<Variable>>,
    token_attributes: Option<TokenAttributes>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Variable {
    pub name: String,
    pub value: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TokenAttributes {
    service_account_token_audience: String,
    cache_type: String,
    #[serde(rename = "requireServiceAccount")]
    _require_service_account: IgnoredAny,
}

/// Reads the providers of a file, or of all files in a directory.
pub(super) fn load(path: &Path) -> Result<Vec<Provider>, String> {
    let files = if path.is_dir() { files_in(path, &["json", "yaml", "yml"]) } else { vec![path.to_owned()] };

    let mut providers = Vec::new();
    for file in files {
        let bytes = read_file(&file, FILE_BYTES_MAX).map_err(|failure| failure.to_string())?;
        providers.extend(parse(&bytes, &file)?);
    }

    let mut names = BTreeSet::new();
    match providers.iter().find(|provider| !names.insert(provider.name.as_str())) {
        Some(Provider { name, .. }) => Err(format!(
            "an error in {} would prevent the kubelet from starting: two providers have the name {name}",
            path.display()
        )),
        None => Ok(providers),
    }
}

/// Errors quote no value, because `env` and `args` may hold a key.
fn parse(bytes: &[u8], file: &Path) -> Result<Vec<Provider>, String> {
    let (file, hint) = (file.display(), pi_types::text::paste_hint(bytes));
    let stops_kubelet =
        |why| format!("an error in {file} would prevent the kubelet from starting: {why}{hint}");
    let text = pi_types::text::read(bytes).map_err(|why| stops_kubelet(why.to_string()))?;

    // The kubelet accepts a few forms that are not valid YAML, so it may still start.
    let documents = yaml::to_json(&text).map_err(|why| format!("cannot read {file}: {why}{hint}"))?;
    providers_in(documents).map_err(stops_kubelet)
}

/// Takes JSON values, so that an unquoted number fails as a string, as in Kubernetes.
fn providers_in(documents: Vec<Value>) -> Result<Vec<Provider>, String> {
    let mut documents = documents.into_iter().filter(|document| !document.is_null());
    let document = documents.next().unwrap_or(Value::Null);
    if documents.next().is_some() {
        return Err("the file must have only one YAML document".to_owned());
    }

    let config: Config = serde_json::from_value(document).map_err(|error| match error.to_string() {
        text if text.starts_with("missing field") || text.starts_with("unknown field") => text,
        _ => format!(
            "the file is not a {KIND}, or a value has the wrong type. Numbers and booleans under `env` must \
             be quoted"
        ),
    })?;

    if config.kind != KIND {
        return Err(format!("kind must be {KIND}"));
    }
    check_version(&config.api_version, CONFIG_GROUP)?;
    for provider in &config.providers {
        provider.validate().map_err(|why| format!("provider {}: {why}", provider.name))?;
    }
    Ok(config.providers)
}

impl Provider {
    /// The audience of the pods' tokens, if the kubelet passes them to this provider.
    pub(super) fn token_audience(&self) -> Option<&str> {
        self.token_attributes.as_ref().map(|token| token.service_account_token_audience.as_str())
    }

    fn validate(&self) -> Result<(), String> {
        if matches!(self.name.as_str(), "" | "." | "..") || self.name.contains(['/', ' ']) {
            return Err("`name` must be a file name without spaces or slashes".to_owned());
        }
        check_version(&self.api_version, PROVIDER_GROUP)?;
        if !is_duration(&self.default_cache_duration) {
            return Err("defaultCacheDuration must be a duration, such as 10s".to_owned());
        }

        if self.match_images.is_empty() {
            return Err("matchImages is empty".to_owned());
        }
        if let Some(invalid) =
            self.match_images.iter().find(|pattern| !pi_types::docker_config::is_image_pattern(pattern))
        {
            return Err(format!("{invalid:?} in matchImages is invalid. A port cannot have a wildcard"));
        }

        let Some(token) = &self.token_attributes else { return Ok(()) };
        if self.api_version != format!("{PROVIDER_GROUP}/v1") {
            return Err(format!("tokenAttributes requires apiVersion {PROVIDER_GROUP}/v1"));
        }

        if token.service_account_token_audience.is_empty() {
            return Err("serviceAccountTokenAudience is empty".to_owned());
        }
        if !matches!(token.cache_type.as_str(), "Token" | "ServiceAccount") {
            return Err("cacheType must be \"Token\" or \"ServiceAccount\"".to_owned());
        }
        Ok(())
    }
}

fn check_version(api_version: &str, group: &str) -> Result<(), String> {
    match api_version.split_once('/') {
        Some((given, version)) if given == group && VERSIONS.contains(&version) => Ok(()),
        _ => Err(format!("apiVersion must be {group}/v1")),
    }
}

/// Whether Go parses the text as a duration that is not negative.
fn is_duration(text: &str) -> bool {
    // Go has no unit for days.
    !text.contains('d') && pi_types::duration::parse(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "\
apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
- name: pi-credential-provider
  apiVersion: credentialprovider.kubelet.k8s.io/v1
  matchImages: [r.example.com]
  defaultCacheDuration: 1m30s
  env: [{name: PI_SECRET_KEY, value: hidden}]
";

    #[test]
    fn a_file_that_stops_the_kubelet_is_refused_without_quoting_values() {
        let parse = |text: &str| parse(text.as_bytes(), Path::new("providers.yaml"));
        assert!(parse(VALID).is_ok());
        assert!(parse(&format!("---\n{VALID}---\n")).is_ok());
        assert!(parse(&VALID.replace("hidden", "0x0123456789abcdef0123456789abcdef")).is_ok());

        let token = "tokenAttributes: {serviceAccountTokenAudience: pi, requireServiceAccount: true}\n  env:";
        for (from, to, expected) in [
            ("kind: Cred", "kind: NoCred", "kind must be"),
            ("config.k8s.io/v1", "config.k8s.io/v2", "apiVersion must be kubelet.config"),
            ("kubelet.k8s.io/v1", "kubelet.k8s.io/v2", "apiVersion must be credentialprovider"),
            ("name: pi-", "name: bin/pi-", "must be a file name"),
            ("[r.example.com]", "[]", "matchImages is empty"),
            ("[r.example.com]", "['r.example.com:*']", "in matchImages is invalid"),
            ("matchImages", "matchimages", "unknown field `matchimages`"),
            ("  defaultCacheDuration: 1m30s\n", "", "missing field `defaultCacheDuration`"),
            ("1m30s", "1d", "must be a duration"),
            ("1m30s", "-1s", "must be a duration"),
            ("1m30s", "1m30", "must be a duration"),
            ("1m30s", "10", "wrong type"),
            ("value: hidden", "value: 7", "wrong type"),
            ("{name: PI_SECRET_KEY, value: hidden}", "PI_SECRET_KEY=hidden", "wrong type"),
            ("providers:", "kind: hidden\nproviders:", "the field kind is given twice"),
            ("1m30s", "'1m30s'# hidden", "put a space before the comment"),
            ("hidden}]\n", "hidden}]\n---\nkind: Other\n", "only one YAML document"),
            ("env:", token, "missing field `cacheType`"),
        ] {
            let why = parse(&VALID.replace(from, to)).err().unwrap_or_default();
            assert!(why.contains(expected) && !why.contains("hidden"), "{to}: {why}");
        }
    }
}
