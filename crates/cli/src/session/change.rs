//! Sends mutations and handles Ctrl-C while they are pending. The request id is chosen before
//! sending, so that after a timeout or an interrupt `pi` can print a command that retries safely.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use futures::{Stream, StreamExt, stream};
use pi_client::{CallOptions, Client, Error, reason};
use pi_types::{RegionName, RequestId};

use super::Session;
use crate::failure::{Failure, Result};
use crate::object::Id;

/// Exit code of a program that was ended by Ctrl-C.
const EXIT_INTERRUPTED: i32 = 130;

/// A series stops after this many consecutive refusals for a quota. The region remembers each
/// refusal, and thousands would fill the tenant's table of requests.
const OVER_QUOTA_MAX: usize = 100;

/// How the user completes a change whose outcome is unknown.
pub(crate) enum Completion {
    /// Rerun the original command with the request id.
    Typed,
    /// Run this command with the request id, because the original one makes several changes.
    WithId(String),
    /// Run this idempotent command.
    Repeat(String),
    /// Run this command to check whether the change was applied.
    Check(String),
    /// There is nothing to complete, because the region only validates the request.
    DryRun,
}

/// Where a command's objects come from, which decides their [`Completion`].
pub(crate) enum ObjectOrigin {
    /// A single object, from options or from a manifest.
    CommandLine,
    /// `pi apply` or `pi label`, which are idempotent.
    Applied,
    /// `pi create -f` with several objects.
    Created,
}

/// The number of in-flight changes, and the state of Ctrl-C handling.
#[derive(Default)]
pub(super) struct Pending {
    count: AtomicUsize,
    has_handler: AtomicBool,
    /// Ctrl-C was pressed during a change or a series. No further change is sent.
    is_interrupted: AtomicBool,
    /// A pending change has handled the last Ctrl-C, which must not end the process as well.
    is_handled: AtomicBool,
    /// [`Session::series`] was called. Exiting immediately would lose its unprinted outcomes.
    is_series: AtomicBool,
}

impl Pending {
    /// Exits on Ctrl-C, unless a pending change or a series has outcomes to report. This task is
    /// needed because tokio's signal handler permanently replaces the default action.
    async fn exit_on_ctrl_c(self: Arc<Self>) {
        while tokio::signal::ctrl_c().await.is_ok() {
            let is_handled = self.is_handled.swap(false, Relaxed);
            // A series stops and prints its outcomes. A second Ctrl-C does not wait for that.
            let stops_itself = self.is_series.load(Relaxed) && !self.is_interrupted.swap(true, Relaxed);
            if !is_handled && !stops_itself && self.count.load(Relaxed) == 0 {
                #[expect(
                    clippy::disallowed_methods,
                    reason = "as without a handler; output is not buffered"
                )]
                std::process::exit(EXIT_INTERRUPTED);
            }
        }
    }

    fn check_not_interrupted(&self) -> Result {
        if self.is_interrupted.load(Relaxed) {
            return Err(Failure::local("interrupted: no further changes were made"));
        }
        Ok(())
    }
}

impl Session {
    /// Sends a change and waits for its answer. `call` is a method of [`Client`].
    pub(crate) async fn change<R: Clone, T>(
        &self,
        region: &RegionName,
        completion: Completion,
        call: impl AsyncFn(&Client, R, CallOptions) -> Result<T, Error>,
        request: R,
    ) -> Result<T> {
        if let Completion::DryRun = completion {
            return match call(&self.client, request, self.read_options(region.as_str())).await {
                Err(Error::Unknown { cause, .. }) => Err(Failure::local(format!(
                    "region {region}: {cause}. This was a dry run, so nothing was changed"
                ))),
                answer => Ok(answer?),
            };
        }

        // From the first change on, Ctrl-C must report an unknown outcome instead of exiting.
        let pending = &self.pending;
        pending.check_not_interrupted()?;
        if !pending.has_handler.swap(true, Relaxed) {
            tokio::spawn(Arc::clone(pending).exit_on_ctrl_c());
        }

        let given_id = self.settings.request_id();
        let new_id = || self.client.new_request_id(region.as_str());
        let send = async |request_id| {
            let deadline = Some(self.settings.timeout());
            let options = CallOptions { request_id: Some(request_id), deadline, ..CallOptions::default() };
            tokio::select! {
                            answer = call(&self.client, request.clone(), options) => answer,
                            Ok(()) = tokio::signal::ctrl_c() => {
                                pending.is_interrupted.store(true, Relaxed);
                                pending.is_handled.store(true, Relaxed);
            let operation = "change";
            let region = region.to_string();
            let cause = "interrupted".to_owned();
                                Err(Error::Unknown { request_id, operation, region, cause })
                            }
                        }
        };

        pending.count.fetch_add(1, Relaxed);
        let mut request_id = given_id.unwrap_or_else(new_id);
        let mut answer = send(request_id).await;
        if given_id.is_none() && answer.as_ref().is_err_and(Error::needs_new_request_id) {
            // This machine's clock is wrong, and the refusal has reported the region's time.
            request_id = new_id();
            answer = send(request_id).await;
        }

        pending.count.fetch_sub(1, Relaxed);

        answer.map_err(|source| {
            let is_unknown = matches!(source, Error::Unknown { .. });
            let retry_hint = if is_unknown { self.retry_hint(region, request_id, completion) } else { None };
            Failure::Service { source: Box::new(source), retry_hint }
        })
    }

    /// Makes one change for each item, in order, until the user interrupts.
    pub(crate) async fn series<I, T>(
        &self,
        items: &[I],
        change: impl AsyncFn(&I) -> Result<T>,
    ) -> Vec<Result<T>> {
        self.outcomes(items, |item| change(item)).collect().await
    }

    /// Like [`Self::series`], but yields each outcome as soon as it is known.
    pub(crate) fn outcomes<'a, I, T, F: Future<Output = Result<T>>>(
        &'a self,
        items: &'a [I],
        change: impl Fn(&'a I) -> F + Copy,
    ) -> impl Stream<Item = Result<T>> {
        stream::unfold((items, 0), move |(rest, over_quota): (&'a [I], usize)| async move {
            let (item, later) = rest.split_first()?;
            self.pending.is_series.store(true, Relaxed);
            let stop = |failure| Some((Err(failure), (&items[..0], 0)));
            if let Err(interrupted) = self.pending.check_not_interrupted() {
                return stop(interrupted);
            }
            if over_quota == OVER_QUOTA_MAX {
                return stop(Failure::local(format!(
                    "stopped after {OVER_QUOTA_MAX} quota errors in a row. The remaining {} objects were not \
                     sent",
                    rest.len()
                )));
            }

            let outcome = change(item).await;
            let is_quota = |failure: &Failure| {
                failure.is(reason::QUOTA_EXCEEDED) || failure.is(reason::POD_QUOTA_EXCEEDED)
            };
            let over_quota = if outcome.as_ref().is_err_and(is_quota) { over_quota + 1 } else { 0 };
            Some((outcome, (later, over_quota)))
        })
    }

    /// Chooses the [`Completion`] for creating or updating an object.
    pub(crate) fn completion(&self, Id { kind, namespace, name }: &Id, validate_only: bool) -> Completion {
        match (&self.source, &self.typed) {
            _ if validate_only => Completion::DryRun,
            (ObjectOrigin::CommandLine, _) => Completion::Typed,
            (ObjectOrigin::Applied, Some(typed)) => Completion::Repeat(typed.clone()),
            _ => Completion::Check(format!("pi {kind} get {name} -n {namespace}")),
        }
    }

    /// The instructions to print after an unknown outcome.
    fn retry_hint(&self, region: &RegionName, id: RequestId, completion: Completion) -> Option<String> {
        let input = |command: &str| {
            let reads_input = command.contains("-stdin") || command.split(' ').any(|word| word == "-");
            if reads_input { "  # with the same standard input" } else { "" }
        };

        let with_id = |command: &str| {
            let command = format!("{command} -r {region} --request-id {id}{}", input(command));
            format!(
                "To retry the request safely and see its outcome, run this command within 10 \
                 minutes:\n  {command}"
            )
        };

        Some(match completion {
            Completion::Typed => with_id(self.typed.as_deref()?),
            Completion::WithId(command) => with_id(&command),
            Completion::Repeat(command) => {
                format!("To complete the request, run:\n  {command} -r {region}{}", input(&command))
            }
            Completion::Check(command) => {
                format!("To check whether the change was applied, run:\n  {command} -r {region}")
            }
            Completion::DryRun => return None,
        })
    }
}
