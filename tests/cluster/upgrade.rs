//! Tests of the program's upgrades.
