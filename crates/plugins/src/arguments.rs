//! Parses a plugin's command line. It uses `lexopt` instead of clap to keep startup fast, because a
//! plugin is started for every pull.

use std::path::PathBuf;

use lexopt::Arg::{Long, Short, Value};
use lexopt::ValueExt as _;
use pi_client::settings::{Options, Settings, Side};
use pi_client::{ConfigFile, config};
use pi_runtime::misplaced::check_path;

use crate::{Fault, warn};

/// The help text for the options of both plugins.
pub(crate) const OPTIONS: &str =
    "  --config FILE      Configuration or credential file (PI_CONFIG). Default: ~/.pi/config
  --context NAME     Context from the configuration file (PI_CONTEXT)
  --region NAMES     Regions, separated by commas; later ones are fallbacks (PI_REGION)
  --namespace NAMES  Namespaces to search in order, separated by commas (PI_NAMESPACE)
  --secret NAMES     Secrets to search, separated by commas (PI_PULL_SECRETS). Default: all
";

#[derive(Debug, Default)]
pub(crate) struct Arguments {
    options: Options,
    config: Option<PathBuf>,
    /// `--cache`, which only the kubelet plugin uses.
    pub(crate) cache: Option<String>,
    /// Positional arguments, `--help` and `--version`.
    pub(crate) words: Vec<String>,
}

impl Arguments {
    /// Accepts `--option VALUE` and `--option=VALUE`.
    pub(crate) fn parse(args: impl Iterator<Item = String>) -> Result<Self, Fault> {
        Self::read(lexopt::Parser::from_args(args)).map_err(|error| {
            // lexopt's own messages would quote a value, which may be a key.
            Fault::other(match error {
                lexopt::Error::MissingValue { option: Some(name) } => {
                    format!("{name} needs a value: {name}=VALUE")
                }
                lexopt::Error::UnexpectedOption(name) => format!("unknown option {name}; see --help"),
                lexopt::Error::UnexpectedValue { option, .. } => format!("{option} takes no value"),
                _ => "invalid arguments; see --help".to_owned(),
            })
        })
    }

    fn read(mut parser: lexopt::Parser) -> Result<Self, lexopt::Error> {
        let mut parsed = Self::default();
        while let Some(arg) = parser.next()? {
            let options = &mut parsed.options;
            match arg {
                Long("config") => parsed.config = Some(parser.value()?.into()),
                Long("context") => options.context = Some(parser.value()?.string()?),
                Long("region") => {
                    options.region.extend(parser.value()?.string()?.split(',').map(str::to_owned))
                }
                Long("namespace") => options.namespace = Some(parser.value()?.string()?),
                Long("secret") => options.pull_secrets = Some(parser.value()?.string()?),
                Long("cache") => parsed.cache = Some(parser.value()?.string()?),
                Long(name @ ("help" | "version")) => parsed.words.push(format!("--{name}")),
                Value(word) => parsed.words.push(word.string()?),
                Long(_) | Short(_) => return Err(arg.unexpected()),
            }
        }
        Ok(parsed)
    }

    /// Merges the options with the environment and the configuration.
    pub(crate) fn settings(&self) -> Result<Settings, Fault> {
        let var = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        if let Some(path) = &self.config {
            check_path(path).map_err(|why| Fault::other(format!("--config: {why}")))?;
        }
        let path = match self.config.clone().map_or_else(|| config::path(&var), Ok) {
            // Without HOME the file has no path, but environment variables can replace it.
            Err(_) if var("PI_SERVER").is_some() && var("PI_CONFIG").is_none() => {
                let settings = ConfigFile::default().settings(&self.options, &var, Side::Tenant)?;
                settings.check().map_err(|_| Fault::Other(missing_settings(&settings)))?;
                return Ok(settings);
            }
            path => path?,
        };

        let file = ConfigFile::load(&path, |_| None)?.resolved(&path);
        if let Some(warning) = file.warning(&path) {
            warn(warning);
        }

        let settings = file.settings(&self.options, &var, Side::Tenant)?;
        settings.check().map_err(|_| {
            let unusable = missing_settings(&settings);
            let missing = if path.exists() { "" } else { ", which does not exist" };
            let path = path.display();
            Fault::other(format!(
                "{unusable}\nThe configuration file is {path}{missing}. To use another, set PI_CONFIG"
            ))
        })?;
        Ok(settings)
    }
}

/// The error for incomplete settings. That of `pi` would advise options that the plugins lack.
fn missing_settings(settings: &Settings) -> String {
    if let Err(unchosen) = settings.check_context() {
        return unchosen.to_string();
    }
    if settings.endpoints().is_ok() && settings.regions().is_err() {
        let save = ", or run `pi config set-context --current -r REGION`";
        let save = if settings.is_editable() { save } else { "" };
        return format!(
            "no region specified. Set PI_REGION=REGION or PI_REGION=FIRST,SECOND{save}. To list the regions: \
             `pi region list`"
        );
    }

    let (setting, variables) = match settings.endpoints() {
        Ok(_) => ("credential", "PI_ACCESS_KEY and PI_SECRET_KEY, or PI_TOKEN"),
        Err(_) => ("server", "PI_SERVER, PI_CERTIFICATE_AUTHORITY, PI_REGION and the credential's variables"),
    };
    format!(
        "not configured: {setting}. If you have a credential file, run `pi config import FILE`. Otherwise set \
         {variables}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Arguments, Fault> {
        Arguments::parse(line.split(' ').map(str::to_owned))
    }

    #[test]
    fn option_values_can_be_separate_or_attached() {
        let one = parsed("--secret=a,b get --region eu --cache=0").unwrap();
        assert_eq!(
            (one.options.pull_secrets.as_deref(), one.options.region),
            (Some("a,b"), vec!["eu".to_owned()])
        );
        assert_eq!((one.words, one.cache.as_deref()), (vec!["get".to_owned()], Some("0")));
        assert_eq!(parsed("--region=a,b --region c").unwrap().options.region, ["a", "b", "c"]);
        assert_eq!(parsed("--region").unwrap_err().text(), "--region needs a value: --region=VALUE");
        assert!(parsed("--secrets=a").unwrap_err().text().starts_with("unknown option --secrets; "));
        assert_eq!(parsed("--help=canary").unwrap_err().text(), "--help takes no value");
    }
}
