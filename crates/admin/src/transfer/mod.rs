//! Reads data and sends them: [`backup`] makes a backup, [`source`] reads one, and [`send`] brings its keys to masters.

pub mod backup;
pub mod send;
pub mod source;
