//! Tests of a gateway in front of nodes that fail on request. They form one program, to link once.

mod answers;
mod defaults;
#[path = "../../../client/tests/support/fake.rs"]
mod fake;
mod floods;
mod following;
#[path = "../../../client/tests/support/pauses.rs"]
mod pauses;
mod reloading;
mod routing;
mod support;
mod tls;
mod total;
