use std::{future::Future, pin::Pin};

pub(crate) use crate::failure::Failure;
use crate::{Need, Test, law::Law};

/// One behaviour that a backend must show.
#[derive(Clone, Copy)]
pub(crate) struct Case {
    /// A sentence that describes the behaviour, in snake case.
    pub(crate) name: &'static str,
    pub(crate) needs: &'static [Need],
    pub(crate) run: fn(Test) -> Running,
    /// The law that the case checks, or `None` for the default law of its group.
    pub(crate) law: Option<Law>,
}

impl Case {
    pub(crate) const fn checks(self, law: Law) -> Self {
        Self { law: Some(law), ..self }
    }
}

/// The future of a case.
pub(crate) type Running = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// The result of a case. Failed expectations unwind, and unexpected errors are returned with `?`.
pub(crate) type Outcome = Result<(), Failure>;

/// Creates a case from an `async fn(Test) -> Outcome` and its needs, as in `case!(name, Need::Wire)`.
macro_rules! case {
    ($run:ident $(, $need:expr)* $(,)?) => {
        $crate::case::Case {
            name: stringify!($run),
            needs: &[$($need),*],
            run: |test| Box::pin($run(test)),
            law: None,
        }
    };
}
pub(crate) use case;
