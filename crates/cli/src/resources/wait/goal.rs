//! The values of `pi wait --for`: parses them, refuses those that can never hold, and tests an
//! object. Does no I/O.

use std::str::FromStr;

use pi_types::pod::{ConditionStatus, POD_SCHEDULED, PULL_SECRETS_READY, Phase, Status};
use pi_types::terminal::escaped;
use serde_json::{Value, json};

use crate::jsonpath::{self, Template};

/// The reason of a pod whose machine has all its images. No region stores it as a condition, which
/// would stay true after the machine is lost.
const IMAGES_PULLED: &str = "ImagesPulled";
pub(super) const CONDITIONS: [&str; 3] = [IMAGES_PULLED, POD_SCHEDULED, PULL_SECRETS_READY];

/// The reasons of a container that usually need a user's action.
const FAILURES: [&str; 5] =
    ["ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull", "SecretNotFound", "SecretMalformed"];

/// Fields of Kubernetes' pod status that need a running container.
const ABSENT_FIELDS: [&str; 6] = ["ready", "started", "running", "terminated", "podIP", "podIPs"];
/// Conditions that are never in `.status.conditions`.
const ABSENT_CONDITIONS: [&str; 4] = ["Ready", "ContainersReady", "Initialized", IMAGES_PULLED];

const NEVER: &str = "this can never hold. Pi runs no containers, and only pulls their images. Use --for=condition=ImagesPulled";

/// One value of `--for`.
#[derive(PartialEq)]
pub(super) enum Goal {
    Create,
    Delete,
    Condition(&'static str, ConditionStatus),
    /// Without a value, the field must not be empty.
    Field(Template, Option<String>),
}

impl FromStr for Goal {
    type Err = String;

    fn from_str(text: &str) -> Result<Goal, String> {
        let (word, rest) = text.split_once('=').map_or((text, None), |(word, rest)| (word, Some(rest)));
        match (word.to_ascii_lowercase().as_str(), rest) {
            ("create", None) => Ok(Goal::Create),
            ("delete", None) => Ok(Goal::Delete),
            ("condition", Some(rest)) => parse_condition(rest),
            ("jsonpath", Some(rest)) => parse_field(rest),
            _ => {
                Err("expected condition=ImagesPulled, another condition, jsonpath={PATH}[=VALUE], create or \
                      delete"
                    .to_owned())
            }
        }
    }
}

/// Parses `NAME[=STATUS]`. As in kubectl, case does not matter.
fn parse_condition(text: &str) -> Result<Goal, String> {
    let (name, status) = text.split_once('=').unwrap_or((text, "True"));
    let name = CONDITIONS.into_iter().find(|known| known.eq_ignore_ascii_case(name));
    let name = name.ok_or_else(|| {
        format!("{NEVER}. The other conditions are {POD_SCHEDULED} and {PULL_SECRETS_READY}")
    })?;

    let statuses = [ConditionStatus::True, ConditionStatus::False, ConditionStatus::Unknown];
    let status = statuses.into_iter().find(|known| known.as_str().eq_ignore_ascii_case(status));
    Ok(Goal::Condition(name, status.ok_or("a condition is True, False or Unknown")?))
}

/// Parses `PATH[=VALUE]`.
fn parse_field(text: &str) -> Result<Goal, String> {
    // A filter has equals signs of its own, inside its brackets.
    let mut depth = 0;
    let ends_path = |c| {
        depth += isize::from(c == '[') - isize::from(c == ']');
        c == '=' && depth == 0
    };
    let (path, value) = match text.split_once(ends_path) {
        Some((path, value)) => (path, Some(value.trim_matches(['\'', '"']))),
        None => (text, None),
    };

    let template = Template::parse(path)?;
    if !template.is_one_path() || value.is_some_and(|value| value.is_empty() || value.starts_with('=')) {
        return Err(
            "expected one path and an optional value, as in jsonpath={.status.reason}=Pulling".to_owned()
        );
    }

    let names = |field: &str| template.names_outside(field, &["metadata", "labels", "annotations", "spec"]);
    if names("data") {
        return Err(
            "a wait does not read the payload. For a new one, wait for .metadata.generation".to_owned()
        );
    }

    let is_reported = |phase: &str| [Phase::Pending, Phase::Unknown].iter().any(|it| it.as_str() == phase);
    let mut words = path.split(|c: char| !c.is_alphabetic());
    if ABSENT_FIELDS.into_iter().any(names)
        || (names("phase") && !value.is_none_or(is_reported))
        || (names("conditions") && words.any(|word| ABSENT_CONDITIONS.contains(&word)))
    {
        return Err(NEVER.to_owned());
    }
    Ok(Goal::Field(template, value.map(str::to_owned)))
}

impl Goal {
    /// Tests an object that exists. A secret has no `status`.
    pub(super) fn holds(&self, object: &Value, status: Option<&Status>) -> bool {
        match self {
            Goal::Create => true,
            Goal::Delete => false,
            Goal::Condition(name, wanted) => status.and_then(|it| condition(it, name)) == Some(*wanted),
            Goal::Field(path, wanted) => {
                // Every match counts, because a container whose pull failed has `imageID: ""`.
                let mut found = path.values(object).peekable();
                let is_wanted = |value: &Value| match wanted {
                    Some(wanted) => jsonpath::to_text(value) == *wanted,
                    None => ![json!(null), json!(""), json!([]), json!({})].contains(value),
                };
                found.peek().is_some() && found.all(is_wanted)
            }
        }
    }
}

fn condition(status: &Status, name: &str) -> Option<ConditionStatus> {
    match name {
        IMAGES_PULLED if status.phase == Phase::Unknown => Some(ConditionStatus::Unknown),
        IMAGES_PULLED if status.reason == IMAGES_PULLED => Some(ConditionStatus::True),
        IMAGES_PULLED => Some(ConditionStatus::False),
        stored => status.condition(stored).map(|condition| condition.status),
    }
}

/// Whether a pull has failed. The pod's own reason does not show that: a pod that may pull without
/// its secrets has `SecretNotFound` during a successful pull.
pub(super) fn has_failed(status: &Status) -> bool {
    status.containers.iter().any(|container| FAILURES.contains(&container.reason.as_str()))
}

/// A pod's reason, with all messages that explain it.
pub(super) fn cause(status: &Status) -> String {
    let unmet = status.conditions.iter().filter(|it| it.status != ConditionStatus::True);
    let mut messages = vec![status.message.as_str()];
    messages.extend(unmet.map(|condition| condition.message.as_str()));
    messages.extend(status.containers.iter().map(|container| container.message.as_str()));
    messages.retain(|message| !message.is_empty());

    let reason = if status.reason.is_empty() { status.phase.as_str() } else { &status.reason };
    if messages.is_empty() {
        reason.to_owned()
    } else {
        format!("{reason}: {}", escaped(&messages.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use pi_types::pod::ContainerStatus;

    use super::*;

    fn status(reason: &str, of_container: &str) -> Status {
        let container = ContainerStatus {
            name: "app".to_owned(),
            image_id: String::new(),
            reason: of_container.to_owned(),
            message: String::new(),
        };
        Status { reason: reason.to_owned(), containers: vec![container], ..Status::default() }
    }

    #[test]
    fn the_images_of_a_lost_machine_do_not_count_as_pulled() {
        let lost = Status { phase: Phase::Unknown, ..status("NodeLost", "") };
        assert_eq!(condition(&lost, IMAGES_PULLED), Some(ConditionStatus::Unknown));
        assert_eq!(condition(&Status::default(), IMAGES_PULLED), Some(ConditionStatus::False));
        assert_eq!(condition(&status("ImagesPulled", ""), IMAGES_PULLED), Some(ConditionStatus::True));
    }

    #[test]
    fn a_pull_without_its_secret_has_not_failed() {
        assert!(!has_failed(&status("SecretNotFound", "Pulling")));
        assert!(!has_failed(&status("RegionUnreachable", "RegionUnreachable")));
        assert!(has_failed(&status("SecretNotFound", "SecretNotFound")));
    }

    #[test]
    fn a_path_holds_if_it_has_matches_and_all_are_as_wanted() {
        let object = json!({"all": [{"name": "a", "id": "x=y"}, {"name": "b", "id": ""}], "count": 2});
        for (text, expected) in [
            ("{.all[0].id}", true),
            ("{.all[1].id}", false),
            ("{.all[*].id}", false),
            ("{.all[*].name}=a", false),
            ("{.absent}", false),
            (r#"{.all[?(@.name=="a")].id}=x=y"#, true),
            (".count='2'", true),
        ] {
            assert_eq!(parse_field(text).unwrap().holds(&object, None), expected, "{text}");
        }
    }
}
