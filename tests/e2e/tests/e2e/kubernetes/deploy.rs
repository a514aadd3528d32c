//! What `pi cluster deploy` and `restore` refuse in Kubernetes, with the real kubectl and Helm, and
//! a control plane that runs no pods. `cargo xtask chart` tests the rollouts.

mod admission;
mod findings;
mod keys;
mod old_clone;
mod operator;
mod place;
mod release;
mod serving;
mod stand_ins;
mod surroundings;
mod waits;
