//! Tests of the wire formats and their errors. They form one program, to link once.

mod fields;
mod problems;
mod redact;
mod requests;
