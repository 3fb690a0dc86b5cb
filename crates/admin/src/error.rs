//! The error of every verb: a text for the user, and a kind for the code.
//!
//! The text says what went wrong, where, and what to do. Code decides by the [`Kind`] and never by the text, so a text can
//! be reworded freely. Words that are added on the way up keep the kind.

use std::fmt::{self, Display};

/// The result of everything that a verb does.
pub type Result<T = ()> = std::result::Result<T, Error>;

/// Makes an [`Error`] of the kind [`Kind::Other`] from the arguments of `format!`.
#[macro_export]
macro_rules! error {
    ($($argument:tt)*) => { $crate::Error::from(format!($($argument)*)) };
}

/// Like [`error!`], for a text that quotes a member, and so has to be made safe for a terminal.
#[macro_export]
macro_rules! printable_error {
    ($($argument:tt)*) => { $crate::Error::from($crate::terminal::printable(&format!($($argument)*))) };
}

/// The reason why a verb, or one of its steps, has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    kind: Kind,
    text: String,
    /// The verb has failed before its first change.
    is_before_changes: bool,
}

/// The kinds of error that code tells apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The host is there, and nothing listens at the port.
    NotListening,
    /// An attempt to connect has got no answer from the host.
    Unreachable,
    /// Something has not happened in time, or is in the way for now, so another attempt may succeed.
    Passing,
    /// A server has sent this error reply.
    Reply(String),
    /// The verb has done its work, and the answer is no.
    No,
    /// The verb refuses to go on. It says so after `***`, as redis-cli does.
    Refused,
    /// The command line lacks something that the parser cannot demand.
    Usage,
    /// Any other error.
    Other,
}

impl Error {
    /// An error of this kind.
    pub fn new(kind: Kind, text: impl Display) -> Error {
        Error { kind, text: text.to_string(), is_before_changes: false }
    }

    /// The error with which a verb ends if it did its work and the answer is no. The exit code tells the two apart.
    pub fn no(why: impl Display) -> Error {
        Error::new(Kind::No, why)
    }

    /// An error of the kind [`Kind::Refused`].
    pub fn refused(why: impl Display) -> Error {
        Error::new(Kind::Refused, why)
    }

    /// An error of the kind [`Kind::Passing`].
    pub fn passing(why: impl Display) -> Error {
        Error::new(Kind::Passing, why)
    }

    /// One error with a line for each of `errors`. It is a refusal of the login, or else passing, if any of them is.
    pub fn all(errors: impl IntoIterator<Item = Error>) -> Error {
        let errors: Vec<Error> = errors.into_iter().collect();
        let passing = errors.iter().find(|error| error.kind == Kind::Passing);
        let telling = errors.iter().find(|error| error.is_denied()).or(passing);
        Error::new(telling.map_or(Kind::Other, |it| it.kind.clone()), crate::terminal::joined(&errors, "\n"))
    }

    /// The outcome of a verb whose parts have had these errors. The answer is no only if each part has given that answer.
    pub fn of_parts(errors: Vec<Error>) -> Result {
        match errors.iter().find(|why| why.kind != Kind::No).or(errors.first()) {
            Some(gravest) => Err(Error::new(gravest.kind.clone(), crate::terminal::joined(&errors, "\n"))),
            None => Ok(()),
        }
    }

    /// The error's kind.
    pub fn kind(&self) -> &Kind {
        &self.kind
    }

    /// The same error in other words, which `reword` makes of the present ones.
    #[must_use]
    pub fn reword(self, reword: impl FnOnce(&str) -> String) -> Error {
        Error { text: reword(&self.text), ..self }
    }

    /// The same error, with advice on a line of its own.
    #[must_use]
    pub fn advise(self, advice: impl Display) -> Error {
        self.reword(|text| format!("{text}\n{advice}"))
    }

    /// The same error, which now ends by saying that nothing was changed.
    #[must_use]
    pub fn before_changes(self) -> Error {
        Error { is_before_changes: true, ..self }
    }

    /// Whether a server has sent an error reply that contains `part`.
    pub fn is_reply(&self, part: &str) -> bool {
        matches!(&self.kind, Kind::Reply(reply) if reply.contains(part))
    }

    /// Whether a server refuses the login or a right, so that trying again does not help.
    pub fn is_denied(&self) -> bool {
        ["NOAUTH", "WRONGPASS", "NOPERM", "DENIED"].iter().any(|code| self.is_reply(code))
    }

    /// The program's exit code after this error.
    pub fn exit_code(&self) -> u8 {
        match self.kind {
            Kind::Usage => 2,
            Kind::No => 3,
            _ => 1,
        }
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        f.write_str(if self.is_before_changes { "\nNothing was changed." } else { "" })
    }
}

impl std::error::Error for Error {}

impl From<String> for Error {
    fn from(text: String) -> Error {
        Error { kind: Kind::Other, text, is_before_changes: false }
    }
}

impl From<&str> for Error {
    fn from(text: &str) -> Error {
        Error::new(Kind::Other, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_outlasts_added_words_and_no_text_passes_for_a_kind() {
        let denied = Error::new(Kind::Reply("NOPERM no".into()), "Node a:1 refuses.");
        let wrapped = Error::all([error!("Node b:1 is down."), denied.advise("Give it the right.")]);
        assert!(wrapped.is_denied() && !error!("The key 'NOPERM' is missing.").is_denied());
        assert_eq!(
            wrapped.before_changes().before_changes().to_string(),
            "Node b:1 is down.\nNode a:1 refuses.\nGive it the right.\nNothing was changed."
        );
    }
}
