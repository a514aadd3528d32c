//! What `pi cluster deploy` and `restore` refuse in Kubernetes, with the real kubectl and Helm, and
//! a control plane that runs no pods. `cargo xtask chart` tests the rollouts.
//!
//! One run costs about 3 s of CPU time. So the tests set a release up with the shell's function
//! `by_hand`, and give one run several mistakes. The unit tests in
//! `crates/cli/src/cluster/kubernetes` have the other cases of each check.

mod admission;
mod findings;
mod hold;
mod keys;
mod old_clone;
mod operator;
mod place;
mod release;
mod restore;
mod serving;
mod stand_ins;
mod surroundings;
mod waits;
