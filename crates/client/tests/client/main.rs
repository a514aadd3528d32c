//! Tests of the client against fake nodes, and of its files. They form one program, to link once.

mod calls;
mod clocks;
mod deadlines;
mod files;
mod gateways;
mod logins;
mod support;
