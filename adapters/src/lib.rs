//! The test kit of the adapters. This package also builds the plugin programs, `causeway-runner` and
//! `causeway-run-supervisor`.

pub mod testkit;
