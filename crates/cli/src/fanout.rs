//! Runs a command's work in several regions concurrently, and collects a result from each. A slow
//! region does not delay the others. A note on stderr lists the regions that are still pending.
//!
//! | a command that | calls |
//! |---|---|
//! | reads one value from each region | [`Targets::read_all`] |
//! | looks for several objects in each region | [`Targets::find_objects`] |
//! | changes something in each region | [`Targets::change_all`] |
//! | makes a long series of changes | [`Targets::change_all_streamed`] |
//! | handles failures itself | [`Targets::for_each_region`] |

use std::collections::BTreeMap;
use std::time::Duration;

use futures::stream::{self, FuturesUnordered};
use futures::{Stream, StreamExt};
use pi_client::settings::{Regions, Settings};
use pi_types::RegionName;
use tokio::time::{Instant, sleep_until};

use crate::context::Context;
use crate::failure::{Failure, Result, Tally, error_line};

/// Delay before the "waiting for" note.
const NOTE_AFTER: Duration = Duration::from_secs(1);
/// Partial results are printed once no region has responded for this long.
const SHOW_AFTER: Duration = Duration::from_millis(200);

/// The regions a command acts in.
#[derive(Default)]
pub(crate) struct Targets {
    /// Contains no duplicates.
    pub regions: Vec<RegionName>,
    /// Whether output lines name their region. Set for a list of regions or `--all-regions`, even
    /// if that resolves to a single region.
    pub named: bool,
}

/// One outcome for each object that a region was asked about. Each can fail on its own.
pub(crate) type Outcomes<T> = Vec<Result<T>>;

/// What happens while a command waits for its regions.
enum Event<T> {
    /// The region with this index has answered.
    Done(usize, T),
    /// Regions are outstanding, and none has answered for [`SHOW_AFTER`].
    Quiet,
}

impl Targets {
    /// Resolves the configured regions. `all` lists the cluster's regions, for `--all-regions`.
    pub(crate) fn resolve(settings: &Settings, all: Vec<RegionName>) -> Result<Targets> {
        match settings.regions()? {
            Regions::One(region) => Ok(Targets { regions: vec![region.clone()], named: false }),
            Regions::Several(regions) => Ok(Targets { regions: regions.clone(), named: true }),
            Regions::All if all.is_empty() => Err(Failure::local("the gateway serves no regions")),
            Regions::All => Ok(Targets { regions: all, named: true }),
        }
    }

    /// The only region. `error` is the usage error if there are several.
    pub(crate) fn only(&self, error: &str) -> Result<&RegionName> {
        let [region] = self.regions.as_slice() else { return Err(Failure::usage(error)) };
        Ok(region)
    }

    /// Joins the region names for a message.
    pub(crate) fn join(&self, separator: &str) -> String {
        self.regions.iter().map(RegionName::as_str).collect::<Vec<_>>().join(separator)
    }

    /// The prefix for this region's output lines, if any.
    pub(crate) fn label<'a>(&self, region: &'a RegionName) -> Option<&'a str> {
        self.named.then(|| region.as_str())
    }

    /// Runs `work` in each region and passes each outcome to `done` as it arrives.
    pub(crate) async fn for_each_region<T>(
        &self,
        cx: &Context,
        work: impl AsyncFn(&RegionName) -> T,
        mut done: impl FnMut(&Context, &RegionName, T) -> Result,
    ) -> Result {
        let handle = |cx: &Context, event| match event {
            Event::Done(index, outcome) => done(cx, &self.regions[index], outcome),
            Event::Quiet => Ok(()),
        };
        self.run_concurrently(cx, work, handle).await
    }

    /// Runs `work` in each region and counts its outcomes as they arrive. Prints the failures, and
    /// passes each success to `print` with the label of its region.
    pub(crate) async fn change_all<T>(
        &self,
        cx: &Context,
        work: impl AsyncFn(&RegionName) -> Outcomes<T>,
        mut print: impl FnMut(&Context, Option<&str>, T) -> Result,
    ) -> Result<Tally> {
        let mut tally = Tally::default();
        self.for_each_region(cx, work, |cx, region, outcomes| {
            for outcome in outcomes {
                if let Some(done) = tally.record(cx, self.label(region), outcome) {
                    print(cx, self.label(region), done)?;
                }
            }
            Ok(())
        })
        .await?;
        Ok(tally)
    }

    /// Like [`Self::change_all`], for work that yields its outcomes one by one. All of the work is
    /// done even if printing fails, so that `| head` does not cut a series of changes short.
    pub(crate) async fn change_all_streamed<'a, T, S: Stream<Item = Result<T>>>(
        &'a self,
        cx: &Context,
        work: impl Fn(&'a RegionName) -> S,
        mut print: impl FnMut(&Context, Option<&str>, T) -> Result,
    ) -> Result<Tally> {
        // Each region's outcomes end with `None`.
        let outcomes_of = |region: &'a RegionName| {
            Box::pin(work(region).map(Some).chain(stream::iter([None])).map(move |outcome| (region, outcome)))
        };

        let mut outcomes = stream::select_all(self.regions.iter().map(outcomes_of));
        let mut waiting: Vec<&str> = self.regions.iter().map(RegionName::as_str).collect();
        let mut has_noted = false;

        let mut tally = Tally::default();
        let mut printed = Ok(());
        loop {
            match tokio::time::timeout(NOTE_AFTER, outcomes.next()).await {
                Ok(None) => return printed.map(|()| tally),
                Ok(Some((region, None))) => waiting.retain(|name| *name != region.as_str()),
                Ok(Some((region, Some(outcome)))) => {
                    if let Some(done) = tally.record(cx, self.label(region), outcome) {
                        printed = printed.and_then(|()| print(cx, self.label(region), done));
                    }
                }
                Err(_) if has_noted => {}
                Err(_) => {
                    has_noted = true;
                    note_waiting(cx, &waiting);
                }
            }
        }
    }

    /// Reads from each region and prints failures. Returns the responses in region order.
    pub(crate) async fn read_all<T>(
        &self,
        cx: &Context,
        read: impl AsyncFn(&RegionName) -> Result<T>,
    ) -> Result<(Vec<(RegionName, T)>, Tally)> {
        let search = async |region: &RegionName| Ok(vec![Ok((region.clone(), read(region).await?))]);
        self.find_objects(cx, search, None).await
    }

    /// Looks for objects in each region. Returns them in the order of the regions, and prints
    /// failures. While a region is slow, `early` takes the objects of those that have answered.
    pub(crate) async fn find_objects<T>(
        &self,
        cx: &Context,
        search: impl AsyncFn(&RegionName) -> Result<Outcomes<T>>,
        mut early: Option<Show<'_, T>>,
    ) -> Result<(Vec<T>, Tally)> {
        let mut tally = Tally::default();

        // The responses that have not been returned yet, by the index of their region.
        let mut responses = BTreeMap::new();

        let handle = |cx: &Context, event: Event<Result<Outcomes<T>>>| {
            match (event, &mut early) {
                (Event::Done(index, Ok(outcomes)), _) => _ = responses.insert(index, outcomes),
                // The whole region failed, which counts once.
                (Event::Done(index, failed), _) => {
                    tally.record(cx, self.label(&self.regions[index]), failed);
                }
                (Event::Quiet, Some(show)) => {
                    show(self.take_objects(&mut responses, &mut tally, cx), cx)?;
                }
                (Event::Quiet, None) => {}
            }
            Ok(())
        };

        self.run_concurrently(cx, search, handle).await?;

        Ok((self.take_objects(&mut responses, &mut tally, cx), tally))
    }

    /// Empties `responses`. Returns their objects, and counts and prints their failures.
    fn take_objects<T>(
        &self,
        responses: &mut BTreeMap<usize, Outcomes<T>>,
        tally: &mut Tally,
        cx: &Context,
    ) -> Vec<T> {
        let mut objects = Vec::new();
        for (index, outcomes) in std::mem::take(responses) {
            // A region without objects counts as one success.
            tally.done += usize::from(outcomes.is_empty());

            let label = self.label(&self.regions[index]);
            objects.extend(outcomes.into_iter().filter_map(|outcome| tally.record(cx, label, outcome)));
        }
        objects
    }

    /// Runs `work` in all regions concurrently, and passes each [`Event`] to `handle`.
    async fn run_concurrently<T>(
        &self,
        cx: &Context,
        work: impl AsyncFn(&RegionName) -> T,
        mut handle: impl FnMut(&Context, Event<T>) -> Result,
    ) -> Result {
        let mut waiting: Vec<&str> = self.regions.iter().map(RegionName::as_str).collect();
        let work = async |index: usize| (index, work(&self.regions[index]).await);
        let mut running: FuturesUnordered<_> = (0..self.regions.len()).map(&work).collect();

        // Two timers: the "waiting for" note fires once, and `Quiet` once after each response.
        let mut note_at = Some(Instant::now() + NOTE_AFTER);
        let mut quiet_at = None;
        while !running.is_empty() {
            let next_at = note_at.into_iter().chain(quiet_at).min();
            tokio::select! {
                biased;
                Some((index, outcome)) = running.next() => {
                    waiting.retain(|name| *name != self.regions[index].as_str());
                    quiet_at = Some(Instant::now() + SHOW_AFTER);
                    handle(cx, Event::Done(index, outcome))?;
                }
                () = sleep_until(next_at.unwrap_or_else(Instant::now)), if next_at.is_some() => {
                    if next_at == quiet_at {
                        quiet_at = None;
                        handle(cx, Event::Quiet)?;
                    } else {
                        note_at = None;
                        note_waiting(cx, &waiting);
                    }
                }
            }
        }
        Ok(())
    }
}

fn note_waiting(cx: &Context, waiting: &[&str]) {
    let regions = if waiting.len() == 1 { "region" } else { "regions" };
    cx.note(&format!("waiting for {regions} {} to respond", waiting.join(", ")));
}

/// Prints some of the objects that [`Targets::find_objects`] has found.
pub(crate) type Show<'a, T> = &'a mut dyn FnMut(Vec<T>, &Context) -> Result;

impl Tally {
    /// Counts an outcome. Returns a success, and prints a failure.
    pub(crate) fn record<T>(&mut self, cx: &Context, label: Option<&str>, outcome: Result<T>) -> Option<T> {
        match &outcome {
            Ok(_) => self.done += 1,
            Err(failure) => {
                self.failed += 1;
                self.unknown += usize::from(failure.may_have_happened());
                cx.note(&error_line(label, failure));
            }
        }
        outcome.ok()
    }
}

/// Awaits the answer of `server`, with a note if that takes long.
pub(crate) async fn wait_for<T>(cx: &Context, server: &str, answer: impl Future<Output = T>) -> T {
    let mut answer = std::pin::pin!(answer);
    if let Ok(answer) = tokio::time::timeout(NOTE_AFTER, &mut answer).await {
        return answer;
    }
    cx.note(&format!("waiting for {server} to respond"));
    answer.await
}

/// `REGION: TEXT`, or the text alone.
pub(crate) fn labelled(label: Option<&str>, text: &str) -> String {
    label.map_or_else(|| text.to_owned(), |region| format!("{region}: {text}"))
}
