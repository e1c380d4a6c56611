//! What releases after 3.5.1 added to the output of `etcdctl` and `etcdutl` is removed, so that the rest can be compared with
//! upstream's programs. Widths of tables may be as they are, or one space and two dashes.

use std::sync::LazyLock;

use regex::Regex;

/// Plain rules, in order. They change nothing in the output of 3.5.1, except the number of keys.
static RULES: LazyLock<Vec<(Regex, &'static str)>> = LazyLock::new(|| {
    [
        // the release
        (r"version: 3\.7\.X\nAPI version: 3\.7", "version: 3.5.X\nAPI version: 3.5"),
        (r"VERSION:\n\t3\.7\.X", "VERSION:\n\t3.5.X"),
        (r"API VERSION:\n\t3\.7", "API VERSION:\n\t3.5"),
        // JSON of `watch` and of `member list --hex`
        (r#","CancelReason":"[^"]*""#, ""),
        (r#","clientURLs":\[[^\]]*\](,"clientURLS")"#, "$1"),
        // flags that every command accepts
        (r"(?m)^.*--(?:auth-jwt-token|max-recv-bytes|max-request-bytes|timeout duration)\b.*\n", ""),
        // `endpoint status`: six more columns
        (
            r"(?m)^(\S+, [0-9a-f]+, \S+), [^,]*, (SIZE), SIZE, \d+%, SIZE, (\w+, \w+), \d+, \d+, \d+, (.*), [^,]*, \w+$",
            "$1, $2, $3, N, N, N, $4",
        ),
        (r"\| STORAGE VERSION (\| DB SIZE) \| IN USE \| PERCENTAGE NOT IN USE \| QUOTA \|", "$1 |"),
        (r"(\| ERRORS) \| DOWNGRADE TARGET VERSION \| DOWNGRADE ENABLED \|", "$1 |"),
        (r"(?m)^((?:\+--){10})(?:\+--){6}\+$", "$1+"),
        (
            r"(?m)^(\| \S+ \| [0-9a-f]+ \| \S+ \|) (?:\S+ )?\| (SIZE \|) SIZE \| \d+% \| SIZE \|(.*) (?:\S+ )?\| \w+ \|$",
            "$1 $2$3",
        ),
        (r#""(?:StorageVersion|DBSizeInUse|DBSizeQuota|DowngradeTargetVersion|DowngradeEnabled)" : .*\n"#, ""),
        (r#","storageVersion":"[^"]*"|,"dbSizeQuota":\d+|,"downgradeInfo":\{[^}]*\}"#, ""),
        // `endpoint hashkv`: one more
        (r"(?m)^((?:http://)?\$EP, \d+), \d+$", "$1"),
        (r"\| HASH \| HASH REVISION \|", "| HASH |"),
        (r"(?m)^((?:\+--){2})\+--\+$", "$1+"),
        (r"(?m)^(\| (?:http://)?\$EP \| \d+ \|) \d+ \|$", "$1"),
        (r#""HashRevision" : \d+\n"#, ""),
        (r#","hash_revision":\d+"#, ""),
        // `snapshot status`: one more, and only keys that exist are counted
        (r"(?m)^((?:HASH|[0-9a-f]{1,8}), \d+), \d+, (SIZE|[\d.]+ [kM]?B)(?:, )?$", "$1, KEYS, $2"),
        (r"(\| TOTAL SIZE \|) +VERSION +\|", "$1"),
        (r"(?m)^((?:\+-+){4})\+-+\+$", "$1+"),
        (
            r"(?m)^(\| +(?:HASH|[0-9a-f]{1,8}) \| +\d+ \|) +\d+ (\| +(?:SIZE|[\d.]+ [kM]?B) \|)(?: +\|)?$",
            "$1 KEYS $2",
        ),
        (r#""Keys" : \d+"#, "\"Keys\" : KEYS"),
        (r#""Version" : \n"#, ""),
        (r#""totalKey":\d+"#, "\"totalKey\":KEYS"),
        (r#"("totalSize":(?:SIZE|\d+)),"version":"""#, "$1"),
    ]
    .map(|(rule, to)| (Regex::new(rule).expect("a valid rule"), to))
    .into()
});

/// The text without what later releases added.
pub(super) fn removed(text: &str) -> String {
    RULES.iter().fold(text.to_owned(), |text, (rule, to)| rule.replace_all(&text, *to).into_owned())
}

#[cfg(test)]
mod tests {
    use super::removed;

    #[test]
    fn later_columns_are_removed_and_others_stay() {
        for (later, before) in [
            (
                "$EP, 8e9e, 3.5.X, , SIZE, SIZE, 16%, SIZE, true, false, 2, 4, 4, , , false\n",
                "$EP, 8e9e, 3.5.X, SIZE, true, false, N, N, N, \n",
            ),
            (
                "| $EP | 8e9e | 3.5.X | 3.7.0 | SIZE | SIZE | 16% | SIZE | true | false | N | N | N | | | false |\n",
                "| $EP | 8e9e | 3.5.X | SIZE | true | false | N | N | N | |\n",
            ),
            ("$EP, 1084519789, 1\n", "$EP, 1084519789\n"),
            ("HASH, 7, 3, SIZE, \n", "HASH, 7, KEYS, SIZE\n"),
            (
                "| 47689eed |       32 |         19 |      25 kB |         |\n",
                "| 47689eed |       32 | KEYS |      25 kB |\n",
            ),
            ("{\"totalKey\":3,\"totalSize\":SIZE,\"version\":\"\"}\n", "{\"totalKey\":KEYS,\"totalSize\":SIZE}\n"),
        ] {
            assert_eq!(removed(later), before);
            assert_eq!(removed(before), before);
        }
    }
}
