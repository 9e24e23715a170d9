//! Tags: columns of uploaded tables that queries can use as labels.

pub mod table;
