//! Whether the broker serves clients. The admin endpoint, its page and the service manager report it.

use std::sync::{Arc, Mutex, PoisonError};

/// Whether clients are served, and the reason if not.
#[derive(Clone)]
pub struct Readiness {
    serves: Arc<Mutex<Result<(), String>>>,
    trouble: Option<Trouble>,
    notes: Option<Notes>,
}

/// Returns why the broker is not ready. Evaluated for each request.
type Trouble = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// Returns what limits a broker that is ready.
type Notes = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

impl Readiness {
    /// Creates a state that is not ready, for this reason.
    pub fn not_yet(why: &str) -> Self {
        Self { serves: Arc::new(Mutex::new(Err(why.to_owned()))), trouble: None, notes: None }
    }

    /// Also not ready while `trouble` returns a reason.
    pub fn unless(self, trouble: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self { trouble: Some(Arc::new(trouble)), ..self }
    }

    /// Adds what limits the broker although it is ready.
    pub fn with_notes(self, notes: impl Fn() -> Vec<String> + Send + Sync + 'static) -> Self {
        Self { notes: Some(Arc::new(notes)), ..self }
    }

    pub fn notes(&self) -> Vec<String> {
        self.notes.as_ref().map(|notes| notes()).unwrap_or_default()
    }

    pub fn set_ready(&self) {
        *self.serves.lock().unwrap_or_else(PoisonError::into_inner) = Ok(());
    }

    /// Marks the broker as not ready, for this reason.
    pub fn set_not_ready(&self, why: &str) {
        *self.serves.lock().unwrap_or_else(PoisonError::into_inner) = Err(why.to_owned());
    }

    pub fn get(&self) -> Result<(), String> {
        match self.trouble.as_ref().and_then(|trouble| trouble()) {
            Some(why) => Err(why),
            None => self.serves.lock().unwrap_or_else(PoisonError::into_inner).clone(),
        }
    }
}
