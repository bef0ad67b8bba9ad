//! Parsers for the values of settings.

use std::time::Duration;

use atomix::upgrade::Hold;
use atomix::{Address, MemberKind, parse_addresses};
pub use atomix_http::transactions::duration;
use bytesize::ByteSize;
use clap::builder::{PossibleValuesParser, TypedValueParser};

/// Returns the name of a member role as it is written in settings, such as `voter`.
pub fn kind_in_words(kind: MemberKind) -> &'static str {
    match kind {
        MemberKind::Voter => "voter",
        MemberKind::Learner => "learner",
        MemberKind::Reserve => "reserve",
        MemberKind::Leaving => "leaving",
    }
}

/// Returns a parser that accepts the name of one of the given member roles.
pub fn kind(kinds: &'static [MemberKind]) -> impl TypedValueParser<Value = MemberKind> {
    let names = PossibleValuesParser::new(kinds.iter().map(|kind| kind_in_words(*kind)));
    names.try_map(|name| {
        let kind = kinds.iter().copied().find(|kind| kind_in_words(*kind) == name);
        kind.ok_or("not a valid member kind")
    })
}

/// Parses a single address, such as `127.0.0.1:8701`, `[::1]:8701` or `server-1.example.org:8701`.
pub fn address(text: &str) -> Result<String, String> {
    match &parse_addresses([text]).map_err(|error| error.to_string())?[..] {
        [address] => Ok(address.to_string()),
        [] => Err("it is not an address such as 127.0.0.1:8701".into()),
        [_, ..] => Err(format!("`{text}` contains several addresses: specify only one")),
    }
}

/// Parses the listening address of the HTTP API. A URL is rejected with a hint, because that is a common
/// mistake.
pub fn http_address(text: &str) -> Result<String, String> {
    if text.contains("://") {
        let remedy = "specify an address to listen on, such as 127.0.0.1:8700";
        return Err(format!(
            "a URL isn't allowed here: {remedy}. To tell clients which URL to call, set ATOMIX_URL"
        ));
    }
    address(text)
}

/// Parses one argument of an address list, which can contain any number of addresses separated by spaces or
/// commas.
pub fn addresses(text: &str) -> Result<String, String> {
    let addresses = parse_addresses([text]).map_err(|error| error.to_string())?;
    Ok(addresses.iter().map(Address::as_str).collect::<Vec<_>>().join(","))
}

/// Parses a range of durations, such as `300ms..600ms`.
pub fn range(text: &str) -> Result<(Duration, Duration), String> {
    let (shortest, longest) =
        text.split_once("..").ok_or_else(|| format!("`{text}` is not a range such as 300ms..600ms"))?;
    let shortest = duration(shortest)?;
    let longest = duration(longest)?;
    if shortest < longest { Ok((shortest, longest)) } else { Err(format!("`{text}` is an empty range")) }
}

/// Parses a size in bytes, such as `4096`, `16MiB`, `512Mi` or `1.5 GB`.
pub fn size(text: &str) -> Result<u64, String> {
    // `ByteSize` would round `1.000` down to one byte, and saturate on overflow.
    let has_unit = text.contains(char::is_alphabetic);
    let with_unit = text.parse().ok().filter(|ByteSize(bytes)| has_unit && *bytes < u64::MAX);
    let bytes = text.trim().parse().ok().or(with_unit.map(|size| size.as_u64()));
    bytes.ok_or_else(|| format!("`{text}` is not a size such as 4096, 16MiB or 1.5GB"))
}

/// Parses a nonzero limit, as a size in bytes if `is_size` is set and as a plain number otherwise.
pub fn limit(text: &str, is_size: bool) -> Result<u64, String> {
    let no_number = |_| format!("`{text}` is not a whole number such as 1000");
    let max = if is_size { size(text)? } else { text.parse().map_err(no_number)? };
    if max == 0 { Err("a limit of zero would reject everything: set a higher limit".into()) } else { Ok(max) }
}

/// Parses an address for the etcd gateway. A URL is rejected with a hint, because etcd's own flags take URLs.
pub fn etcd_address(text: &str) -> Result<String, String> {
    if text.contains("://") {
        return Err(
            "a URL isn't allowed here: specify an address such as 127.0.0.1:2379 (with TLS, it serves HTTPS)"
                .into(),
        );
    }
    address(text)
}

/// Parses the maximum command size, and checks that it is within the supported range.
pub fn command_size(text: &str) -> Result<usize, String> {
    use atomix::resource::limits::{COMMAND_BYTES_MAX, COMMAND_BYTES_MIN};
    let bytes = usize::try_from(size(text)?).ok();
    let bytes = bytes.filter(|bytes| (COMMAND_BYTES_MIN..=COMMAND_BYTES_MAX).contains(bytes));
    bytes.ok_or_else(|| {
        format!("choose from {}MiB to {}KiB", COMMAND_BYTES_MIN >> 20, COMMAND_BYTES_MAX >> 10)
    })
}

/// Parses an upgrade hold, which is either a duration or `manual`.
pub fn hold(text: &str) -> Result<Hold, String> {
    if text.trim().eq_ignore_ascii_case("manual") {
        return Ok(Hold::UntilFinished);
    }
    duration(text).map(Hold::For).map_err(|problem| format!("{problem}; or write `manual`"))
}

/// Parses the log format, returning `true` for `json` and `false` for `text`.
pub fn is_json(text: &str) -> Result<bool, String> {
    match &*text.trim().to_ascii_lowercase() {
        "json" => Ok(true),
        "text" => Ok(false),
        _ => Err("write `text` or `json`".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_unit() {
        assert_eq!(duration("50ms"), Ok(Duration::from_millis(50)));
        assert_eq!(duration("5s"), Ok(Duration::from_secs(5)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!([duration("24h"), duration("1d")], [duration("1440m"), duration("86400s")]);
        assert_eq!(range("300 ms .. 1s"), Ok((Duration::from_millis(300), Duration::from_secs(1))));
        assert_eq!(["1h30m", "1h 30m", "0d1h29m59s1000ms"].map(duration), ["90m"; 3].map(duration));
        assert_eq!(["1.5h", "90 min", "1 hour 30 minutes"].map(duration), ["90m"; 3].map(duration));
        assert_eq!(["1.5d", "1.5 days", " 1.50d "].map(duration), ["36h"; 3].map(duration));
        assert_eq!(["0.5w", "1w 0.25d", "0.001d"].map(duration), ["84h", "174h", "86400ms"].map(duration));
        for wrong in ["-0.5d", "1.5d ago", "1.5d2h", "1.d", "1.5.5d", "1,5d", "1.5", "1.5y", "0.00000001d"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
        // The Python client sends this for its longest duration.
        assert_eq!(duration("9007199254740991ms"), Ok(Duration::from_millis((1 << 53) - 1)));
        let malformed = ["", "5", "ms", "-5s", "5s ago", "1h30", "30m1h", "1s1s", "1 2s", "1,500s"];
        let unsupported = ["5M", "5y", "500us", "99999999999999999999s", "18446744073709551615s1000ms"];
        for wrong in malformed.into_iter().chain(unsupported) {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn sizes_may_have_a_unit() {
        assert_eq!(
            ["4096", "16MiB", "2 kib", "1GB"].map(size),
            [4096, 16 << 20, 2048, 1_000_000_000].map(Ok)
        );
        assert_eq!(["1Ki", "512Mi", "2Gi"].map(size), [1 << 10, 512 << 20, 2 << 30].map(Ok));
        assert_eq!(["16M", "1.5GiB", "1TiB"].map(size), [16_000_000, 3 << 29, 1 << 40].map(Ok));
        for wrong in ["", "MiB", "1.000", "1,5GiB", "1 5GiB", "-1", "99999999999GiB"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_address_is_one_host_with_a_port() {
        for right in ["127.0.0.1:8701", "[::1]:8701", "server-1.example.org:8701", "127.0.0.1:0"] {
            assert_eq!(address(right), Ok(right.into()));
            assert_eq!(address(&format!(" {right} ")), Ok(right.into()));
        }
        for wrong in ["", "127.0.0.1", ":8701", "127.0.0.1:", "127.0.0.1:99999", "127.0.0.1:http"] {
            assert!(address(wrong).is_err_and(|why| why.contains("not an address")), "{wrong}");
        }
        assert!(address("a:1,b:1").is_err_and(|why| why.contains("several")));
    }

    #[test]
    fn a_part_of_a_list_may_be_empty() {
        for (written, expected) in [("", ""), (" a:1", "a:1"), ("a:1\nb:1", "a:1,b:1")] {
            assert_eq!(addresses(written), Ok(expected.into()));
        }
    }

    #[test]
    fn ranges_are_not_empty() {
        assert_eq!(range("300ms..1s"), Ok((Duration::from_millis(300), Duration::from_secs(1))));
        for wrong in ["300ms", "1s..300ms", "1s..1s", "300..600"] {
            assert!(range(wrong).is_err(), "{wrong}");
        }
    }
}
