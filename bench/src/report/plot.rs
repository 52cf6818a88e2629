//! Renders line charts as SVG, so that the report needs no script.

use std::fmt::Write;
use std::iter::successors;

const WIDTH: f64 = 1120.0;
const HEIGHT: f64 = 380.0;
const LEFT: f64 = 74.0;
const RIGHT: f64 = 20.0;
const TOP: f64 = 14.0;
const BOTTOM: f64 = 46.0;
/// A chart with more points than this has no hover markers, because they would overlap.
const MARKS_MAX: usize = 1500;

/// How values map to positions on an axis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    /// Linear, starting at 0.
    Linear,
    Log,
    /// Values are 1 / (1 - quantile), on a logarithmic scale, and labelled as percentiles.
    Percentile,
}

#[derive(Clone, Debug)]
pub struct Axis {
    label: &'static str,
    scale: Scale,
}

impl Axis {
    #[must_use]
    pub fn new(label: &'static str, scale: Scale) -> Axis {
        Axis { label, scale }
    }
}

/// How a line is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stroke {
    Solid,
    Dashed,
    Dotted,
}

/// One data series of a chart.
#[derive(Clone, Debug)]
pub struct Line {
    name: String,
    colour: usize,
    stroke: Stroke,
    /// Points in ascending order of x.
    pub points: Vec<(f64, f64)>,
}

impl Line {
    #[must_use]
    pub fn new(name: &str, colour: usize, stroke: Stroke, points: Vec<(f64, f64)>) -> Line {
        Line {
            name: name.to_owned(),
            colour,
            stroke,
            points,
        }
    }
}

/// A chart: all lines share both axes.
#[derive(Clone, Debug)]
pub struct Chart {
    pub title: String,
    pub caption: String,
    pub x: Axis,
    pub y: Axis,
    pub lines: Vec<Line>,
}

/// A scale and its range.
struct Span {
    scale: Scale,
    low: f64,
    high: f64,
}

impl Span {
    fn of(scale: Scale, values: impl Iterator<Item = f64>) -> Span {
        let (mut low, mut high) = (f64::INFINITY, f64::NEG_INFINITY);
        for value in values.filter(|value| value.is_finite()) {
            (low, high) = (low.min(value), high.max(value));
        }
        if low > high {
            (low, high) = (0.0, 1.0);
        }
        let (low, high) = match scale {
            // Leave a margin, so that a flat line is not drawn on the border.
            Scale::Linear => (0.0, if high > 0.0 { high * 1.05 } else { 1.0 }),
            Scale::Log => {
                let low = 10_f64.powf(low.max(1e-3).log10().floor());
                let high = 10_f64.powf(high.max(1e-3).log10().ceil());
                (low, if high > low { high } else { low * 10.0 })
            }
            Scale::Percentile => (1.0, high.max(100.0)),
        };
        Span { scale, low, high }
    }

    /// Returns the position of a value on the axis, from 0 to 1.
    fn position(&self, value: f64) -> f64 {
        let share = match self.scale {
            Scale::Linear => (value - self.low) / (self.high - self.low),
            Scale::Log | Scale::Percentile => (value.max(self.low) / self.low).log10() / (self.high / self.low).log10(),
        };
        share.clamp(0.0, 1.0)
    }

    fn ticks(&self) -> Vec<(f64, String)> {
        match self.scale {
            Scale::Linear => self.linear_ticks(),
            Scale::Log => self.powers().map(|value| (value, short(value))).collect(),
            Scale::Percentile => self.powers().map(|value| (value, percentile(value))).collect(),
        }
    }

    fn powers(&self) -> impl Iterator<Item = f64> {
        successors(Some(self.low), |value| Some(value * 10.0)).take_while(|value| *value <= self.high * 1.0001)
    }

    /// Returns about five ticks, spaced by 1, 2 or 5 times a power of ten.
    fn linear_ticks(&self) -> Vec<(f64, String)> {
        let raw = self.high / 5.0;
        let power = 10_f64.powf(raw.log10().floor());
        let step = [1.0, 2.0, 5.0, 10.0]
            .map(|factor| factor * power)
            .into_iter()
            .find(|step| *step >= raw)
            .unwrap_or(raw);
        let mut ticks = Vec::new();
        let mut value = 0.0;
        while value <= self.high * 1.0001 {
            ticks.push((value, short(value)));
            value += step;
        }
        ticks
    }
}

/// Formats 1 / (1 - quantile) as a percentile: 1 is the 0th, 100 the 99th and 1000 the 99.9th.
fn percentile(inverse: f64) -> String {
    let percent = 100.0 - 100.0 / inverse;
    let text = format!("{percent:.7}");
    format!("{}%", text.trim_end_matches('0').trim_end_matches('.'))
}

/// Formats a number compactly: 0.05, 25k, 1M.
fn short(value: f64) -> String {
    let (value, unit) = if value >= 1e6 {
        (value / 1e6, "M")
    } else if value >= 1e4 {
        (value / 1e3, "k")
    } else {
        (value, "")
    };
    let text = format!("{value:.3}");
    format!("{}{unit}", text.trim_end_matches('0').trim_end_matches('.'))
}

impl Chart {
    /// Renders the chart with its title and caption.
    #[must_use]
    pub fn figure(&self) -> String {
        format!(
            "<figure><h3>{}</h3>{}<figcaption>{}</figcaption></figure>",
            escape(&self.title),
            self.svg(),
            escape(&self.caption)
        )
    }

    fn svg(&self) -> String {
        let points = || self.lines.iter().flat_map(|line| line.points.iter());
        let x_span = Span::of(self.x.scale, points().map(|(x, _y)| *x));
        let y_span = Span::of(self.y.scale, points().map(|(_x, y)| *y));
        let mut svg = format!(
            "<svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" aria-label=\"{}\">",
            escape(&self.title)
        );
        self.draw_axes(&mut svg, &x_span, &y_span);
        let marks = points().count() <= MARKS_MAX;
        for line in &self.lines {
            draw_line(&mut svg, line, &x_span, &y_span, marks);
        }
        svg.push_str("</svg>");
        svg
    }

    fn draw_axes(&self, svg: &mut String, x_span: &Span, y_span: &Span) {
        let (right, bottom) = (WIDTH - RIGHT, HEIGHT - BOTTOM);
        // Writing to a string cannot fail.
        for (value, text) in y_span.ticks() {
            let y = y_of(y_span.position(value));
            let _tick = write!(
                svg,
                "<line class=\"grid\" x1=\"{LEFT}\" x2=\"{right}\" y1=\"{y:.1}\" y2=\"{y:.1}\"/>\
                 <text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{text}</text>",
                LEFT - 8.0,
                y + 4.0
            );
        }
        for (value, text) in x_span.ticks() {
            let x = x_of(x_span.position(value));
            let _tick = write!(
                svg,
                "<line class=\"grid\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{TOP}\" y2=\"{bottom}\"/>\
                 <text x=\"{x:.1}\" y=\"{}\" text-anchor=\"middle\">{text}</text>",
                bottom + 18.0
            );
        }
        let _axes = write!(
            svg,
            "<line class=\"axis\" x1=\"{LEFT}\" x2=\"{right}\" y1=\"{bottom}\" y2=\"{bottom}\"/>\
             <text x=\"{right}\" y=\"{}\" text-anchor=\"end\">{}</text>\
             <text x=\"14\" y=\"{:.1}\" text-anchor=\"middle\" transform=\"rotate(-90 14 {:.1})\">{}</text>",
            HEIGHT - 8.0,
            self.x.label,
            f64::midpoint(TOP, bottom),
            f64::midpoint(TOP, bottom),
            self.y.label,
        );
    }
}

fn x_of(share: f64) -> f64 {
    LEFT + share * (WIDTH - LEFT - RIGHT)
}

fn y_of(share: f64) -> f64 {
    HEIGHT - BOTTOM - share * (HEIGHT - TOP - BOTTOM)
}

fn draw_line(svg: &mut String, line: &Line, x_span: &Span, y_span: &Span, marks: bool) {
    let dash = match line.stroke {
        Stroke::Solid => "",
        Stroke::Dashed => " dash",
        Stroke::Dotted => " dots",
    };
    let mut path = String::new();
    let mut hits = String::new();
    for (position, (x, y)) in line.points.iter().enumerate() {
        let (left, top) = (x_of(x_span.position(*x)), y_of(y_span.position(*y)));
        let letter = if position == 0 { 'M' } else { 'L' };
        let _step = write!(path, "{letter}{left:.1} {top:.1}");
        if marks {
            let at = match x_span.scale {
                Scale::Percentile => percentile(*x),
                Scale::Linear | Scale::Log => short(*x),
            };
            let _mark = write!(
                hits,
                "<circle class=\"hit k{}\" cx=\"{left:.1}\" cy=\"{top:.1}\" r=\"6\"><title>{}: {} at {at}</title></circle>",
                line.colour,
                escape(&line.name),
                short(*y),
            );
        }
    }
    let _line = write!(
        svg,
        "<path class=\"k{}{dash}\" d=\"{path}\"><title>{}</title></path>{hits}",
        line.colour,
        escape(&line.name)
    );
}

/// Escapes text for use in HTML.
#[must_use]
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_evenly_spaced_by_their_nines() {
        let span = Span::of(Scale::Percentile, [1.0, 10_000.0].into_iter());
        let labels: Vec<String> = span.ticks().into_iter().map(|(_value, text)| text).collect();
        assert_eq!(labels, ["0%", "90%", "99%", "99.9%", "99.99%"]);
        assert!((span.position(100.0) - 0.5).abs() < 1e-9);
    }

    #[test]
    fn axes_hold_every_value_and_have_round_ticks() {
        let span = Span::of(Scale::Linear, [3.0, 87_000.0].into_iter());
        let labels: Vec<String> = span.ticks().into_iter().map(|(_value, text)| text).collect();
        assert_eq!(labels, ["0", "20k", "40k", "60k", "80k"]);
        let span = Span::of(Scale::Log, [0.07, 400.0].into_iter());
        assert_eq!((span.low, span.high), (0.01, 1000.0));
        assert!(span.position(0.07) > 0.0 && span.position(400.0) < 1.0);
    }

    #[test]
    fn lines_of_one_chart_share_its_axes() {
        let chart = Chart {
            title: "T".to_owned(),
            caption: String::new(),
            x: Axis::new("x", Scale::Linear),
            y: Axis::new("y", Scale::Linear),
            lines: vec![
                Line::new("low", 0, Stroke::Solid, vec![(0.0, 0.0), (10.0, 5.0)]),
                Line::new("high", 1, Stroke::Dashed, vec![(0.0, 0.0), (20.0, 10.0)]),
            ],
        };
        let svg = chart.svg();
        // An axis has a margin beyond the highest value.
        let half = 0.5 / 1.05;
        let end = format!("L{:.1} {:.1}", x_of(half), y_of(half));
        assert!(
            svg.contains(&end),
            "the shorter line must end at half the values of the longer one:\n{svg}"
        );
    }

    #[test]
    fn an_empty_chart_still_has_ticks() {
        let span = Span::of(Scale::Log, std::iter::empty());
        assert!(span.ticks().len() >= 2);
    }
}
