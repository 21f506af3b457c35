//! Tests of the program's backups.
