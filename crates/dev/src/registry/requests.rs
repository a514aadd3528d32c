//! Reconstructs the requests that `docker-registry` received from its log.
//!
//! The access log has only whole seconds, so this reads the application log, in which the lines of
//! a request share an id.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

/// A request that the registry received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// `GET`, `HEAD`, …
    pub method: String,
    /// The path and query.
    pub path: String,
    /// The `User-Agent` header.
    pub agent: String,
    /// The response status; `None` while the request is pending.
    pub status: Option<StatusCode>,
    /// When the request arrived. For a rejected password, the time of the rejection, which is a few
    /// milliseconds later.
    pub began: SystemTime,
}

impl Request {
    pub(super) fn is_for(&self, repository: &str) -> bool {
        let rest = self.path.strip_prefix("/v2/").and_then(|rest| rest.strip_prefix(repository));
        rest.is_some_and(|rest| rest.starts_with('/'))
    }
}

/// The requests in `log`, ordered by start time, except those of `ignored_agent`.
pub(super) fn read(log: &str, ignored_agent: &str) -> Vec<Request> {
    let mut requests: Vec<Request> = Vec::new();
    let mut by_id: HashMap<String, usize> = HashMap::new();

    // Skips what is not JSON: a line that is still being written, or a panic of the registry.
    for line in log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        let text = |name: &str| line[name].as_str().unwrap_or_default().to_owned();
        let id = text("http.request.id");
        let agent = text("http.request.useragent");
        let time = text("time").parse::<Timestamp>().ok().and_then(|time| SystemTime::try_from(time).ok());
        let Some(time) = time else { continue };
        if id.is_empty() || agent == ignored_agent {
            continue;
        }

        let at = *by_id.entry(id).or_insert_with(|| {
            let method = text("http.request.method");
            let path = text("http.request.uri");
            requests.push(Request { method, path, agent, status: None, began: time });
            requests.len() - 1
        });
        if let Some((status, took)) = response(&line) {
            (requests[at].status, requests[at].began) = (Some(status), time - took);
        } else if text("msg").starts_with("error authorizing context") {
            // The registry does not log this response.
            requests[at].status = Some(StatusCode::UNAUTHORIZED);
        }
    }

    requests.sort_by_key(|request| request.began);
    requests
}

/// The status and the duration, if the line ends a request.
fn response(line: &Value) -> Option<(StatusCode, Duration)> {
    let status = line["http.response.status"].as_u64()?;
    let took: SignedDuration = line["http.response.duration"].as_str()?.parse().ok()?;
    Some((StatusCode::from_u16(status.try_into().ok()?).ok()?, took.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines of docker-registry 2.8.2, with most unused fields removed.
    const LOG: &str = r#"{"level":"info","msg":"listening on 127.0.0.1:19555, tls","time":"2026-11-24T18:56:45.533036864Z"}
{"http.request.id":"a7","http.request.method":"GET","http.request.uri":"/v2/a/b/manifests/v1","http.request.useragent":"curl/7.88.1","level":"warning","msg":"error authorizing context: basic authentication challenge for realm \"tests\": invalid authorization credential","time":"2026-11-24T18:56:46.59333172Z"}
{"http.request.id":"d6","http.request.method":"GET","http.request.uri":"/v2/a/b/manifests/v1","http.request.useragent":"curl/7.88.1","level":"info","msg":"authorized request","time":"2026-11-24T18:56:46.65568478Z"}
{"http.request.id":"ff","http.request.method":"PUT","http.request.uri":"/v2/a/b/manifests/v1","http.request.useragent":"pusher","level":"info","msg":"authorized request","time":"2026-11-24T18:56:46.6556Z"}
{"http.request.id":"e9","http.request.method":"HEAD","http.request.uri":"/v2/","http.request.useragent":"curl/7.88.1","level":"info","msg":"authorized request","time":"2026-11-24T18:56:46.656Z"}
panic: not JSON
{"auth.user.name":"bob","err.code":"manifest unknown","http.request.id":"d6","http.request.method":"GET","http.request.uri":"/v2/a/b/manifests/v1","http.request.useragent":"curl/7.88.1","http.response.duration":"4.580711ms","http.response.status":404,"level":"error","msg":"response completed with error","time":"2026-11-24T18:56:46.65606877Z"}
{"http.request.id":"#;

    #[test]
    fn each_request_is_listed_once_with_status_and_start_time() {
        let requests = read(LOG, "pusher");
        let found: Vec<_> = requests.iter().map(|r| (r.method.as_str(), r.path.as_str(), r.status)).collect();
        let path = "/v2/a/b/manifests/v1";
        let expected = [
            ("GET", path, Some(StatusCode::UNAUTHORIZED)),
            ("GET", path, Some(StatusCode::NOT_FOUND)),
            ("HEAD", "/v2/", None),
        ];
        assert_eq!(found, expected);
        assert!(requests.iter().all(|request| request.agent == "curl/7.88.1"));
        let ended: Timestamp = "2026-11-24T18:56:46.65606877Z".parse().unwrap();
        let ended = SystemTime::try_from(ended).unwrap();
        assert_eq!(ended.duration_since(requests[1].began).unwrap(), Duration::from_nanos(4_580_711));
    }

    #[test]
    fn a_repository_matches_only_whole_path_segments() {
        let requests = read(LOG, "pusher");
        assert!(requests[0].is_for("a/b") && !requests[0].is_for("a/bc") && !requests[0].is_for("b"));
        assert!(!requests[2].is_for(""));
    }

    #[test]
    fn durations_are_read_in_every_form_that_the_registry_writes() {
        let forms = [
            ("450.1µs", 450_100),
            ("4.5ms", 4_500_000),
            ("1.25s", 1_250_000_000),
            ("1m2.5s", 62_500_000_000),
        ];
        for (form, nanos) in forms {
            let line = format!(r#"{{"http.response.status": 200, "http.response.duration": "{form}"}}"#);
            let (_, took) = response(&line.parse().unwrap()).unwrap();
            assert_eq!(took, Duration::from_nanos(nanos), "{form}");
        }
    }
}
