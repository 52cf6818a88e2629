//! Draws the throughput and latency tables as SVG.
//!
//! The background is transparent and all colors are mid-tones, so that one file is readable on light and dark pages.

use super::Broker;
use super::table::{Metric, Results, Spread, Table, format_value};

const GRAY: &str = "#78818c";
const WIDTH: f64 = 720.0;
const LINE_HEIGHT: f64 = 16.0;
const BAR_MAX: f64 = 230.0;
const LATENCY_HEIGHT: f64 = 300.0;
/// The edges of the latency plot.
const LEFT: f64 = 56.0;
const RIGHT: f64 = 620.0;
const TOP: f64 = 40.0;
const BOTTOM: f64 = 272.0;

/// A panel of bars for each workload. Their rates differ a hundredfold, so each panel has its own scale.
pub(super) fn throughput(results: &Results) -> Option<String> {
    let (metrics, brokers) = (results.metrics(Table::Throughput), results.brokers(Table::Throughput));
    let title = format!("In {}; each workload has its own scale", metrics.first()?.unit);
    let (panels_per_column, panel_height) = (metrics.len().div_ceil(2), (brokers.len() + 2) as f64 * LINE_HEIGHT);
    let mut shapes = String::new();
    for (index, metric) in metrics.iter().enumerate() {
        let x = (index / panels_per_column) as f64 * WIDTH / 2.0 + 4.0;
        let y = (index % panels_per_column) as f64 * panel_height + 44.0;
        shapes += &panel(results, metric, (x, y));
    }
    Some(document(
        &title,
        panels_per_column as f64 * panel_height + 24.0,
        &shapes,
    ))
}

fn panel(results: &Results, metric: &Metric, (x, y): (f64, f64)) -> String {
    let brokers = results.brokers(Table::Throughput).into_iter();
    let bars = brokers.filter_map(|broker| Some((broker, results.spread(metric, broker)?)));
    let bars: Vec<(Broker, Spread)> = bars.collect();
    let highest = bars.iter().map(|bar| bar.1.max).fold(f64::MIN_POSITIVE, f64::max);
    let start = x + 56.0;
    let end_of = |value: f64| start + value / highest * BAR_MAX;
    let mut shapes = text((x, y), &metric.label, r#"font-weight="bold""#);
    for ((broker, spread), number) in bars.into_iter().zip(1..) {
        let y = y + f64::from(number) * LINE_HEIGHT + 2.0;
        let middle = y - 4.0;
        shapes += &text((x, y), broker.title(), "");
        shapes += &line(&[(start, middle), (end_of(spread.median), middle)], color(broker), 12.0);
        shapes += &line(&[(end_of(spread.min), middle), (end_of(spread.max), middle)], GRAY, 2.0);
        shapes += &text((end_of(spread.max) + 6.0, y), &format_value(Some(spread.median)), "");
    }
    shapes
}

/// A line for each broker over the percentiles, on a logarithmic scale.
pub(super) fn latency(results: &Results, title: &str) -> Option<String> {
    let (metrics, brokers) = (results.metrics(Table::Latency), results.brokers(Table::Latency));
    let spreads_of = |broker| metrics.iter().filter_map(move |metric| results.spread(metric, broker));
    let spreads = || brokers.iter().copied().flat_map(spreads_of);
    let lowest = spreads()
        .map(|spread| spread.min)
        .reduce(f64::min)?
        .max(0.001)
        .log10()
        .floor();
    let highest = spreads().map(|spread| spread.max).reduce(f64::max)?.log10().ceil();
    let decades = (highest - lowest).max(1.0);
    let y_of = |value: f64| BOTTOM - (value.log10() - lowest).max(0.0) / decades * (BOTTOM - TOP);
    let x_of = |index: usize| LEFT + (index as f64 + 0.5) / metrics.len() as f64 * (RIGHT - LEFT);
    let mut shapes = String::new();
    for decade in (0..).map(f64::from).take_while(|decade| *decade <= decades) {
        // Rounding hides the error of the power, which would print as 0.010000000000000002.
        let value = (10_f64.powf(lowest + decade) * 1000.0).round() / 1000.0;
        shapes += &line(&[(LEFT, y_of(value)), (RIGHT, y_of(value))], GRAY, 0.4);
        shapes += &text(
            (LEFT - 6.0, y_of(value) + 4.0),
            &value.to_string(),
            r#"text-anchor="end""#,
        );
    }
    for (index, metric) in metrics.iter().enumerate() {
        shapes += &text((x_of(index), BOTTOM + 18.0), &metric.label, r#"text-anchor="middle""#);
    }
    for (&broker, number) in brokers.iter().zip(0..) {
        let mut points = Vec::new();
        for (index, spread) in spreads_of(broker).enumerate() {
            // The brokers are shifted slightly, so that their ranges do not cover each other.
            let x = x_of(index) + f64::from(number) * 4.0 - 6.0;
            shapes += &line(&[(x, y_of(spread.min)), (x, y_of(spread.max))], color(broker), 1.5);
            points.push((x, y_of(spread.median)));
        }
        let y = TOP + f64::from(number) * 20.0;
        shapes += &line(&points, color(broker), 2.5);
        shapes += &line(&[(RIGHT + 14.0, y), (RIGHT + 32.0, y)], color(broker), 4.0);
        shapes += &text((RIGHT + 38.0, y + 4.0), broker.title(), "");
    }
    Some(document(
        &format!("{title}, in ms; lower is better"),
        LATENCY_HEIGHT,
        &shapes,
    ))
}

fn color(broker: Broker) -> &'static str {
    match broker {
        Broker::Ringmq => "#e8690c",
        Broker::Apache => "#3b8ad9",
        Broker::Kafka => "#b07fd8",
        Broker::Nats => "#2aa889",
    }
}

fn document(title: &str, height: f64, shapes: &str) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" viewBox=\"0 0 {WIDTH} {height}\" \
         font-family=\"sans-serif\" font-size=\"12\" fill=\"{GRAY}\" role=\"img\">\n<title>{title}</title>\n{}{shapes}</svg>\n",
        text(
            (4.0, 16.0),
            &format!("{title}. Thin lines show the range of the rounds."),
            ""
        ),
    )
}

/// No text of the charts has a character that XML would need to escape.
fn text((x, y): (f64, f64), content: &str, attributes: &str) -> String {
    let attributes = format!(r#"x="{x:.0}" y="{y:.0}" {attributes}"#);
    format!("<text {}>{content}</text>\n", attributes.trim_end())
}

fn line(points: &[(f64, f64)], color: &str, width: f64) -> String {
    let points: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
    let path = points.join(" L");
    format!("<path d=\"M{path}\" fill=\"none\" stroke=\"{color}\" stroke-width=\"{width}\"/>\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_charts_are_valid_xml_with_finite_coordinates() {
        let mut results = Results::default();
        assert_eq!((throughput(&results), latency(&results, "Latency")), (None, None));
        for (table, value) in [(Table::Throughput, 0.0), (Table::Latency, 1.0)] {
            results.add(Metric::new(table, "p50", "ms"), Broker::Nats, Some(value));
        }
        for chart in [throughput(&results).unwrap(), latency(&results, "Latency").unwrap()] {
            roxmltree::Document::parse(&chart).unwrap();
            assert!(
                chart.contains("NATS") && !chart.contains("NaN") && !chart.contains("inf"),
                "{chart}"
            );
        }
    }
}
