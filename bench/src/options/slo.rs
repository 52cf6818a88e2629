//! Service level objectives: parses `--slo` and checks whether a run meets it.
//!
//! ```text
//! p99<5ms   p99.9<20ms   max<1s   rate>50000   errors<1
//! ```
//!
//! A percentile refers to the run's primary latency. For sends, this is from the scheduled send time to the response.

use std::fmt;
use std::str::FromStr;

/// The quantity that an objective limits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Metric {
    /// This percentile of the latency, 0 to 100; 100 is the maximum.
    Percentile(f64),
    /// Messages per second.
    Rate,
    /// Requests that did not end with `SEND_OK`.
    Errors,
}

/// One objective.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Slo {
    pub metric: Metric,
    /// Whether the value must be below the bound, rather than above it.
    pub below: bool,
    /// The threshold, in milliseconds, messages per second or requests, depending on the metric.
    pub bound: f64,
}

impl Slo {
    /// Whether `value` meets the objective. NaN, which means "not measured", never does.
    #[must_use]
    pub fn is_met_by(&self, value: f64) -> bool {
        if self.below {
            value < self.bound
        } else {
            value > self.bound
        }
    }
}

impl FromStr for Slo {
    type Err = String;

    fn from_str(text: &str) -> Result<Slo, String> {
        let wrong =
            || format!("invalid objective {text}; write, for example, 'p99<5ms', 'max<1s', 'rate>50000' or 'errors<1'");
        let at = text.find(['<', '>']).ok_or_else(wrong)?;
        let (name, rest) = text.split_at(at);
        let below = rest.starts_with('<');
        let bound = rest.get(1..).ok_or_else(wrong)?.trim();
        let metric = match name.trim() {
            "rate" => Metric::Rate,
            "errors" => Metric::Errors,
            "max" => Metric::Percentile(100.0),
            percentile => {
                let number = percentile.strip_prefix('p').ok_or_else(wrong)?;
                let number: f64 = number.parse().map_err(|_error| wrong())?;
                if !(0.0..=100.0).contains(&number) {
                    return Err(wrong());
                }
                Metric::Percentile(number)
            }
        };
        let bound = match metric {
            Metric::Percentile(_) => milliseconds(bound).ok_or_else(wrong)?,
            Metric::Rate | Metric::Errors => bound.parse().map_err(|_error| wrong())?,
        };
        Ok(Slo { metric, below, bound })
    }
}

/// Converts a duration such as `5ms`, `250us` or `1.5s` to milliseconds.
fn milliseconds(text: &str) -> Option<f64> {
    let (number, factor) = if let Some(number) = text.strip_suffix("ms") {
        (number, 1.0)
    } else if let Some(number) = text.strip_suffix("us") {
        (number, 0.001)
    } else {
        (text.strip_suffix('s')?, 1000.0)
    };
    number.trim().parse::<f64>().ok().map(|number| number * factor)
}

impl fmt::Display for Slo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.below { '<' } else { '>' };
        match self.metric {
            Metric::Percentile(100.0) => write!(f, "max{sign}{}ms", self.bound),
            Metric::Percentile(number) => write!(f, "p{number}{sign}{}ms", self.bound),
            Metric::Rate => write!(f, "rate{sign}{}", self.bound),
            Metric::Errors => write!(f, "errors{sign}{}", self.bound),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objectives_are_read_with_their_units() {
        for (text, shown) in [
            ("p99<5ms", "p99<5ms"),
            ("p99.9 < 250us", "p99.9<0.25ms"),
            ("max<1.5s", "max<1500ms"),
            ("rate>50000", "rate>50000"),
            ("errors<1", "errors<1"),
        ] {
            assert_eq!(text.parse::<Slo>().unwrap().to_string(), shown);
        }
        for text in ["p99", "p99<5", "p101<5ms", "q<1ms", "rate>x", "p99<"] {
            assert!(text.parse::<Slo>().is_err(), "{text} was accepted");
        }
    }

    #[test]
    fn a_bound_is_strict_and_never_met_by_nan() {
        let slo: Slo = "p99<5ms".parse().unwrap();
        assert!(slo.is_met_by(4.9) && !slo.is_met_by(5.0) && !slo.is_met_by(f64::NAN));
        let slo: Slo = "rate>10".parse().unwrap();
        assert!(slo.is_met_by(11.0) && !slo.is_met_by(10.0) && !slo.is_met_by(f64::NAN));
    }
}
