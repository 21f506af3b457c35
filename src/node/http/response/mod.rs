//! The forms of a response: objects, tables and errors.

pub(crate) mod answer;
pub(crate) mod failure;
pub(crate) mod render;
pub(crate) mod text;
pub(crate) mod yaml;
