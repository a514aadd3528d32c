//! The output formats of `-o`, and their parsers.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};

use crate::jsonpath::Template;

/// An output format.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Format {
    Json,
    Yaml,
    /// One `secret/NAME` per line.
    Name,
    /// A table with additional columns.
    Wide,
    /// A manifest for `kubectl apply`.
    Kubernetes,
    /// The template is leaked, so that `Format` can be `Copy`.
    JsonPath(&'static Template),
}

/// Parses an `--output` that names a file. Refuses what that option means in other commands.
pub(crate) fn output_file() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match path.to_str().unwrap_or_default() {
        "-" => Err("expected the name of a file; \"-\" does not mean standard output here".to_owned()),
        word if ["json", "yaml", "name", "wide"].contains(&word) || word.starts_with("jsonpath=") => {
            Err(format!("expected the name of a file, not a format. For a file of this name, use ./{word}"))
        }
        _ => Ok(path),
    })
}

impl Format {
    /// The name of the format on the command line.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Format::Json => "json",
            Format::Yaml => "yaml",
            Format::Name => "name",
            Format::Wide => "wide",
            Format::Kubernetes => "kubernetes",
            Format::JsonPath(_) => "jsonpath",
        }
    }
}

/// Parses `-o`. Help and shell completion offer only the `allowed` formats.
pub(crate) fn formats(allowed: impl Into<Vec<Format>>) -> impl TypedValueParser<Value = Format> {
    let allowed = allowed.into();
    PossibleValuesParser::new(allowed.iter().map(|format| format.as_str())).try_map(move |text| {
        allowed.iter().copied().find(|format| format.as_str() == text).ok_or("unsupported output format")
    })
}

/// Parses `-o` for a command that shows objects: json, yaml, name, wide, or `jsonpath=TEMPLATE`.
pub(crate) fn object_formats() -> impl TypedValueParser<Value = Format> {
    ObjectFormats(&[Format::Json, Format::Yaml, Format::Name, Format::Wide])
}

/// Parses `-o` for secrets: the formats of [`object_formats`] and `kubernetes`.
pub(crate) fn secret_formats() -> impl TypedValueParser<Value = Format> {
    ObjectFormats(&[Format::Json, Format::Yaml, Format::Name, Format::Wide, Format::Kubernetes])
}

/// Accepts the listed formats and `jsonpath=TEMPLATE`.
#[derive(Clone)]
struct ObjectFormats(&'static [Format]);

impl TypedValueParser for ObjectFormats {
    type Value = Format;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<Format, clap::Error> {
        let Some(template) = value.to_str().and_then(|text| text.strip_prefix("jsonpath=")) else {
            return formats(self.0).parse_ref(command, arg, value).map_err(|mut error| {
                let all = self.0.iter().map(|format| format.as_str()).chain(["jsonpath=TEMPLATE"]);
                error
                    .insert(ContextKind::ValidValue, ContextValue::Strings(all.map(str::to_owned).collect()));
                error
            });
        };
        match Template::parse(template) {
            Ok(template) => Ok(Format::JsonPath(Box::leak(Box::new(template)))),
            Err(why) => Err(clap::Error::raw(
                ErrorKind::ValueValidation,
                format!("invalid JSONPath template {template:?}: {why}\n"),
            )),
        }
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        let values = self.0.iter().map(|format| format.as_str()).chain(["jsonpath="]);
        Some(Box::new(values.map(PossibleValue::new)))
    }
}
