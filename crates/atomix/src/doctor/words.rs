//! Formatting of durations, counts and paths for the messages of findings.

use std::time::Duration;

use atomix_protocol::text::shell_word;

/// Formats a duration in the largest unit that fits into it at least twice, rounding down.
pub(super) fn time(time: Duration) -> String {
    match time.as_secs() {
        0..2 => format!("{} ms", time.as_millis()),
        seconds @ 2..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Formats a number followed by `noun`, adding an `s` for the plural.
pub(super) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Quotes a path as a single shell argument, because operators paste the suggested commands into a shell.
pub(super) fn argument(path: &str) -> String {
    if path.contains(char::is_control) {
        // Findings can't contain control characters, so use `$'..'` quoting, in which the shell decodes
        // escape sequences.
        return format!("$'{}'", path.as_bytes().escape_ascii());
    }
    shell_word(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_their_largest_unit() {
        let times = [400, 2_900, 130_000, 9_000_000, 260_000_000].map(Duration::from_millis);
        assert_eq!(times.map(time), ["400 ms", "2 s", "2 min", "2 h", "3 days"]);
    }

    #[test]
    fn a_path_stays_one_word_of_a_shell() {
        assert_eq!(argument("/jobs/night-1"), "/jobs/night-1");
        assert_eq!(argument("/a b;$(c)'d"), r"'/a b;$(c)'\''d'");
        assert_eq!(argument("/a\n'\x1b"), r"$'/a\n\'\x1b'");
    }
}
