//! Single values: environment variables, paths, lists of endpoints.

use std::net::Ipv6Addr;

use yaml_serde::Number;

use crate::Flaw;
use crate::flaws::is_curly;

/// 2^53: up to here an `f64` represents every integer exactly.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// Checks the value of an environment variable. Docker's `--env-file`, Compose lists and some service managers keep
/// quotes and carriage returns as part of the value.
///
/// # Errors
/// The cause and the solution, without the value, which may be a secret.
pub fn variable(value: &str) -> Result<(), Flaw> {
    if value.ends_with("\r") || value.ends_with("\r\n") {
        let cause = "the value ends with a line break, probably from a file saved on Windows";
        return Err(Flaw::new(None, cause, "save the file with Unix line ends (LF)"));
    }
    if value.ends_with('\n') {
        return Err(Flaw::new(
            None,
            "the value ends with a line break",
            "remove it (in YAML, write `|-` instead of `|`)",
        ));
    }
    let mut letters = value.chars();
    if let (Some(first), Some(last)) = (letters.next(), letters.next_back())
        && ((first == last && matches!(first, '"' | '\'')) || (is_curly(first) && is_curly(last)))
    {
        return Err(Flaw::new(None, "the quotes are part of the value", "write the value without quotes"));
    }
    Ok(())
}

/// Checks the path of a file or directory. `~` and variables are not expanded here; a directory of that name would be
/// created.
///
/// # Errors
/// The cause and the correct form. A name that is meant literally is accepted after `./`.
pub fn path(value: &str) -> Result<(), Flaw> {
    variable(value)?;
    if value.trim() != value {
        return Err(Flaw::new(None, "the path begins or ends with a space", "remove the space"));
    }
    if value.starts_with("./") || value.contains("/./") {
        return Ok(());
    }
    let expanded = "write the full path, such as /var/lib/NAME";
    if value.starts_with('~') {
        let advice = format!("{expanded} (if the name begins with `~`, write ./~…)");
        return Err(Flaw::new(None, "`~` is not expanded here", advice));
    }
    let variable = value.match_indices('$').any(|(at, _)| {
        let next = value[at + 1..].chars().next();
        next.is_some_and(|next| next.is_ascii_uppercase() || matches!(next, '{' | '(' | '_'))
    });
    if variable {
        return Err(Flaw::new(None, "the variable after `$` was not replaced by its value", expanded));
    }
    Ok(())
}

/// Parses an integer as users write it in settings: `4096`, `4_096`, `0x1000`, `4096.0`. Rejects `010`, which some
/// programs read as octal.
pub fn integer(text: &str) -> Option<i128> {
    let text = text.trim();
    let digits = text.trim_start_matches(['-', '+']).starts_with(|c: char| c.is_ascii_digit());
    let number: Number = if digits { text.replace('_', "").parse().ok()? } else { return None };
    if let Some(number) = number.as_u64() {
        return Some(number.into());
    }
    if let Some(number) = number.as_i64() {
        return Some(number.into());
    }
    number.as_f64().filter(|number| number.fract() == 0.0 && number.abs() < EXACT_MAX).map(|number| number as i128)
}

/// Parses a boolean as users write it in settings.
pub fn truth(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "t" | "1" => Some(true),
        "false" | "no" | "off" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// Splits a comma-separated list. Ignores white space around items and empty items.
pub fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// Adds the missing brackets to an IPv6 address in an address or URL; `None` if nothing is missing.
///
/// `::1:2379` is ambiguous: the last group counts as the port if it can be one.
pub fn bracketed(endpoint: &str) -> Option<String> {
    let (scheme, rest) = match endpoint.split_once("://") {
        Some((scheme, rest)) => (format!("{scheme}://"), rest),
        None => (String::new(), endpoint),
    };
    let (host, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    if host.starts_with('[') || host.matches(':').count() < 2 {
        return None;
    }
    let is_address = |text: &str| text.split('%').next().is_some_and(|text| text.parse::<Ipv6Addr>().is_ok());
    match host.rsplit_once(':') {
        Some((address, port)) if is_address(address) && port.parse::<u16>().is_ok() => {
            Some(format!("{scheme}[{address}]:{port}{path}"))
        }
        _ if is_address(host) => Some(format!("{scheme}[{host}]:2379{path}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_have_no_quotes_and_no_line_break_around_them() {
        for good in ["", "a", "\"", "it's", "a \"b\"", "\"a\" b", "00123"] {
            assert_eq!(variable(good), Ok(()), "{good}");
        }
        for (bad, why) in [
            ("\"a\"", "quotes"),
            ("'a'", "quotes"),
            ("“a”", "quotes"),
            ("''", "quotes"),
            ("a\r", "Windows"),
            ("a\r\n", "Windows"),
            ("a\n", "`|-`"),
        ] {
            assert!(variable(bad).unwrap_err().to_string().contains(why), "{bad}");
        }
    }

    #[test]
    fn paths_are_written_out() {
        for good in ["", "/var/lib/etcd", "a~b", "/a/b~", "./~", "./$HOME/x", "/data/cost$5", "C$"] {
            assert_eq!(path(good), Ok(()), "{good}");
        }
        for bad in [
            "~",
            "~/etcd",
            "~etcd/data",
            "$HOME/etcd",
            "${HOME}/etcd",
            "/data/$(POD_NAME)",
            "/data-$HOSTNAME",
            "/data ",
            "'/data'",
            "/data\r",
        ] {
            assert!(path(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn numbers_and_truth_values_are_read_as_people_write_them() {
        for text in ["4096", "4_096", "0x1000", "4096.0", " 4096 ", "4.096e3", "+4096"] {
            assert_eq!(integer(text), Some(4096), "{text}");
        }
        assert_eq!(integer("18446744073709551615"), Some(u64::MAX.into()));
        assert_eq!(integer("-5"), Some(-5));
        for text in ["", "many", "1.5", "4096x", "007", ".inf", "1e300", "_1"] {
            assert_eq!(integer(text), None, "{text}");
        }
        assert_eq!(["yes", "TRUE", "0", "maybe", ""].map(truth), [Some(true), Some(true), Some(false), None, None]);
    }

    #[test]
    fn lists_ignore_what_is_not_there() {
        assert_eq!(list("a:2379, b:2379,"), ["a:2379", "b:2379"]);
        assert_eq!(list(" ,, "), [""; 0]);
    }

    #[test]
    fn brackets_are_shown_where_they_are_missing() {
        for (typed, shown) in [
            ("::1:2379", "[::1]:2379"),
            ("http://::1:2379", "http://[::1]:2379"),
            ("https://fd00::5:2379/x", "https://[fd00::5]:2379/x"),
            ("2001:db8::1", "[2001:db8::1]:2379"),
            ("fe80::1%eth0:2379", "[fe80::1%eth0]:2379"),
            ("fe80::1", "[fe80::1]:2379"),
        ] {
            assert_eq!(bracketed(typed).as_deref(), Some(shown), "{typed}");
        }
        for typed in ["[::1]:2379", "host:2379", "http://a:b:c", "http://host:1/x", "unix:///tmp/a:b:c", "ftp://host:1"]
        {
            assert_eq!(bracketed(typed), None, "{typed}");
        }
    }
}
