//! The code that all network backends use to connect, and the rules that they follow.
//!
//! 1. **If the server can be reached, the client reaches it.** A slow DNS lookup may finish, and then serves the next
//!    attempt ([`lookup`]). A bad address, a bad member or a member's slow lookup does not hide the others ([`dial`],
//!    [`members`]). An error names the step that failed.
//! 2. **A dead idle connection does not cost a request.** A backend either keeps testing an idle connection, or
//!    replaces it within the request's timeout.
//! 3. **Every new connection uses the current contents of the files** that supply a secret or a trust root. While such
//!    a file is missing or half written, the client uses its last valid contents ([`credentials`], [`last_valid`]).
//! 4. **One refusal is not final for a client that has worked before.** The client tries the other members, and keeps
//!    trying slowly within the caller's deadline ([`logins`]). It never falls back to weaker TLS.
//! 5. **A grant counts only if it comes from our server and answers our request.** A backend verifies whom it has
//!    reached at an address that it has learned, and closes a connection whose replies do not match its requests.
//!
//! The group `network` of the conformance suite checks the rules that can be tested on every kind of server.

pub(crate) mod credentials;
pub(crate) mod dial;
pub(crate) mod last_valid;
pub(crate) mod logins;
pub(crate) mod lookup;
pub(crate) mod members;
