//! `pi secret watch` and `pi pod watch`: prints the existing objects and then every change, one
//! line each, until interrupted. A note reports when a region stops answering and when it is back,
//! because an outage would otherwise look like a time without changes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use pi_client::secrets::watch_response::Kind as Event;
use pi_client::{Client, Error, Link, Watch, Watched, pods, reason, secrets};
use pi_types::RegionName;
use serde_json::json;
use tokio::sync::watch::Receiver;

use crate::args::{Format, SelectArgs, formats};
use crate::context::Context;
use crate::failure::{Result, Tally};
use crate::object::{Id, Kind, Resource, pod};
use crate::output::labelled;
use crate::session::{Filter, Region, Session};
use crate::{input, output};

/// Minimum duration of a reported outage. A leader election is shorter.
const NOTE_AFTER: Duration = Duration::from_secs(2);

/// `pi secret watch`, `pi pod watch`.
#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// Watch only the object with this name
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    #[command(flatten)]
    pub select: SelectArgs,
    /// Output format: json (one line per event), name or wide
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Name, Format::Wide]))]
    pub output: Option<Format>,
    /// Exit after listing the existing objects
    #[arg(long)]
    pub once: bool,
    /// Set by `pi get --watch`.
    #[arg(skip)]
    pub no_headers: bool,
}

/// State shared by the watches of all regions.
struct Watcher<'a> {
    kind: Kind,
    args: &'a WatchArgs,
    session: Session,
    cx: &'a Context,
    tally: RefCell<Tally>,
    has_header: Cell<bool>,
}

/// Prints events until every region's watch has ended. Without `--once`, only a non-retryable error
/// ends a watch.
pub(super) async fn run(kind: Kind, args: &WatchArgs, cx: &Context) -> Result {
    input::check_selector(&args.select)?;
    args.name.iter().try_for_each(|name| kind.check_name(kind.bare_name(name))).map_err(input::usage)?;
    let session = Session::open(cx).await?;

    // With `--once` and no terminal, list one region at a time, so that the order is stable.
    let concurrent = (args.once && !cx.prints_to_terminal()).then_some(1);
    let watcher = Watcher {
        kind,
        args,
        session,
        cx,
        tally: RefCell::default(),
        has_header: Cell::new(args.no_headers),
    };
    let regions = stream::iter(watcher.session.regions()).map(Ok);
    cx.while_output_works(regions.try_for_each_concurrent(concurrent, |region| watcher.watch(region)))
        .await?;
    watcher.tally.take().outcome()
}

impl Watcher<'_> {
    async fn watch(&self, target: Region<'_>) -> Result {
        let Filter { namespace, selector: label_selector, .. } = self.session.filter(&self.args.select);
        let region = target.to_string();
        let name = self.kind.bare_name(self.args.name.as_deref().unwrap_or_default()).to_owned();
        let resume_token = String::new();
        if self.kind == Kind::Secret {
            let request = secrets::WatchRequest { region, namespace, name, label_selector, resume_token };
            let start = || target.watch(Client::watch, request.clone());
            self.follow(target.name, start, |event| {
                (event.kind, event.secret.map(|secret| Resource::Secret(secret, None)))
            })
            .await
        } else {
            let request = pods::WatchRequest { region, namespace, name, label_selector, resume_token };
            let start = || target.watch(Client::watch_pods, request.clone());
            self.follow(target.name, start, |event| (event.kind, event.pod.map(Resource::Pod))).await
        }
    }

    /// Follows one region. `split` returns the kind of an event and its object. Secrets and pods
    /// use the same numbers for the kinds.
    async fn follow<R: Watched>(
        &self,
        region: &RegionName,
        start: impl Fn() -> Result<Watch<R>, Error>,
        split: impl Fn(R::Answer) -> (i32, Option<Resource>),
    ) -> Result {
        let once = self.args.once;
        let note = |line: &str| self.cx.note(line);
        let mut watch = start()?;
        let mut printed = Printed::default();
        let mut outages = std::pin::pin!(report_outages(region, watch.link(), note));
        let outcome = loop {
            let next = tokio::select! {
                next = watch.next() => next,
                // With `--once`, an outage ends the watch with an error, so no note is needed.
                never = &mut outages, if !once => match never {},
            };
            match next.map(|answer| answer.map(&split)) {
                Some(Ok((event, _))) if once && event == Event::Synced as i32 => break Ok(()),
                Some(Ok((event, resource))) => {
                    let events = printed.update(Event::try_from(event).unwrap_or_default(), resource);
                    events.iter().try_for_each(|(event, resource)| self.print(event, resource))?;
                }
                Some(Err(error)) if error.reason() == Some(reason::WATCH_TOO_OLD) => {
                    note(&format!(
                        "note: {region}: cannot resume the watch: the missed changes are no longer \
                         available. Restarting from the current state"
                    ));
                    printed.unconfirmed.append(&mut printed.existing);
                    watch = start()?;
                    outages.set(report_outages(region, watch.link(), note));
                }
                // The watch resumes when the region recovers.
                Some(Err(error)) if error.retryable() && !once => {}
                Some(Err(error)) => break Err(error.into()),
                None => {
                    self.tally.borrow_mut().failed += 1;
                    return Ok(());
                }
            }
        };

        self.tally.borrow_mut().record(self.cx, self.session.targets.label(region), outcome);
        Ok(())
    }

    fn print(&self, event: &str, resource: &Resource) -> Result {
        let Id { kind, namespace, name } = resource.id();
        let region = resource.region();
        let cx = self.cx;
        if self.args.output == Some(Format::Json) {
            // Same format as a Kubernetes watch event.
            cx.print(output::json_line(&json!({"type": event, "object": resource.object()?.value})));
            return Ok(());
        }

        if self.args.output == Some(Format::Name) {
            let label = self.session.targets.named.then_some(region);
            cx.line(labelled(label, &format!("{kind}/{name} {event}")));
            return Ok(());
        }

        let (titles, cells, uid) = match resource {
            Resource::Secret(secret, _) => {
                let cells =
                    format!("{:<7}{:<13}{}", secret.payload_bytes, secret.generation, secret.revision);
                ("SIZE   GENERATION   REVISION", cells, &secret.uid)
            }
            Resource::Pod(found) => {
                let cells =
                    format!("{:<8}{:<22} {}", pod::ready(found), pod::status_word(found), pod::node(found));
                ("READY   STATUS                 NODE", cells, &found.uid)
            }
        };

        // The first event of any region prints the header.
        let header = ["EVENT", "REGION", "NAMESPACE", "NAME", titles, "UID"];
        let header = (!self.has_header.replace(true)).then(|| self.row(header));
        cx.lines(header.into_iter().chain([self.row([event, region, &namespace, &name, &cells, uid])]));
        Ok(())
    }

    /// Columns have fixed widths, because later rows are unknown when the header is printed.
    fn row(&self, [event, region, namespace, name, cells, uid]: [&str; 6]) -> String {
        let mut line = format!("{event:<10}");
        if self.session.targets.named {
            line += &format!("{region:<17}");
        }
        if self.args.select.all_namespaces {
            line += &format!("{namespace:<20}");
        }
        line += &format!("{name:<31} {cells}");
        let width = line.len().max(if self.kind == Kind::Secret { 80 } else { 90 }) + 3;
        if self.args.output == Some(Format::Wide) { format!("{line:<width$}{uid}") } else { line }
    }
}

/// The objects of one region, as last printed. A restarted watch lists only what exists, so the
/// deletions that it missed are derived from these.
#[derive(Default)]
struct Printed {
    existing: BTreeMap<Id, Resource>,
    /// Printed before the restart, and not listed since.
    unconfirmed: BTreeMap<Id, Resource>,
}

impl Printed {
    /// Returns the events to print, with the names that a Kubernetes watch gives them.
    fn update(&mut self, event: Event, resource: Option<Resource>) -> Vec<(&'static str, Resource)> {
        match (event, resource) {
            (Event::Existing | Event::Created | Event::Updated, Some(resource)) => {
                self.unconfirmed.remove(&resource.id());
                self.existing.insert(resource.id(), resource.clone());
                vec![(if event == Event::Updated { "MODIFIED" } else { "ADDED" }, resource)]
            }
            (Event::Deleted, Some(resource)) => {
                self.existing.remove(&resource.id());
                vec![("DELETED", resource)]
            }
            (Event::Synced, _) => std::mem::take(&mut self.unconfirmed)
                .into_values()
                .map(|resource| ("DELETED", resource))
                .collect(),
            _ => Vec::new(),
        }
    }
}

/// Calls `note` when a watch loses its connection and when it reconnects. Never returns.
async fn report_outages(
    region: &RegionName,
    mut link: Receiver<Link>,
    note: impl Fn(&str),
) -> std::convert::Infallible {
    while link.wait_for(|link| *link != Link::Up).await.is_ok() {
        let back = tokio::time::timeout(NOTE_AFTER, link.wait_for(|link| *link == Link::Up));
        if back.await.is_err() {
            note(&match &*link.borrow() {
                Link::Down(cause) => format!("note: {region}: no connection ({cause}); retrying"),
                Link::Up => format!("note: {region}: the connection was interrupted"),
            });
            if link.wait_for(|link| *link == Link::Up).await.is_ok() {
                note(&format!("note: {region}: connected again"));
            }
        }
        // The watch was dropped.
        if link.has_changed().is_err() {
            break;
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_and_pods_number_their_events_alike() {
        for number in 0..32 {
            let of_pods = pods::watch_response::Kind::try_from(number).ok().map(|it| it.as_str_name());
            assert_eq!(of_pods, Event::try_from(number).ok().map(|it| it.as_str_name()));
        }
    }
}
