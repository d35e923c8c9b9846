//! Lists the laws that the cases check, in the words of the documentation of `Backend`, `Store` and `Guarantees`.

macro_rules! laws {
    ($($law:ident $title:literal $statement:literal)*) => {
        /// A law of `Backend`, a rule of `Store`, or a guarantee. Each case checks one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Law {
            $($law),*
        }

        impl Law {
            #[cfg(test)]
            pub(crate) const ALL: &[Self] = &[$(Self::$law),*];

            pub(crate) const fn title(self) -> &'static str {
                match self {
                    $(Self::$law => $title),*
                }
            }

            pub(crate) const fn statement(self) -> &'static str {
                match self {
                    $(Self::$law => $statement),*
                }
            }
        }
    };
}

laws! {
    Exclusion "Exclusion" "A lock has one holder at a time, and a free lock can be acquired."
    Fencing "Fencing" "Each grant has a larger fencing token than all earlier grants of its lock."
    Named "Law 1 (Named by the caller)" "Any client finds a claim by its name and owner, and different names are different locks."
    Idempotent "Law 2 (Idempotent)" "A repeated request gets the same answer and token, but only while the claim lives."
    NeverWaits "Law 3 (Never waits for another owner)" "A busy lock is answered immediately, and its notification misses no release."
    Exact "Law 4 (Exact)" "A request affects only its own claim, and a renewal never creates one."
    Droppable "Law 5 (Droppable)" "A release or the end of the lease removes whatever a dropped request has left."
    Honest "Law 6 (Honest)" "Only an answer of the server leads to Held, Lost or Absent."
    InOrder "Law 7 (In order)" "After a release is answered, no earlier request of its claim has an effect."
    Alive "Law 8 (Alive)" "A claim is kept for one lease after its last request, and a busy try leaves nothing."
    OnlyHolder "Law 9 (Only the holder writes)" "The server checks that a claim holds the lock and writes its record in one step."
    Versions "Law 10 (Versions decide)" "A write can be repeated, and a late one replaces nothing newer."
    Beside "Law 11 (Beside the lock)" "A record outlives its holder, and changes neither the lock nor its lease."
    Watched "Law 12 (Watched before it is read)" "A watch misses no change of its record."
    Current "Store rule 1 (Current)" "A read sees every write that was answered before it began."
    Conditional "Store rule 2 (Conditional)" "The server checks the condition of a write and writes in one step."
    Versioned "Store rule 3 (Versioned)" "A document keeps its version, and documents that differ have different versions."
    SentOnce "Store rule 4 (Sent once)" "Neither a store nor its driver repeats a write."
    HonestStore "Store rule 5 (Honest)" "A request fails if its connection breaks, and a write that may take effect has a transient error."
    Stamps "Store times" "A snapshot has the server's time, and a stamp that moves with every grant and renewal."
    Waiting "Waiting" "Waiters get a released lock, in order if the backend guarantees that."
    Shares "Shared locks" "Claims hold a lock together exactly if their shares fit."
    Inspection "Inspection" "The status shows the live claims, and an eviction only tells the holder to stop."
    Jobs "Jobs" "A job that is marked as done does not run again."
    Guards "Guards" "A guard is renewed until its release, and learns of a loss before anybody else gets the lock."
    Recovery "Recovery" "A client keeps working through outages, delays and overload."
    Declared "Declared guarantees" "A backend reports what it guarantees."
}
