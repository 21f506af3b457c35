//! Tests of the whole store. `scripts` runs hand-written scripts, and `model` compares the store with a simple model.

mod model;
mod scripts;
