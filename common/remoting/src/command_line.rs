//! The command lines of RocketMQ's servers, which Commons CLI parses. It accepts a long option with one dash or
//! abbreviated, removes quotes around a value, and uses the first of repeated options.

use crate::environment::without_main_class;
use runtime::output::{self, Priority};
use std::ffi::{OsStr, OsString};

/// An option of a RocketMQ server.
#[derive(Clone, Copy, Debug)]
pub struct ServerOption {
    /// Empty for an option of the start script, which cannot be abbreviated.
    short: &'static str,
    long: &'static str,
    has_value: bool,
}

const fn option(short: &'static str, long: &'static str, has_value: bool) -> ServerOption {
    ServerOption { short, long, has_value }
}

/// The options of every server.
const COMMON: &[ServerOption] = &[option("h", "help", false), option("n", "namesrvAddr", true)];
/// The options of the servers that read a properties file.
pub const PROPERTIES: &[ServerOption] = &[
    option("c", "configFile", true),
    option("p", "printConfigItem", false),
    option("m", "printImportantConfig", false),
];
/// The options of the proxy, which the broker's script passes on.
pub const PROXY: &[ServerOption] = &[
    option("pm", "proxyMode", true),
    option("pc", "proxyConfigPath", true),
    option("bc", "brokerConfigPath", true),
];
/// The option of the broker's script.
pub const BROKER_SCRIPT: &[ServerOption] = &[option("", "enable-proxy", false)];

/// Rewrites RocketMQ's options to their long form, and drops repeated ones with a warning. Other words are left to the
/// program's parser.
pub fn normalize(
    program: &str,
    arguments: impl IntoIterator<Item = OsString>,
    options: &[&[ServerOption]],
) -> Vec<OsString> {
    let options = [COMMON, &options.concat()].concat();
    let (mut words, mut seen) = (Vec::new(), Vec::new());
    let mut arguments = without_main_class(arguments).peekable();
    while let Some(word) = arguments.next_if(|word| word != "--") {
        let Some((option, attached)) = word.to_str().and_then(|word| find(&options, word)) else {
            words.push(word);
            continue;
        };
        let is_value = |next: &OsString| option.has_value && !next.as_encoded_bytes().starts_with(b"-");
        let value = attached.map(OsString::from).or_else(|| arguments.next_if(is_value));
        if seen.contains(&option.long) {
            let value = value.filter(|_value| attached.is_none()).unwrap_or_default();
            let repeated = format!("{} {}", word.display(), value.display());
            let repeated = repeated.trim_end();
            let text = format!("{program}: warning: ignoring the repeated {repeated}, as RocketMQ does\n");
            output::log(Priority::Warning, &text);
            continue;
        }
        seen.push(option.long);
        let mut long = OsString::from(format!("--{}", option.long));
        if let Some(value) = value {
            long.push("=");
            long.push(unquoted(&value));
        }
        words.push(long);
    }
    words.extend(arguments);
    words
}

/// Returns the option that a word names, and the value within that word.
fn find<'a>(options: &[ServerOption], word: &'a str) -> Option<(ServerOption, Option<&'a str>)> {
    let text = word.strip_prefix('-')?;
    let long = text.strip_prefix('-');
    let whole = long.unwrap_or(text);
    let (name, value) = whole
        .split_once('=')
        .map_or((whole, None), |(name, value)| (name, Some(value)));
    let only = |matches: &dyn Fn(&ServerOption) -> bool| {
        let mut found = options.iter().filter(|option| !name.is_empty() && matches(option));
        found.next().copied().filter(|_first| found.next().is_none())
    };
    let named = only(&|option| option.long == name || (long.is_none() && option.short == name))
        .or_else(|| only(&|option| !option.short.is_empty() && option.long.starts_with(name)));
    match named {
        // `-h` prints a shorter help than `--help`.
        Some(_help) if word == "-h" => None,
        Some(option) => Some((option, value)),
        None => only(&|option| option.has_value && option.short.len() == 1 && text.starts_with(option.short))
            .map(|option| (option, Some(&text[1..]))),
    }
}

/// Removes quotes that no shell has removed, unless there are more inside them.
#[must_use]
pub fn unquoted(value: &OsStr) -> &OsStr {
    let inner = value
        .to_str()
        .and_then(|text| text.strip_prefix('"')?.strip_suffix('"'));
    inner.filter(|inner| !inner.contains('"')).map_or(value, OsStr::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalized(line: &str) -> String {
        let words = line.split(' ').map(OsString::from);
        let words = normalize("mqtest", words, &[PROPERTIES, PROXY, BROKER_SCRIPT]);
        words.join(OsStr::new(" ")).into_string().unwrap()
    }

    #[test]
    fn every_spelling_of_an_option_is_found_and_the_first_wins() {
        for line in [
            "-n a:1",
            "-n=a:1",
            "-na:1",
            "-n \"a:1\"",
            "-namesrvAddr a:1",
            "-namesrvAddr=a:1",
            "--namesrv a:1",
            "--n a:1",
            "-n a:1 --namesrvAddr b:2 -nc:3 -n",
        ] {
            assert_eq!(normalized(line), "--namesrvAddr=a:1", "{line}");
        }
        assert_eq!(
            normalized("-cconf/a=b -p start -p -pm local --enable-proxy --enable-proxy"),
            "--configFile=conf/a=b --printConfigItem start --proxyMode=local --enable-proxy"
        );
    }

    #[test]
    fn other_words_are_left_to_the_parser() {
        for line in ["--check --config-reference -h -x - --print --enable -= é", "-- -n a"] {
            assert_eq!(normalized(line), line);
        }
        assert_eq!(normalized("-n -c f"), "--namesrvAddr --configFile=f");
    }
}
