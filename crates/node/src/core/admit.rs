//! The first and last steps of every request: `serve!` calls `admit` before the handler, and
//! `reply`, which audits the outcome, after it. `admit` has four steps:
//!
//! 1. If the token is new to this node, wait for a turn to verify its signature.
//! 2. Check the timeout header, the region, the token, the credential's rate limit, the permission
//!    and the namespace, in that order. This uses the credentials that this node has applied.
//! 3. If the refusal could come from an outdated copy of the credential, confirm that this node
//!    leads, and repeat step 2. A credential that was created a moment ago must not be refused.
//! 4. Audit a refusal, or return the `Call`, which is the handler's context.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use pi_net::ConnectInfo;
use pi_proto::problem::Kind;
use pi_proto::{metadata, timeout};
use pi_types::RequestId;
use pi_types::authorize::{Action, Caller};
use pi_types::docker_config::ImageName;
use serde_json::json;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::call::Change;
use super::dry_run::only_validates;
use super::identity::Identified;
use super::scope::{Namespaced, check_scope};
use super::{Call, Core, DryRun, Reply};
use crate::audit::{AuditContext, Notes};
use crate::failure::RequestInfo;
use crate::status::to_status;
use crate::validate::Target;
use crate::{Failure, Result};

/// The node replies early by a tenth of the caller's timeout, but at most by this much. The caller
/// then gets "outcome unknown, repeat with this id" instead of a bare timeout.
const ANSWER_MARGIN_MAX: Duration = Duration::from_millis(50);

/// The secret or image that a request names, for the audit record if admission fails.
pub(crate) enum Named {
    Secret(Target),
    Image(ImageName),
}

/// A request that admission refused.
struct NotAdmitted {
    failure: Failure,
    /// Set if the caller was authenticated.
    caller: Option<Box<Caller>>,
}

impl<T: Into<Failure>> From<T> for NotAdmitted {
    fn from(failure: T) -> Self {
        Self { failure: failure.into(), caller: None }
    }
}

impl Core {
    /// Admits a request and returns its message, or audits its refusal.
    pub(crate) async fn admit<T: Namespaced + 'static>(
        &self,
        mut request: Request<T>,
        region_of: fn(&T) -> &str,
        action: Action,
        named: impl FnOnce(&T) -> Option<Named>,
    ) -> Result<(Call, T), Status> {
        // A dry run is requested by this extension or by the message's field `validate_only`.
        // Handlers read that field themselves, so only the extension is copied into the `Call`
        // below.
        let is_dry_run = request.extensions().get::<DryRun>().is_some();
        // `server::limit` bounds the concurrent requests of all callers together, and has put this
        // request's permit into the extensions. Dropping them releases it.
        let (peer, permit) = (peer(&request), std::mem::take(request.extensions_mut()));
        let (headers, region, arrived) = (request.metadata(), region_of(request.get_ref()), Instant::now());
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let now_ms = self.clock.now_ms();
        let mut info = RequestInfo {
            region: self.region().to_string(),
            leader: self.replica.leader(),
            peer,
            // The address of the gateway's client, for the audit record. An older gateway does not
            // send it. The connection's address is no substitute, because it is the gateway's.
            client: header(metadata::AUDITED_ADDRESS)
                .and_then(|it| it.parse().ok())
                .map(|it: IpAddr| it.to_canonical()),
            is_dry_run: is_dry_run || only_validates(request.get_ref()),
            clocks_differ_by: self.clock.differ_by(),
            time_ms: Some(now_ms),
            ..RequestInfo::default()
        };

        // Checking a signature is expensive. So a token that is not in the cache of verified tokens
        // first waits in a fair queue, in the share of the caller that it claims to be.
        let token = header(metadata::AUTHORIZATION);
        let cached = token.and_then(|token| self.identities.identify_cached(token, now_ms));
        let may_verify = async {
            if cached.is_none()
                && let Some(named) = token.and_then(|token| self.identities.claimed_holder(token))
            {
                self.wait_to_verify(named, action, self.deadline(arrived, timeout_of(headers)?)).await?;
            }
            Ok::<_, Failure>(())
        };
        let mut admitted = match may_verify.await {
            Ok(()) => self.check(&request, region, action, arrived, cached, &mut info),
            Err(failure) => Err(failure.into()),
        };
        // One caller can hold all permits of `server::limit`. Release this one before any further
        // wait, so that a flood waits in a fair queue and does not keep other callers out.
        drop(permit);

        // A node that lags, was just elected or has not joined yet may lack the caller's
        // credential. So before it refuses one, it waits until a majority has confirmed that it
        // leads, and checks again. The exception is a *pristine* node, which belongs to no Raft
        // group yet: during bootstrap, the configured operator is the only credential.
        let is_bootstrapping = matches!(action, Action::Bootstrap | Action::ReadStatus) && self.is_pristine();
        if !is_bootstrapping
            && let Err(refused) = &admitted
            && refused.failure.is_by_credential()
        {
            let caller = refused.caller.as_deref().unwrap_or(&Caller::Anonymous);
            let confirmed = async {
                let deadline = self.deadline(arrived, timeout_of(headers)?);
                self.wait_to_refuse(caller, action, deadline).await
            };
            admitted = match confirmed.await {
                Ok(()) => self.check(&request, region, action, arrived, None, &mut info),
                Err(failure) => admitted.map_err(|refused| NotAdmitted { failure, ..refused }),
            };
        }

        // Audit a refusal, with as much as is known about the request. `shown_key` is the access
        // key that the token claims, without verification.
        let mut call = admitted.map_err(|NotAdmitted { failure, caller }| {
            let status = to_status(&failure, &info);
            // The header is untrusted text until it parses.
            let request_id = header(metadata::REQUEST_ID).filter(|id| id.parse::<RequestId>().is_ok());
            info.request_id = request_id.map(str::to_owned);
            let shown_key = token.and_then(|token| self.identities.shown_key(token));
            let mut notes = Notes { shown_key, ..Notes::default() };
            match named(request.get_ref()) {
                Some(Named::Secret(target)) => info.secret = Some((target.namespace, target.name)),
                Some(Named::Image(image)) => notes.detail = Some(json!({ "image": image.as_str() })),
                None => {}
            }
            if let (Failure::OutOfScope { namespace, .. }, None) = (&failure, &info.secret) {
                notes.detail.get_or_insert_default()["namespace"] = namespace.as_str().into();
            }
            let context = AuditContext { action, caller: caller.as_deref(), info: &info, notes: &notes };
            self.audit.refused(context, &failure, &status);
            status
        })?;
        call.is_dry_run = is_dry_run;
        Ok((call, request.into_inner()))
    }

    /// Runs the checks against what this node has applied. `cached` is the caller, if its token was
    /// verified before. On success the call takes `info`.
    fn check(
        &self,
        request: &Request<impl Namespaced>,
        region: &str,
        action: Action,
        arrived: Instant,
        cached: Option<Identified>,
        info: &mut RequestInfo,
    ) -> Result<Call, NotAdmitted> {
        let headers = request.metadata();
        let timeout = timeout_of(headers)?;
        let deadline = self.deadline(arrived, timeout);
        // A timeout that overflows the clock means no deadline.
        let watch_until = timeout.and_then(|timeout| arrived.checked_add(without_margin(timeout)));
        self.check_region(region)?;
        let token = headers.get(metadata::AUTHORIZATION).map(|value| value.to_str());
        let token = token.transpose().map_err(|_| pi_auth::Error::Malformed)?;
        let identified = match cached {
            Some(identified) => identified,
            None => self.identities.identify(token, info.peer, self.clock.now_ms())?,
        };
        info.access_key = identified.credential.as_ref().map(|it| it.access_key_id);
        info.workload = identified.oidc_token.as_ref().map(|token| token.workload.clone());
        let request_id = self
            .check_caller(&identified, request, action)
            .map_err(|failure| NotAdmitted { failure, caller: Some(Box::new(identified.caller.clone())) })?;
        info.request_id = Some(request_id.to_string());
        Ok(Call {
            deadline,
            watch_until,
            request_id,
            identified,
            action,
            is_dry_run: false,
            skip_audit: false,
            revision: None,
            notes: Notes::default(),
            audit: self.audit.clone(),
            change: Change::default(),
            is_in_burst: false,
            info: std::mem::take(info),
        })
    }

    /// Runs the checks that follow authentication, and returns the request's id.
    fn check_caller(
        &self,
        identified: &Identified,
        request: &Request<impl Namespaced>,
        action: Action,
    ) -> Result<RequestId> {
        self.identities.limit_rate(identified)?;
        self.identities.authorize(&identified.caller, action)?;
        check_scope(&identified.caller, request.get_ref())?;
        Ok(request_id_of(request.metadata())?.unwrap_or_else(|| self.clock.new_request_id()))
    }

    /// Refuses a request for another region, which a misconfigured gateway may send.
    pub(crate) fn check_region(&self, region: &str) -> Result<()> {
        if region == self.region().as_str() {
            return Ok(());
        }
        // The caller's text is not quoted: it can have any content and length.
        let kind = if region.is_empty() { Kind::RegionRequired(()) } else { Kind::WrongRegion(()) };
        Err(kind.into())
    }

    fn deadline(&self, arrived: Instant, timeout: Option<Duration>) -> Instant {
        let timeout = timeout.unwrap_or(Duration::from_millis(self.limits.deadline_default_ms));
        arrived + without_margin(timeout.min(Duration::from_millis(self.limits.deadline_max_ms)))
    }

    /// Audits a handler's result and builds the reply. A payload waits for its audit record.
    pub(crate) async fn reply<T>(&self, call: &Call, result: Result<T>) -> Reply<T> {
        let message = result.map_err(|failure| self.refuse(call, &failure))?;
        // A dry run needs no record, nor does a call that has set `skip_audit`. But a call that has
        // begun a change always gets one.
        if call.change.has_begun() || !(call.skip_audit || call.is_dry_run) {
            call.record(call.revision).await.map_err(|failure| self.refuse(call, &failure))?;
        }
        // If the response has a payload, remember the caller as a reader of that secret.
        self.readers.note(call, || self.clock.now_ms());
        Ok(Response::new(message))
    }

    /// Audits and logs a failure, and builds its status. An unreadable state stops the node.
    pub(crate) fn refuse(&self, call: &Call, failure: &Failure) -> Status {
        self.trip_if_fatal(failure);
        call.refuse(failure)
    }
}

/// The request's source address, if known. This is the connection's address, unless a gateway on
/// loopback reports its client's address. It decides whether an unsigned token, which a node may
/// accept only from loopback, is allowed.
fn peer<T>(request: &Request<T>) -> Option<IpAddr> {
    let connection = request.extensions().get::<ConnectInfo>()?.remote?.ip();
    match request.metadata().get(metadata::CLIENT_ADDRESS) {
        // The header can only remove rights: it cannot make a remote connection look local.
        Some(client) if connection.to_canonical().is_loopback() => client.to_str().ok()?.parse().ok(),
        Some(_) | None => Some(connection),
    }
}

fn request_id_of(headers: &MetadataMap) -> Result<Option<RequestId>> {
    let Some(value) = headers.get(metadata::REQUEST_ID) else { return Ok(None) };
    let rule = "must be a hyphenated UUIDv7. Use a new request ID for each write, and the same ID when you \
         retry that write";
    let parsed = value.to_str().ok().and_then(|text| text.parse().ok());
    parsed.map(Some).ok_or_else(|| Failure::invalid(metadata::REQUEST_ID, rule))
}

fn timeout_of(headers: &MetadataMap) -> Result<Option<Duration>> {
    let Some(value) = headers.get(timeout::HEADER) else { return Ok(None) };
    let rule = "must be 1 to 8 digits followed by a time unit (H, M, S, m, u, n)";
    timeout::parse(value.as_bytes()).map(Some).ok_or_else(|| Failure::invalid(timeout::HEADER, rule))
}

fn without_margin(timeout: Duration) -> Duration {
    timeout - (timeout / 10).min(ANSWER_MARGIN_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_address_header_is_trusted_only_from_loopback() {
        let from = |connection: &str, client: Option<&'static str>| {
            let mut request = Request::new(());
            let remote = Some(format!("{connection}:1").parse().unwrap());
            request.extensions_mut().insert(ConnectInfo { remote, peer: None });
            if let Some(client) = client {
                request.metadata_mut().insert(metadata::CLIENT_ADDRESS, client.parse().unwrap());
            }
            peer(&request).map(|address| address.to_string())
        };
        assert_eq!(from("127.0.0.1", None).as_deref(), Some("127.0.0.1"));
        assert_eq!(from("127.0.0.1", Some("192.0.2.9")).as_deref(), Some("192.0.2.9"));
        assert_eq!(from("127.0.0.1", Some("unknown")), None);
        assert_eq!(from("192.0.2.1", Some("127.0.0.1")).as_deref(), Some("192.0.2.1"));
        assert_eq!(from("192.0.2.1", None).as_deref(), Some("192.0.2.1"));
        assert_eq!(peer(&Request::new(())), None);
    }
}
