//! The command line and the API as a whole, compared with the manual and with earlier releases.

mod docs;
mod released;
