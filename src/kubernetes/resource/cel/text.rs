//! [`Text`]: a string in an expression.

use std::fmt;
use std::ops::Deref;
use std::rc::Rc;

/// A string that is cheap to clone, however long it is.
#[derive(Clone, Debug)]
pub enum Text<'a> {
    /// A string borrowed from the Kubernetes object or from the expression's source.
    Borrowed(&'a str),
    /// A string that an expression built.
    Owned(Rc<str>),
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Owned(text) => text,
        }
    }
}

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}
