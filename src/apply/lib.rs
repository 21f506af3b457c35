//! Applies a set of objects, and prunes those that left it.
