//! Migrations of real databases: crashes, damaged rows, later formats and deposits.
