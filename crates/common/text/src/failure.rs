//! The one definition of an error of the backup: a kind, what has failed, and advice whose commands are values.
//!
//! Each crate has its own kinds, and `?` must translate between them. Rust allows that only between types that the crates
//! own, so the type is a macro and not generic.

use crate::{Advice, ArchiveFlags};

/// An error that can be shown to the user.
pub trait Explain {
    /// What failed, what is safe, and the next step, with commands on the archive that these flags name.
    fn explain(&self, flags: &ArchiveFlags) -> String;

    /// The errors that have led to this one, a line for each.
    fn list_causes(&self) -> Vec<String> {
        Vec::new()
    }
}

/// An error that another one can take its words from.
pub trait Advised: std::error::Error + Send + Sync + 'static {
    /// What has failed, and the next step.
    fn split(&self) -> (String, Option<Advice>);
}

/// What an error can have as its own advice.
pub trait Remedial {
    /// The words; `None` if they depend on a request that the error does not know.
    fn to_advice(&self) -> Option<Advice>;
}

impl Remedial for Advice {
    fn to_advice(&self) -> Option<Advice> {
        Some(self.clone())
    }
}

impl Explain for String {
    fn explain(&self, _: &ArchiveFlags) -> String {
        self.clone()
    }
}

/// Defines a crate's `Error` for its kinds, its [`Remedial`] type, and its further facts.
///
/// The kind has the defaults: `fn safe(self) -> &'static str` and `fn advice(self) -> Option<Advice>`.
#[macro_export]
macro_rules! error_type {
    ($kind:ty) => {
        $crate::error_type!($kind, $crate::Advice, ());
    };
    ($kind:ty, $remedy:ty, $details:ty) => {
        /// A failed operation: its kind, what failed and why, and advice. It formats without the user's flags.
        #[derive(Debug, Clone)]
        pub struct Error {
            pub kind: $kind,
            /// What failed. Empty if the cause says it.
            pub context: String,
            /// Why it failed.
            pub cause: String,
            /// What callers need to know beyond the kind.
            pub details: $details,
            /// These two override the kind's.
            safe: Option<std::sync::Arc<str>>,
            remedy: Option<std::sync::Arc<$remedy>>,
            source: Option<std::sync::Arc<dyn std::error::Error + Send + Sync>>,
        }

        impl Error {
            /// Creates an error with the advice of its kind. The cause has no final full stop.
            pub fn new(kind: $kind, cause: impl Into<String>) -> Self {
                let details = Default::default();
                Self {
                    kind,
                    context: String::new(),
                    cause: cause.into(),
                    details,
                    safe: None,
                    remedy: None,
                    source: None,
                }
            }

            /// An error with the words and the advice of another crate's.
            pub fn wrap(kind: $kind, source: impl $crate::Advised) -> Self {
                let (what, advice) = source.split();
                let remedy = advice.map(|advice| std::sync::Arc::new(advice.into()));
                Self { remedy, ..Self::new(kind, what) }.caused_by(source)
            }

            /// Prepends what has failed, without a final colon.
            #[must_use]
            pub fn context(mut self, context: impl std::fmt::Display) -> Self {
                self.context = match self.context.as_str() {
                    "" => context.to_string(),
                    inner => format!("{context}: {inner}"),
                };
                self
            }

            /// Sets the next step. In words, it is an imperative sentence without a final full stop.
            #[must_use]
            pub fn advise(self, remedy: impl Into<$remedy>) -> Self {
                Self { remedy: Some(std::sync::Arc::new(remedy.into())), ..self }
            }

            /// Sets the next step, unless the error has its own.
            #[must_use]
            pub fn or_advise(self, remedy: impl Into<$remedy>) -> Self {
                if self.remedy.is_some() { self } else { self.advise(remedy) }
            }

            /// Says what is still safe.
            #[must_use]
            pub fn safe(self, safe: impl AsRef<str>) -> Self {
                Self { safe: Some(safe.as_ref().into()), ..self }
            }

            /// Keeps the error that has led to this one. `-v` prints it, so it must not quote a secret.
            #[must_use]
            pub fn caused_by(self, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
                Self { source: Some(source.into().into()), ..self }
            }

            /// What failed and why, without advice.
            pub fn what(&self) -> String {
                match self.context.as_str() {
                    "" => self.cause.clone(),
                    context => format!("{context}: {}", self.cause),
                }
            }

            /// What is safe despite the error. Empty if that is not known.
            pub fn what_is_safe(&self) -> &str {
                self.safe.as_deref().unwrap_or(self.kind.safe())
            }

            /// The next step, if there is one.
            pub fn advice(&self) -> Option<$crate::Advice> {
                self.remedy.as_deref().and_then($crate::Remedial::to_advice).or_else(|| self.kind.advice())
            }

            /// Appends to the next step.
            #[must_use]
            pub fn advise_further(self, more: impl Into<$crate::Advice>) -> Self {
                let advice = self.advice().unwrap_or_else(|| "".into());
                self.advise(advice.and(more))
            }

            /// The next step in words; empty if there is none.
            pub fn next_step(&self, flags: &$crate::ArchiveFlags) -> String {
                self.advice().map(|advice| advice.on(flags)).unwrap_or_default()
            }
        }

        impl $crate::Advised for Error {
            fn split(&self) -> (String, Option<$crate::Advice>) {
                (self.what(), self.advice())
            }
        }

        impl $crate::Explain for Error {
            fn explain(&self, flags: &$crate::ArchiveFlags) -> String {
                match self.advice() {
                    Some(advice) => $crate::error_message(&self.what(), self.what_is_safe(), &advice.on(flags)),
                    None => $crate::error_line(&self.what(), self.what_is_safe(), None),
                }
            }

            fn list_causes(&self) -> Vec<String> {
                let sources = std::iter::successors(std::error::Error::source(self), |error| error.source());
                sources.map(|source| format!("{source:#}")).collect()
            }
        }

        /// With `{:#}`, it is only what has failed.
        impl std::fmt::Display for Error {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                match f.alternate() {
                    true => f.write_str(&self.what()),
                    false => f.write_str(&$crate::Explain::explain(self, $crate::ArchiveFlags::NONE)),
                }
            }
        }

        impl std::error::Error for Error {
            fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
                Some(self.source.as_deref()?)
            }
        }

        /// Sources cannot be compared, and are ignored.
        impl PartialEq for Error {
            fn eq(&self, other: &Self) -> bool {
                (self.kind, self.what(), self.advice()) == (other.kind, other.what(), other.advice())
            }
        }

        impl Eq for Error {}
    };
}
