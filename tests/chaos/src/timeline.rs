//! Plots each region's rate of acknowledged changes over time, with the injected faults.

use std::fmt::Write as _;

use crate::record::Records;

/// Width of the picture, and height of a region's part, in pixels.
const WIDTH: f64 = 1_400.0;
const HEIGHT: f64 = 120.0;
/// Number of time buckets.
const MOMENTS: usize = 700;

/// Renders the plot as SVG. A fault's description must start with its region.
#[must_use]
pub fn svg(records: &Records, regions: &[String]) -> String {
    let end_us = records.calls.iter().map(|call| call.returned_us).max().unwrap_or(0).max(1);
    let x = |at_us: u64| at_us as f64 / end_us as f64 * WIDTH;
    let height = HEIGHT * regions.len() as f64 + 20.0;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" font-family=\"sans-serif\" \
         font-size=\"9\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    );
    // Labels are drawn last, so they are on top.
    let mut labels = String::new();
    for (number, region) in (0_u8..).zip(regions) {
        let bottom = HEIGHT * f64::from(number + 1);
        for (at, fault) in records.faults.iter().filter(|fault| fault.what.starts_with(region)).enumerate() {
            let (from, to) = (x(fault.from_us), x(fault.to_us));
            let (width, top, text) =
                ((to - from).max(1.0), bottom - HEIGHT, bottom - HEIGHT + 22.0 + (at % 4) as f64 * 10.0);
            let _ = writeln!(
                svg,
                "<rect x=\"{from:.1}\" y=\"{top}\" width=\"{width:.1}\" height=\"{HEIGHT}\" fill=\"#f4c7c3\">\
                 <title>{}</title></rect>",
                escape(&fault.what)
            );
            let _ = writeln!(
                labels,
                "<text x=\"{from:.1}\" y=\"{text}\" fill=\"#a52714\">{}</text>",
                fault.fault
            );
        }
        let mut moments = vec![0_u32; MOMENTS];
        for at_us in records.acknowledged_us(number) {
            moments[(at_us as usize * MOMENTS / end_us as usize).min(MOMENTS - 1)] += 1;
        }
        let most = f64::from(moments.iter().copied().max().unwrap_or(0).max(1));
        let mut line = format!("0,{bottom}");
        for (at, changes) in moments.iter().enumerate() {
            let y = bottom - f64::from(*changes) / most * (HEIGHT - 25.0);
            let _ = write!(line, " {:.1},{y:.1}", at as f64 * WIDTH / MOMENTS as f64);
        }
        let per_s = most * MOMENTS as f64 / (end_us as f64 / 1e6);
        let _ = writeln!(
            svg,
            "<polyline points=\"{line}\" fill=\"none\" stroke=\"#1a73e8\"/><text x=\"4\" y=\"{}\" font-size=\"12\">\
             {region}: changes acknowledged, up to {per_s:.0} a second</text>",
            bottom - HEIGHT + 12.0
        );
    }
    let _ = writeln!(
        svg,
        "{labels}<text x=\"4\" y=\"{}\">0 to {:.0} s</text>\n</svg>",
        height - 6.0,
        end_us as f64 / 1e6
    );
    svg
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
