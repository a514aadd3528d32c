//! Checks the names, labels and selectors of a command line. Every error is a usage error.

use std::collections::BTreeMap;

use clap::Args;
use pi_types::docker_config::drop_revealing;
use pi_types::{Annotations, Invalid, Namespace, NamespaceList, Payload, RegionName, SecretName, Selector};

use crate::args::SelectArgs;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::object::Kind;
use crate::unsupported::{self, NAMESPACE_WORDS, SERVICE_ACCOUNT_WORDS};

/// kubectl's error for names together with a selector.
pub(crate) const NAME_AND_SELECTOR: &str = "name cannot be provided when a selector is specified";
/// The error for a command that needs names or a selection.
pub(crate) const NO_NAME: &str = "no name was specified. Specify names, a non-empty --selector, or --all";

/// Labels and annotations of a secret.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = None)]
pub(crate) struct MetadataArgs {
    /// Labels, separated by commas; can be repeated
    #[arg(short = 'l', long = "labels", value_name = "KEY=VALUE", value_delimiter = ',')]
    pub labels: Vec<String>,
    /// Annotation to set; can be repeated
    #[arg(long = "annotation", value_name = "KEY=VALUE")]
    pub annotations: Vec<String>,
}

/// Validated object names of one kind. An empty list means all objects of that kind.
pub(crate) struct Names {
    pub kind: Kind,
    pub names: Vec<String>,
}

impl Names {
    /// Takes `NAME` or `TYPE/NAME`.
    pub(crate) fn new(kind: Kind, words: Vec<String>) -> Result<Names> {
        Names::bare(kind, words.iter().map(|word| kind.bare_name(word).to_owned()).collect())
    }

    fn bare(kind: Kind, names: Vec<String>) -> Result<Names> {
        names.iter().try_for_each(|name| kind.check_name(name).map_err(|why| invalid_name(name, &why)))?;
        Ok(Names { kind, names })
    }
}

/// Parses `secrets`, `secrets a b` or `secrets/a pods/b`. Returns secrets before pods.
pub(crate) fn resources(words: &[String]) -> Result<Vec<Names>> {
    let Some((first, rest)) = words.split_first() else {
        return Err(Failure::usage(
            "you must specify the resource type (secrets or pods). Examples: `secrets`, `secrets NAME`, \
             `secrets/NAME`",
        ));
    };

    let mut found: BTreeMap<Kind, Vec<String>> = BTreeMap::new();
    let mut add = |word: &str, names| {
        Names::bare(kind(word)?, names).map(|group| found.entry(group.kind).or_default().extend(group.names))
    };

    if first.contains('/') {
        for word in words {
            let mixed =
                || format!("invalid argument {word:?}: cannot mix TYPE/NAME arguments with other forms");
            let (kind, name) = word.split_once('/').ok_or_else(|| Failure::usage(mixed()))?;
            add(kind, vec![name.to_owned()])?;
        }
    } else if let Some(mixed) = rest.iter().find(|word| word.contains('/')) {
        // Same message as kubectl.
        return Err(Failure::usage(format!(
            "there is no need to specify a resource type as a separate argument when passing arguments in \
             resource/name form (e.g. `pi get secrets/{}` instead of `pi get secrets {mixed}`)",
            mixed.split('/').nth(1).unwrap_or_default()
        )));
    } else {
        first.split(',').try_for_each(|kind| add(kind, rest.to_vec()))?;
    }

    Ok(found.into_iter().map(|(kind, names)| Names { kind, names }).collect())
}

/// Parses [`resources`] and rejects a mix of secrets and pods.
pub(crate) fn one_kind(words: &[String]) -> Result<Names> {
    let both = |_| Failure::usage("secrets and pods cannot be shown together").advise("Specify one type");
    let [names] = resources(words)?.try_into().map_err(both)?;
    Ok(names)
}

/// The first type in `TYPE [NAME…]`, `TYPE,TYPE` or `TYPE/NAME…`. Empty without words.
pub(crate) fn first_type(words: &[String]) -> &str {
    words.first().and_then(|word| word.split(['/', ',']).next()).unwrap_or_default()
}

/// The unchecked names in `TYPE [NAME…]` or `TYPE/NAME…`, for one type other than secrets and pods.
pub(crate) fn names_of_type(words: &[String], is_type: impl Fn(&str) -> bool) -> Result<Vec<String>> {
    let name = |word: &String| match word.split_once('/') {
        Some((kind, name)) if is_type(kind) => Some(name.to_owned()),
        _ => None,
    };
    let names = match words.split_first() {
        Some((kind, names)) if is_type(kind) => Some(names.to_vec()),
        _ => words.iter().map(name).collect(),
    };
    names.ok_or_else(|| Failure::usage("different types cannot be shown together").advise("Specify one type"))
}

fn kind(word: &str) -> Result<Kind> {
    Kind::from_word(word).ok_or_else(|| {
        let instead = match word {
            "node" | "nodes" | "machine" | "machines" => ". For machines, use `pi machine list`",
            "region" | "regions" => ". For regions, use `pi region list`",
            "credential" | "credentials" => ". For credentials, use `pi credential list`",
            "tenant" | "tenants" => ". For tenants, use `pi get tenants`",
            "issuer" | "issuers" => ". For issuers, use `pi get issuers`",
            "quota" | "quotas" => ". For your quota, use `pi info`",
            "context" | "contexts" => ". For contexts, use `pi config get-contexts`",
            "event" | "events" => ". For events, use `pi get events`",
            _ if NAMESPACE_WORDS.contains(&word) => {
                ". A namespace always exists, and has no labels. To list those in use: `pi get namespaces`"
            }
            _ if SERVICE_ACCOUNT_WORDS.contains(&word) => &format!(". {}", unsupported::SERVICE_ACCOUNTS),
            _ => ". The verb get also shows events, namespaces, credentials, quotas, tenants and issuers",
        };
        Failure::usage(format!("unknown type {word:?}: expected secrets or pods{instead}"))
    })
}

/// Requires exactly one name, with kubectl's error message.
pub(crate) fn only_name<'a>(names: &'a [String], command: &str) -> Result<&'a str> {
    let [name] = names else {
        let hint = match names {
            [] => "",
            _ if names.iter().any(|name| ["client", "server", "none"].contains(&name.as_str())) => {
                "The value of --dry-run needs an equals sign, as in --dry-run=server. "
            }
            _ => {
                "Separate values by commas, not spaces, as in -r A,B. Flags take no value: with \
                 --docker-password-stdin, pipe the password into the command. "
            }
        };
        let help = format!("{hint}See `{command} -h` for help and examples");
        return Err(Failure::usage(format!("exactly one NAME is required, got {}\n{help}", names.len())));
    };
    Ok(name)
}

/// Requires exactly one valid secret name. As in kubectl, `docker-registry` may precede it.
pub(crate) fn only_secret(names: &[String], command: &str) -> Result<String> {
    let has_type = names.len() == 2 && names[0] == "docker-registry";
    secret_name(only_name(if has_type { &names[1..] } else { names }, command)?)
}

/// Takes `NAME` or `secret/NAME`.
pub(crate) fn secret_name(text: &str) -> Result<String> {
    bare_secret_name(Kind::Secret.bare_name(text))
}

pub(crate) fn bare_secret_name(text: &str) -> Result<String> {
    text.parse::<SecretName>().map(String::from).map_err(|why| invalid_name(text, &why))
}

/// The error for an invalid name, with a hint if it is a pattern or a path.
fn invalid_name(text: &str, invalid: &Invalid) -> Failure {
    let hint = if text.contains(['*', '?']) {
        "\nNames have no wildcards. Specify each name, or select by label with -l"
    } else if text.contains('/') {
        "\nSpecify only the name. For a namespace, use -n NAMESPACE"
    } else {
        ""
    };
    Failure::usage(format!("{invalid}{hint}"))
}

/// Parses `KEY=VALUE` arguments into labels or annotations. `None` if `texts` is empty.
pub(crate) fn metadata<T>(texts: &[String], what: &str) -> Result<Option<T>>
where
    T: TryFrom<BTreeMap<String, String>, Error = Invalid>,
{
    pairs(texts, what)?.map(T::try_from).transpose().map_err(usage)
}

/// Drops the annotations that reveal a credential of `payload`, with a warning for each. Regions do
/// the same, but `--dry-run=client` asks none.
pub(crate) fn without_credentials(annotations: Annotations, payload: &Payload, cx: &Context) -> Annotations {
    let mut map = annotations.into();
    drop_revealing(&mut map, payload.expose()).iter().for_each(|warning| cx.warn(warning));
    Annotations::from_map(map).expect("a subset of valid annotations is valid")
}

/// Parses `KEY=VALUE` arguments into a map. `None` if `texts` is empty.
pub(crate) fn pairs(texts: &[String], what: &str) -> Result<Option<BTreeMap<String, String>>> {
    let mut map = BTreeMap::new();
    for text in texts.iter().filter(|text| !text.is_empty()) {
        let no_pair = || Failure::usage(format!("invalid {what} {text:?}: expected KEY=VALUE"));
        let (key, value) = text.split_once('=').ok_or_else(no_pair)?;
        if map.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(Failure::usage(format!("{what} {key:?} is specified twice")));
        }
    }
    Ok((!texts.is_empty()).then_some(map))
}

/// Validates the syntax of `--selector`.
pub(crate) fn check_selector(select: &SelectArgs) -> Result {
    select.selector.as_deref().unwrap_or_default().parse::<Selector>().map(drop).map_err(usage)
}

/// The namespace of `-n`. Ignores the configured namespace, as kubectl does in a client dry run.
pub(crate) fn explicit_namespace(cx: &Context) -> Result<Option<&str>> {
    let given = cx.global.namespace.as_deref().filter(|namespace| !namespace.is_empty());
    given.map(str::parse::<Namespace>).transpose().map_err(usage)?;
    Ok(given)
}

/// The namespaces of `-n`, for a command that configures the plugins.
pub(crate) fn explicit_namespaces(cx: &Context) -> Result<Option<NamespaceList>> {
    let given = cx.global.namespace.as_deref().filter(|list| !list.is_empty());
    given.map(str::parse).transpose().map_err(usage)
}

/// The region of `-r`, if it names exactly one.
pub(crate) fn explicit_region(cx: &Context) -> Option<&str> {
    if let [only] = cx.global.region.as_slice() { Some(only) } else { None }
}

/// The region of `-r`, to which a command copies `what`. A default region must get no copies by
/// mistake.
pub(crate) fn copy_target(from: &RegionName, what: &str, cx: &Context) -> Result<RegionName> {
    let Some(name) = explicit_region(cx) else {
        return Err(Failure::usage(format!("specify the one region that gets the {what} with -r REGION")));
    };
    let to = region(name)?;
    if to == *from {
        return Err(
            Failure::usage(format!("--from and -r both name {to}")).advise("Specify two different regions")
        );
    }
    Ok(to)
}

pub(crate) fn region(text: &str) -> Result<RegionName> {
    text.parse().map_err(|invalid| Failure::usage(format!("invalid region {text:?}: {invalid}")))
}

pub(crate) fn usage(invalid: Invalid) -> Failure {
    Failure::usage(invalid.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(resources: &[&str]) -> Result<Vec<String>, String> {
        let resources: Vec<String> = resources.iter().map(|it| (*it).to_owned()).collect();
        let found = super::resources(&resources).map_err(|it| it.to_string())?;
        let prefix = |kind| if kind == Kind::Pod { "pods/" } else { "" };
        Ok(found
            .iter()
            .flat_map(|it| it.names.iter().map(|name| format!("{}{name}", prefix(it.kind))))
            .collect())
    }

    #[test]
    fn resources_use_kubectl_syntax() {
        assert_eq!(found(&["secrets"]).unwrap(), [""; 0]);
        assert_eq!(found(&["secret", "a", "b"]).unwrap(), ["a", "b"]);
        assert_eq!(found(&["secrets/a", "secret/b"]).unwrap(), ["a", "b"]);
        assert!(found(&[]).unwrap_err().contains("must specify"));
        assert!(found(&["secrets", "secrets/a"]).unwrap_err().contains("no need to specify"));
        assert!(found(&["secrets/a", "b"]).is_err());
        assert_eq!(found(&["pods", "a"]).unwrap(), ["pods/a"]);
        assert_eq!(found(&["po/a", "secrets/b", "pod/c"]).unwrap(), ["b", "pods/a", "pods/c"]);
        assert_eq!(
            found(&["widgets"]).unwrap_err(),
            "unknown type \"widgets\": expected secrets or pods. The verb get also shows events, namespaces, \
             credentials, quotas, tenants and issuers"
        );
        assert!(found(&["nodes"]).unwrap_err().ends_with("For machines, use `pi machine list`"));
        assert!(found(&["secrets", "Bad_Name"]).unwrap_err().contains("RFC 1123"));
    }

    #[test]
    fn labels_are_pairs() {
        let args = |texts: &[&str]| texts.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>();
        assert_eq!(pairs(&[], "label").unwrap(), None);
        assert_eq!(pairs(&args(&["a=1", "b="]), "label").unwrap().unwrap().len(), 2);
        assert!(pairs(&args(&["a"]), "label").is_err());
        assert!(pairs(&args(&["a=1", "a=2"]), "label").is_err());
    }
}
