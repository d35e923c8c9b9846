//! Keeps a client running while its password, URL or certificate file is being replaced.

use std::fmt;

use tracing::warn;

use crate::{Result, backend::Mutex};

/// Remembers the last valid value that was loaded from a file. `Debug` does not show the value.
pub struct LastValid<T>(Mutex<State<T>>);

struct State<T> {
    value: Option<T>,
    /// The problem that was logged last, so that it is not logged again for every connection.
    problem: Option<String>,
}

impl<T: Clone> LastValid<T> {
    /// Returns the value that was just loaded. If loading failed, logs the error and returns the last valid value.
    ///
    /// # Errors
    ///
    /// Returns the error in `loaded` if no valid value has ever been loaded.
    pub fn update(&self, loaded: Result<T>) -> Result<T> {
        let mut state = self.0.lock();
        match (loaded, state.value.clone()) {
            (Ok(value), _) => {
                *state = State { value: Some(value.clone()), problem: None };
                Ok(value)
            }
            (Err(error), None) => Err(error),
            (Err(error), Some(value)) => {
                let is_new = state.problem.replace(error.to_string()) != state.problem;
                drop(state);
                if is_new {
                    warn!(target: "polylock::url", %error, "connecting with the previous contents of a file");
                }
                Ok(value)
            }
        }
    }

    /// Returns the last valid value.
    pub fn get(&self) -> Option<T> {
        self.0.lock().value.clone()
    }
}

impl<T> Default for LastValid<T> {
    fn default() -> Self {
        Self(Mutex::new(State { value: None, problem: None }))
    }
}

impl<T> fmt::Debug for LastValid<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LastValid").finish_non_exhaustive()
    }
}
