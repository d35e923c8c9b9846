//! Tests crontabs with generated input.

#[path = "../../../../../lock-core/tests/support/generated/mod.rs"]
mod generated;

use proptest::sample::select;

use self::generated::{Seeds, properties, texts::damaged};
use super::tests::read_with;

properties!(no_crontab_causes_a_panic);

const CRONTABS: &[&str] = &[
    "SHELL=/bin/sh\nA = \"b c\"\nCRON_TZ=Europe/Berlin\n@daily a || b; c $?",
    "# name: backup\n# polylock: --overlap --attempts 3 --retry-after 1m\n5 4 * * * dump",
    "0~30 2 * jan-mar Sunday cd /app && X=$(date +\\%F) ./dump \"${A}\" 2>&1 | mail -s 'é' me%line%",
    "@hourly root P=a\\&b dump\n17 * * * * root cd / && run-parts /etc/cron.hourly",
    "*/2 22-3 */2 * 1/2 `x` # c \\\n-5 4 3 2 1 -n run",
    "0 */5 * * * * 2030 true",
];

const WORDS: &[&str] = &[
    "\n",
    "\\\n",
    "\r\n",
    "~18446744073709551615",
    "&&",
    "||",
    "$(",
    "${",
    "\u{2003}",
    "# name:",
    "*/",
    "sept",
];

fn no_crontab_causes_a_panic(seeds: Seeds) {
    let flags =
        ["--check", "--dialect cron", "--dialect busybox", "--dialect supercronic", "--system --check"];
    let texts = damaged(CRONTABS.iter().map(ToString::to_string).collect(), WORDS);
    seeds.check(500, (texts, select(flags.to_vec())), |(text, flags)| {
        if let Err((line, _)) = read_with(flags, &text) {
            assert!((1..=text.split(['\n', '\r']).count()).contains(&line), "there is no line {line}");
        }
    });
}
