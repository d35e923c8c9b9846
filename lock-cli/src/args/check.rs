//! The arguments of `polylock check`.

use super::UrlArgument;

#[derive(Debug, clap::Args)]
#[command(after_long_help = "\
The check connects, acquires, renews and releases a lock of its own, and writes and reads its record. \
Then three clients race for locks for a few seconds, to test that only one of them wins, that fencing tokens grow, and \
that each holder reads the record of the one before it. Finally, the check hands a lock over to a waiting client. \
A short race can show a fault, but cannot prove that there is none.

All names begin with polylock-check/. Steps that the backend does not support are skipped.

Exit codes: 0 if locks work, even with risks; 1 if a step failed or a permission is missing; 64 if the URL is not valid.")]
pub(crate) struct Check {
    /// URL of a server [default: the server that `polylock run` uses]
    #[arg(value_name = "URL", conflicts_with_all = ["url", "url_file", "local"])]
    pub(crate) argument: Option<String>,
    #[command(flatten)]
    pub(crate) server: UrlArgument,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}
