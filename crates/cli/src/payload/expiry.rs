//! `--expires`: reads the option, and gives one login of a payload that date.

use pi_client::secrets::Secret;
use pi_types::docker_config::{NoSingleLogin, with_date};
use zeroize::Zeroizing;

use crate::args::Moment;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::timestamp;

/// The value of `--expires`. A command reads it once, so that all regions get the same bytes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Expiry {
    /// The login has no date.
    Never,
    /// A whole second, in milliseconds since the Unix epoch.
    At(i64),
}

impl Expiry {
    /// Parses a duration, a timestamp, a plain date or `never`.
    pub(super) fn parse(text: &str, now_ms: i64) -> Result<Expiry> {
        if text == "never" {
            return Ok(Expiry::Never);
        }

        match Moment::parse(text).and_then(|moment| moment.time_ms(now_ms)) {
            Some(time_ms) if time_ms > now_ms => Ok(Expiry::At(time_ms)),
            Some(time_ms) => Err(Failure::usage(format!(
                "invalid --expires {text:?}: {} is not in the future. The time is now {}",
                timestamp(time_ms),
                timestamp(now_ms)
            ))),
            None => Err(Failure::usage(format!(
                "invalid --expires {text:?}: expected a date such as 2030-03-01 (at most 9999-12-30), a \
                 timestamp such as 2030-03-01T12:00:00Z, a duration such as 12h, 90d or 2w, or \"never\""
            ))),
        }
    }

    /// The date as a payload has it.
    pub(crate) fn date(self) -> Option<String> {
        if let Expiry::At(time_ms) = self { Some(timestamp(time_ms)) } else { None }
    }

    /// Gives the date to the login for `server`, or else to the only one. `place` names the payload
    /// in errors.
    pub(crate) fn set_in(
        self,
        payload: &[u8],
        server: Option<&str>,
        place: &str,
    ) -> Result<Zeroizing<Vec<u8>>> {
        with_date(payload, server, self.date().as_deref()).map_err(|refusal| {
            Failure::usage(match refusal {
                NoSingleLogin::Several(addresses) => format!(
                    "--expires is for one login, but {place} has several. Choose one with --docker-server ({})",
                    addresses.join(", ")
                ),
                NoSingleLogin::Missing(addresses) => format!(
                    "{place} has no login for the registry in --docker-server, only for {}",
                    addresses.join(", ")
                ),
            })
        })
    }

    /// The warning if the region has stored the date in `secret`, but does not report it.
    pub(crate) fn unreported(self, secret: Option<&Secret>) -> Option<String> {
        let (Expiry::At(time_ms), Some(secret)) = (self, secret) else { return None };
        let Secret { name, namespace, region, expire_time_ms, registries, .. } = secret;
        let server = if registries.len() > 1 { " --docker-server=REGISTRY" } else { "" };
        (!(1..=time_ms).contains(expire_time_ms)).then(|| {
            format!(
                "region {region} has stored the expiry date, but neither shows it nor raises an alert, because \
                 it still uses the log format of its first release. Ask an operator to finalize its \
                 upgrade. Then set the date again: `pi secret update {name}{server} \
                 --expires {} -n {namespace} -r {region}`",
                timestamp(time_ms)
            )
        })
    }
}

/// A copy of `cx` whose suggested retry has the date in place of `typed`, the value of `--expires`.
/// A duration would give the retry another payload, which a region refuses for the same request id.
pub(super) fn with_fixed_date(typed: &str, date: &str, cx: &Context) -> Context {
    let mut cx = cx.clone();
    cx.typed = cx.typed.with_value("--expires", typed, date).into();
    cx
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_800_000_000_500;

    #[test]
    fn expires_takes_a_duration_a_timestamp_or_a_date() {
        for (text, date) in [
            ("90d", "2027-04-15T08:00:00Z"),
            ("1h30m", "2027-01-15T09:30:00Z"),
            ("2w", "2027-01-29T08:00:00Z"),
            ("1w1d", "2027-01-23T08:00:00Z"),
            ("2027-03-01 12:00:00 UTC", "2027-03-01T12:00:00Z"),
            ("2027-03-01 12:00:00 +0100", "2027-03-01T11:00:00Z"),
            ("2027-03-01 12:00:00 -08:00", "2027-03-01T20:00:00Z"),
            ("2028-02-29", "2028-02-29T00:00:00Z"),
            ("2030-01-01T02:00:00.9+02:00", "2030-01-01T00:00:00Z"),
            ("9999-12-30", "9999-12-30T00:00:00Z"),
        ] {
            assert_eq!(Expiry::parse(text, NOW_MS).unwrap().date().as_deref(), Some(date), "{text}");
        }
        assert_eq!(Expiry::parse("never", NOW_MS).unwrap(), Expiry::Never);
    }

    #[test]
    fn a_past_or_ambiguous_time_is_refused() {
        let refusal = |text| Expiry::parse(text, NOW_MS).unwrap_err().to_string();
        for text in ["0", "100ms", "2027-01-15", "1969-12-31", "2020-01-01T00:00:00Z"] {
            assert!(refusal(text).contains("is not in the future"), "{text}");
        }
        for text in [
            "",
            "90",
            "-1d",
            "w",
            "1d2w",
            "2weeks",
            "2030-01-01 12:00:00",
            "2030-01-01 12:00:00 CET",
            "20300101",
            "2030-02-30",
            "2030-01-01T12:00:00",
            "01/02/2030",
            "999999d",
        ] {
            assert!(refusal(text).contains("expected a date such as"), "{text}");
        }
    }
}
