//! A reader follows the manual: its command blocks work, and its generated pages are current.

mod guides;
mod reader;
mod readme;
mod settings;
