//! Tests of a gateway in front of nodes that fail on request. They form one program, to link once.

mod answers;
mod balancers;
mod defaults;
mod floods;
mod following;
mod reloading;
mod revocations;
mod routing;
mod support;
mod tls;
