//! Draws a report as one SVG image, with a panel of horizontal bars for each figure.
//!
//! The image has no background, and its colours are readable on light and on dark pages.

use std::fmt::Write;

use crate::args::Operation;
use crate::failover::Fault;
use crate::figures::Spread;
use crate::report::Report;

/// The number of clients that is drawn if the run has it. Otherwise the largest is drawn.
const PREFERRED_CLIENTS: usize = 64;

const TEXT: &str = "#747e8a";
const OUR_BAR: &str = "#2f81f7";
const OTHER_BAR: &str = "#9aa4af";

// The layout, in pixels.
const MARGIN: usize = 10;
const PANEL_WIDTH: usize = 420;
const LABEL_WIDTH: usize = 100;
const BAR_WIDTH_MAX: f64 = 240.0;
const TITLE_HEIGHT: usize = 46;
const ROW_HEIGHT: usize = 26;
const GAP: usize = 20;
const CAPTION_HEIGHT: usize = 17;
const PANELS_PER_ROW: usize = 2;

/// One figure of all systems.
struct Panel {
    title: String,
    subtitle: String,
    /// The first bar is that of Pi Secrets.
    bars: Vec<(&'static str, Spread)>,
}

/// The image of a report.
pub fn draw(report: &Report) -> String {
    let throughputs = [(Operation::Create, "Creates"), (Operation::Access, "Accesses")];
    let throughputs =
        throughputs.into_iter().filter_map(|(operation, noun)| throughput(report, operation, noun));
    let failovers = [Fault::Kill, Fault::Freeze].into_iter().filter_map(|fault| failover(report, fault));
    let panels: Vec<Panel> = throughputs.chain(failovers).collect();

    let mut body = String::new();
    let mut top = MARGIN;
    for row in panels.chunks(PANELS_PER_ROW) {
        for (column, panel) in row.iter().enumerate() {
            body += &panel.draw(MARGIN + column * PANEL_WIDTH, top);
        }
        let bars = row.iter().map(|panel| panel.bars.len()).max().unwrap_or_default();
        top += TITLE_HEIGHT + bars * ROW_HEIGHT + GAP;
    }

    let machine = format!("{}, {} cores", report.machine.cpu, report.machine.cores);
    let setup = [&[machine], report.versions.as_slice()].concat().join(" · ");
    for line in ["Bars show the median, lines the minimum and the maximum.", &setup] {
        let _ =
            writeln!(body, r#"<text x="{MARGIN}" y="{}" font-size="12">{}</text>"#, top + 8, escape(line));
        top += CAPTION_HEIGHT;
    }

    let width = 2 * MARGIN + PANELS_PER_ROW * PANEL_WIDTH;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{top}\" viewBox=\"0 0 {width} {top}\" \
         role=\"img\" font-family=\"Helvetica, Arial, sans-serif\" font-size=\"14\" fill=\"{TEXT}\">\n\
         <title>Benchmark of Pi Secrets</title>\n{body}</svg>\n"
    )
}

fn throughput(report: &Report, operation: Operation, noun: &str) -> Option<Panel> {
    let cases = report.cases.iter().filter(|case| case.operation == operation);
    let case = cases.max_by_key(|case| (case.clients == PREFERRED_CLIENTS, case.clients))?;
    let bars = case.systems.iter().map(|(system, rounds)| {
        (*system, Spread::of(rounds.iter().map(|round| round.measured.per_second).collect()))
    });
    let clients = if case.clients == 1 { "1 client".to_owned() } else { format!("{} clients", case.clients) };
    Some(Panel {
        title: format!("{noun} a second"),
        subtitle: format!("{clients}; more is better"),
        bars: bars.collect(),
    })
}

fn failover(report: &Report, fault: Fault) -> Option<Panel> {
    let [step, _recovery] = fault.steps();
    let steps = report.timed.iter().filter(|timed| timed.what == step);
    let bars: Vec<_> = steps.map(|timed| (timed.system, timed.spread())).collect();
    (!bars.is_empty()).then(|| Panel {
        title: format!("Failover, {step}"),
        subtitle: "milliseconds without a write; less is better".to_owned(),
        bars,
    })
}

impl Panel {
    fn draw(&self, left: usize, top: usize) -> String {
        let mut svg = format!("<g transform=\"translate({left} {top})\">\n");
        let _ = writeln!(svg, r#"<text y="14" font-size="16" font-weight="bold">{}</text>"#, self.title);
        let _ = writeln!(svg, r#"<text y="32" font-size="12">{}</text>"#, self.subtitle);

        // The scale is linear and starts at 0, so lengths compare as the figures do.
        let largest = self.bars.iter().map(|(_, spread)| spread.max).fold(f64::MIN_POSITIVE, f64::max);
        let length = |value: f64| value / largest * BAR_WIDTH_MAX;
        for (row, (system, spread)) in self.bars.iter().enumerate() {
            let colour = if row == 0 { OUR_BAR } else { OTHER_BAR };
            let y = TITLE_HEIGHT + row * ROW_HEIGHT;
            let [min, median, max] = [spread.min, spread.median, spread.max].map(length);
            let _ = writeln!(
                svg,
                "<g transform=\"translate({LABEL_WIDTH} {y})\">\
                 <text x=\"-8\" y=\"14\" text-anchor=\"end\">{system}</text>\
                 <rect width=\"{median:.1}\" height=\"18\" fill=\"{colour}\"/>\
                 <path d=\"M{min:.1} 5v8m0 -4H{max:.1}m0 -4v8\" fill=\"none\" stroke=\"{TEXT}\"/>\
                 <text x=\"{:.1}\" y=\"14\">{}</text></g>",
                max + 6.0,
                with_commas(spread.median),
            );
        }
        svg + "</g>\n"
    }
}

/// A whole number such as `12,345`.
fn with_commas(value: f64) -> String {
    let mut digits = format!("{value:.0}");
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    digits
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Timed;
    use crate::samples::{report, round};

    #[test]
    fn bars_are_proportional_and_labelled_with_the_median() {
        let ours = [11_000.0, 12_000.0, 24_000.0].map(|rate| round(rate, 0));
        let svg = draw(&report(ours.into(), vec![round(3_000.0, 0)]));
        for expected in [
            ">Creates a second<",
            r##">pi</text><rect width="120.0" height="18" fill="#2f81f7"/><path d="M110.0 5v8m0 -4H240.0"##,
            ">12,000<",
            r#">etcd</text><rect width="30.0""#,
        ] {
            assert!(svg.contains(expected), "{expected} is missing from {svg}");
        }
        assert!(!svg.contains("Accesses") && !svg.contains("Failover"), "not measured: {svg}");
    }

    #[test]
    fn failovers_are_drawn_without_the_recoveries() {
        let timed = |system, what, ms| Timed { system, milliseconds: vec![ms], ..Timed::new(what) };
        let mut report = report(vec![round(1.0, 0)], vec![round(1.0, 0)]);
        report.versions = vec!["<vault> & co".to_owned()];
        report.timed = vec![
            timed("pi", "leader killed", 22.0),
            timed("pi", "node restarted", 777.0),
            timed("vault", "leader killed", 2_400.0),
        ];

        let svg = draw(&report);
        assert!(svg.contains(">Failover, leader killed<") && svg.contains(">22<") && svg.contains(">2,400<"));
        assert!(!svg.contains("777") && !svg.contains("frozen"), "{svg}");
        assert!(svg.contains("&lt;vault> &amp; co"), "{svg}");
    }

    #[test]
    fn the_case_with_64_clients_is_preferred_to_the_largest() {
        let subtitle = |counts: &[usize]| {
            let mut all = report(vec![], vec![]);
            all.cases.clear();
            for &clients in counts {
                let case = report(vec![], vec![]).cases.remove(0);
                all.cases.push(crate::report::Case { clients, ..case });
            }
            throughput(&all, Operation::Create, "Creates").expect("a panel").subtitle
        };
        assert_eq!(subtitle(&[1, 64, 256]), "64 clients; more is better");
        assert_eq!(subtitle(&[256, 1]), "256 clients; more is better");
    }

    #[test]
    fn thousands_are_separated() {
        let shown = [0.4, 999.0, 999.6, 123_456.0, 1_234_567.0].map(with_commas);
        assert_eq!(shown, ["0", "999", "1,000", "123,456", "1,234,567"]);
    }
}
