//! The rows of a range, and the operations on them that all data types share.

pub(crate) mod answer_rows;
pub(crate) mod applier;
pub(crate) mod budget;
pub(crate) mod change;
pub mod database;
pub(crate) mod draft;
pub mod due;
pub(crate) mod escaped;
pub mod glob;
pub mod head;
pub(crate) mod hidden;
pub(crate) mod history;
pub mod inheritance;
pub mod members;
pub mod notices;
pub(crate) mod overlay;
pub(crate) mod row_key;
pub(crate) mod rows;
pub(crate) mod segments;
pub(crate) mod small_map;
pub mod span;
pub mod split;
pub(crate) mod staged;
pub mod state;
pub mod tag;
pub mod window_rows;
