//! Tests of sealing, key files and their settings. They form one program, to link once.

mod common;
mod config;
mod key_file;
mod sealing;
